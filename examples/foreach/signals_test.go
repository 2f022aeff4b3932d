//go:build unix

package main

import (
	"io"
	"os"
	"syscall"
	"testing"
	"time"
)

// startChild starts a background process that outlives any test unless it is
// signaled. It takes a moment to clean up after SIGTERM, and records that.
const startChild = `
	(
		trap 'sleep 0.1; : >"$SCRATCH/cleaned"; exit' TERM
		sh -c ': >"$SCRATCH/started"; exec sleep 300' &
		wait
	) &
`

// trackProcesses returns a function that waits until foreach and all of its
// descendants have exited. It detects that by a pipe that they all inherit.
func trackProcesses(p *program) (waitForAll func()) {
	p.t.Helper()
	r, w, err := os.Pipe()
	must(p.t, err)
	p.cmd.ExtraFiles = []*os.File{w}

	return func() {
		p.t.Helper()
		defer r.Close()
		w.Close()
		must(p.t, r.SetReadDeadline(time.Now().Add(hangTimeout)))
		if _, err := io.ReadAll(r); err != nil {
			p.t.Errorf("a process was left running: %v", err)
		}
	}
}

// checkCleanedUp checks that the process from startChild ended gracefully.
func checkCleanedUp(p *program) {
	p.t.Helper()
	if !p.hasScratch("cleaned") {
		p.t.Error("the command's child did not get to handle SIGTERM")
	}
}

func TestFirstSignalLetsRunningCommandFinish(t *testing.T) {
	t.Parallel()
	for _, sig := range []os.Signal{os.Interrupt, syscall.SIGTERM} {
		t.Run(sig.String(), func(t *testing.T) {
			t.Parallel()
			p := newProgram(t, "a", "b")
			p.start("-once", "-workers=1", "-grace=1h", ".", "sh", "-c", `cat "$0"; `+awaitRelease)
			p.waitForOutput("a")

			p.signal(sig)
			p.waitForLog("interrupt again")
			p.release()
			p.waitForExit(1)
			p.checkLog(`remaining: "./b"`)
			p.checkLog("1 done, 0 failed, 1 remaining")
		})
	}
}

func TestFailureDuringGracePeriodIsReported(t *testing.T) {
	t.Parallel()
	p := newProgram(t, "a")
	p.watch("-workers=1", "-grace=1h", ".", "sh", "-c", `cat "$0"; `+awaitRelease+"; exit 7")
	p.waitForOutput("a")

	p.signal(os.Interrupt)
	p.waitForLog("interrupt again")
	p.release()
	p.waitForExit(1)
	p.checkLog(`"./a": exit status 7`)
}

func TestSignalsTerminateAllProcesses(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name   string
		grace  string
		signal os.Signal
		twice  bool
	}{
		{name: "SIGINT", grace: "10ms", signal: os.Interrupt},
		{name: "SIGTERM", grace: "10ms", signal: syscall.SIGTERM},
		{name: "second SIGINT", grace: "1h", signal: os.Interrupt, twice: true},
		{name: "SIGHUP", grace: "1h", signal: syscall.SIGHUP},
		{name: "SIGQUIT", grace: "1h", signal: syscall.SIGQUIT},
		{name: "SIGABRT", grace: "1h", signal: syscall.SIGABRT},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			p := newProgram(t, "a")
			waitForAll := trackProcesses(p)
			p.start("-once", "-grace", tt.grace, ".", "sh", "-c", startChild+"wait")
			p.waitForScratch("started")

			p.signal(tt.signal)
			if tt.twice {
				p.waitForLog("interrupt again")
				p.signal(tt.signal)
			}
			p.waitForExit(1)
			checkCleanedUp(p)
			waitForAll()
			p.checkLog("0 done, 0 failed, 1 remaining")
		})
	}
}

