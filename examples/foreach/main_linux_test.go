package main

import (
	"fmt"
	"io"
	"os"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

func TestMemoryDoesNotGrowWithOutput(t *testing.T) {
	t.Parallel()
	const outputSize = 128 << 20
	for _, workers := range []string{"-workers=1", "-workers=2"} {
		t.Run(workers, func(t *testing.T) {
			t.Parallel()
			p := newProgram(t, "a")
			stdout := p.pipeStdout()
			p.watch(workers, ".", "sh", "-c", fmt.Sprintf("head -c %d /dev/zero", outputSize))
			_, err := io.CopyN(io.Discard, stdout, outputSize)
			must(t, err)

			if got, limit := peakMemory(t, p.cmd.Process.Pid), outputSize/2; got > limit {
				t.Errorf("peak memory = %d bytes, want at most %d", got, limit)
			}
		})
	}
}

// peakMemory returns the peak resident set size of a running process, in bytes.
func peakMemory(t *testing.T, pid int) int {
	t.Helper()
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	must(t, err)

	_, field, _ := strings.Cut(string(status), "VmHWM:")
	var kibibytes int
	_, err = fmt.Sscan(field, &kibibytes)
	must(t, err)
	return kibibytes << 10
}

func TestUnwritableOutputIsFailure(t *testing.T) {
	t.Parallel()
	for _, workers := range []string{"-workers=1", "-workers=2"} {
		t.Run(workers, func(t *testing.T) {
			t.Parallel()
			p := newProgram(t, "a")
			p.cmd.Stdout = openFile(t, "/dev/full", os.O_WRONLY)
			p.start("-once", workers, ".", "cat")
			p.waitForExit(1)
			p.checkLog(`"./a": write /dev/stdout: no space left on device`)
		})
	}
}

func TestWatchSurvivesInotifyOverflow(t *testing.T) {
	t.Parallel()
	p := newProgram(t, "a", ".noise0", ".noise1")
	setting := openFile(t, "/proc/sys/fs/inotify/max_queued_events", os.O_RDONLY)
	var maxEvents int
	_, err := fmt.Fscan(setting, &maxEvents)
	must(t, err)
	p.watch(".", "cat")
	p.waitForLog("1 done")

	// Fill the kernel's queue, so that the event for the real change is dropped.
	// It takes two files, because identical consecutive events are merged.
	p.signal(syscall.SIGSTOP)
	defer p.signal(syscall.SIGCONT)
	for range maxEvents {
		must(t, os.Chmod(p.path(".noise0"), 0o600))
		must(t, os.Chmod(p.path(".noise1"), 0o600))
	}
	p.write("a", "changed")

	p.signal(syscall.SIGCONT)
	p.waitForOutput("a", "changed")
}

func TestTerminalShowsProgressAndShieldsCommandFromCtrlC(t *testing.T) {
	t.Parallel()
	const eraseLine = "\r\033[K"
	const ctrlC = "\x03"
	const script = `
		if [ "$0" = ./b ]; then
			touch "$SCRATCH/started"
			` + awaitRelease + `
		fi
		printf "$0"
	`
	p := newProgram(t, "a", "b", "c")
	keyboard := attachTerminal(p)
	p.start("-once", "-workers=1", "-grace=1h", ".", "sh", "-c", script)
	p.waitForScratch("started")
	p.waitForLog(eraseLine + "1 done, 0 failed, 2 remaining")

	_, err := io.WriteString(keyboard, ctrlC)
	must(t, err)
	p.waitForLog("interrupt again")
	p.release()
	p.waitForExit(1)
	p.waitForLog(`remaining: "./c"`)

	// Without the added newlines, the status line would erase the output.
	p.checkLog("./a\r\n")
	p.checkLog("./b\r\n")
}

// attachTerminal gives p a controlling terminal, whose output appears in
// p.stderr. It returns the terminal's input.
func attachTerminal(p *program) io.Writer {
	t := p.t
	t.Helper()
	pty := openFile(t, "/dev/ptmx", os.O_RDWR)
	must(t, unix.IoctlSetPointerInt(int(pty.Fd()), unix.TIOCSPTLCK, 0))
	number, err := unix.IoctlGetInt(int(pty.Fd()), unix.TIOCGPTN)
	must(t, err)
	tty := openFile(t, fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY)

	go io.Copy(p.cmd.Stderr, pty)
	p.cmd.Stdin = tty
	p.cmd.Stdout = tty
	p.cmd.Stderr = tty
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	return pty
}