func TestProcessesThatIgnoreSIGTERMAreKilled(t *testing.T) {
	t.Parallel()
	const stubborn = `trap '' TERM; touch "$SCRATCH/started"; sleep 300`
	scripts := map[string]string{
		"command":    stubborn,
		"only child": "(" + stubborn + ") >/dev/null 2>&1 & wait",
	}
	for name, script := range scripts {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := newProgram(t, "a")
			waitForAll := trackProcesses(p)
			p.watch("-grace=0", ".", "sh", "-c", script)
			p.waitForScratch("started")

			p.signal(syscall.SIGTERM)
			p.waitForExit(1)
			waitForAll()
			p.checkLog("0 done, 0 failed, 1 remaining")
		})
	}
}

func TestTimeoutIsFailureWhateverTheExitCode(t *testing.T) {
	t.Parallel()
	p := newProgram(t, "a")
	waitForAll := trackProcesses(p)
	p.start("-once", "-timeout=300ms", ".", "sh", "-c", `trap 'exit 0' TERM; sleep 300 & wait`)
	p.waitForExit(1)
	waitForAll()
	p.checkLog(`"./a": timed out`)
	p.checkLog("0 done, 1 failed, 0 remaining")
}

func TestBackgroundProcessEndsWithItsCommand(t *testing.T) {
	t.Parallel()
	p := newProgram(t, "a")
	waitForAll := trackProcesses(p)
	p.start("-once", ".", "sh", "-c", startChild+awaitRelease)
	p.waitForScratch("started")

	p.release()
	p.waitForExit(0)
	checkCleanedUp(p)
	waitForAll()
}

func TestClosedStdoutTerminatesAllProcesses(t *testing.T) {
	t.Parallel()
	printOnRelease := awaitRelease + "; echo output"
	scripts := map[string]string{
		"-workers=1": startChild + printOnRelease + "; wait",
		"-workers=2": `if [ "$0" = ./a ]; then ` + startChild + "wait; fi; " + printOnRelease,
	}
	for workers, script := range scripts {
		t.Run(workers, func(t *testing.T) {
			t.Parallel()
			p := newProgram(t, "a", "b")
			waitForAll := trackProcesses(p)
			p.pipeStdout().Close()
			p.watch(workers, "-grace=1h", ".", "sh", "-c", script)
			p.waitForScratch("started")

			p.release()
			p.waitForExit(1)
			checkCleanedUp(p)
			waitForAll()
			p.checkLog("broken pipe")
		})
	}
}

func TestBlockedStdoutDoesNotPreventAbort(t *testing.T) {
	t.Parallel()
	p := newProgram(t, "a")
	waitForAll := trackProcesses(p)
	stdout := p.pipeStdout()
	p.start("-once", "-workers=1", ".", "sh", "-c", startChild+"yes")
	p.waitForScratch("started")
	_, err := stdout.Read(make([]byte, 1))
	must(t, err)

	p.signal(syscall.SIGQUIT)
	p.waitForExit(1)
	checkCleanedUp(p)
	waitForAll()
}

func TestBlockedStdoutDoesNotPreventExitAfterBrokenPipe(t *testing.T) {
	t.Parallel()
	// The warning causes the abort, and only then is standard output flooded.
	const script = `
		trap 'exec yes' TERM
		echo warning >&2
		exec 2>/dev/null
	` + awaitRelease
	p := newProgram(t, "a")
	p.pipeStdout()
	r, w, err := os.Pipe()
	must(t, err)
	defer w.Close()
	r.Close()
	p.cmd.Stderr = w

	p.start("-once", "-workers=1", ".", "sh", "-c", script)
	p.waitForExit(1)
}

func TestTerminatedFileThatFailedEarlierCountsOnce(t *testing.T) {
	t.Parallel()
	p := newProgram(t, "a")
	p.watch("-workers=1", "-attempts=1", ".", "sh", "-c", `grep fixed "$0" && exec sleep 300`)
	p.waitForLog("0 done, 1 failed, 0 remaining")
	p.write("a", "fixed")
	p.waitForOutput("fixed")

	p.signal(syscall.SIGQUIT)
	p.waitForExit(1)
	p.checkLog("0 done, 0 failed, 1 remaining")
}
