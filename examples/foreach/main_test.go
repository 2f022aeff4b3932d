//go:build unix

package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// TestMain lets the tests run their own binary as foreach.
func TestMain(m *testing.M) {
	if os.Getenv("FOREACH_TEST_MAIN") != "" {
		main()
		return
	}
	m.Run()
}

// foreachOnce returns a command that runs foreach -once with one worker.
func foreachOnce(t *testing.T, args ...string) (cmd *exec.Cmd, stderr *strings.Builder) {
	t.Helper()
	self, err := os.Executable()
	must(t, err)

	stderr = new(strings.Builder)
	cmd = exec.CommandContext(t.Context(), self, append([]string{"-once", "-workers=1"}, args...)...)
	cmd.Env = append(os.Environ(), "FOREACH_TEST_MAIN=1", "GORACE=atexit_sleep_ms=0")
	cmd.Stderr = stderr
	return cmd, stderr
}

func TestCommandLine(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, path := range []string{"-a.go", "b c", "sub/d.go", ".git/e.go"} {
		writeFile(t, path, "")
	}
	must(t, os.Symlink("sub", "link"))
	must(t, os.Symlink("../sub", ".git/link"))

	tests := map[string]struct {
		args   []string
		stdout string
		stderr string // a substring
		code   int
	}{
		"regular files": {
			args:   []string{".", "echo"},
			stdout: "./-a.go\n./b c\n./sub/d.go\n",
			stderr: "3 done, 0 failed, 0 remaining",
		},
		"filters": {
			args:   []string{"-hidden", "-match=?.go", ".", "echo"},
			stdout: "./.git/e.go\n./sub/d.go\n",
		},
		"linked root": {args: []string{"link", "echo"}, stdout: "./link/d.go\n"},
		"placeholder": {args: []string{"sub", "echo", "{}.bak", "x"}, stdout: "./sub/d.go.bak x\n"},
		"parent of a link": {
			args:   []string{".git/link/../sub", "echo"},
			stdout: "./sub/d.go\n",
		},
		"failure": {
			args:   []string{".", "test", "./b c", "!="},
			stderr: "failed: \"./b c\"\nforeach: 2 done, 1 failed, 0 remaining",
			code:   1,
		},
		"retry": {
			args:   []string{"-attempts=2", "sub", "sh", "-c", "echo out; echo err >&2; false"},
			stdout: "out\nout\n",
			stderr: "err\n",
			code:   1,
		},
		"timeout": {
			args:   []string{"-timeout=10ms", "sub", "tail", "-f"},
			stderr: "timed out",
			code:   1,
		},
		"no command":       {args: []string{"."}, stderr: "usage:", code: 2},
		"unknown command":  {args: []string{".", "./absent"}, stderr: "absent", code: 2},
		"no directory":     {args: []string{"absent", "echo"}, stderr: "absent", code: 2},
		"invalid pattern":  {args: []string{"-match=a*[", ".", "echo"}, stderr: "syntax", code: 2},
		"slash in pattern": {args: []string{"-match=sub/*", ".", "echo"}, stderr: "slash", code: 2},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			cmd, stderr := foreachOnce(t, tt.args...)
			stdout, _ := cmd.Output()

			checkEqual(t, "exit code", cmd.ProcessState.ExitCode(), tt.code)
			checkEqual(t, "stdout", string(stdout), tt.stdout)
			checkContains(t, stderr.String(), tt.stderr)
		})
	}
}

func TestSignalStopsCommand(t *testing.T) {
	t.Chdir(t.TempDir())
	writeFile(t, "a", "")
	writeFile(t, "b", "")

	tests := []struct {
		signal os.Signal
		onTerm string // the command's trap for SIGTERM
		grace  string
		stderr string
	}{
		{signal: syscall.SIGINT, onTerm: "exit 1", grace: "1h"},
		{signal: syscall.SIGQUIT, onTerm: "exit 0", grace: "1h"},
		{signal: syscall.SIGHUP, onTerm: "echo cleanup >&2; exit", grace: "1h", stderr: "cleanup"},
		{signal: syscall.SIGTERM, onTerm: "", grace: "0"}, // must be killed
	}
	for _, tt := range tests {
		t.Run(tt.signal.String(), func(t *testing.T) {
			if signal.Ignored(tt.signal) {
				t.Skip("the signal is ignored, and foreach would inherit that")
			}
			script := fmt.Sprintf("trap %q TERM; echo $$; while :; do sleep 0.05; done", tt.onTerm)
			cmd, stderr := foreachOnce(t, "-grace", tt.grace, ".", "sh", "-c", script)
			stdout, err := cmd.StdoutPipe()
			must(t, err)
			must(t, cmd.Start())

			var pid int
			_, err = fmt.Fscan(stdout, &pid)
			must(t, err)
			group, err := syscall.Getpgid(pid)
			must(t, err)
			checkEqual(t, "process group, which Ctrl-Z stops", group, syscall.Getpgrp())

			must(t, cmd.Process.Signal(tt.signal))
			cmd.Wait() // also waits for the script, which shares stderr
			checkEqual(t, "exit code", cmd.ProcessState.ExitCode(), 1)
			checkContains(t, stderr.String(), tt.stderr)
			checkContains(t, stderr.String(), "remaining: \"./b\"\nforeach: 0 done, 0 failed, 2 remaining")
		})
	}
}

func TestInterruptedCommandWaitsForCancellation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Millisecond, cancel)

		cfg := config{program: "sh", args: []string{"-c", "kill -INT $$; exit 130"}}
		if err := cfg.runCommand(ctx, "a"); err == nil || ctx.Err() == nil {
			t.Errorf("runCommand() = %v with ctx.Err() = %v, want two errors", err, ctx.Err())
		}
	})
}

func TestUnreadableDirectoryFailsButStopsNothing(t *testing.T) {
	if os.Geteuid() == 0 {
		t.Skip("root can read any directory")
	}
	t.Chdir(t.TempDir())
	must(t, os.Mkdir("a", 0))
	writeFile(t, "b", "")

	cmd, stderr := foreachOnce(t, ".", "echo")
	stdout, _ := cmd.Output()
	checkEqual(t, "exit code", cmd.ProcessState.ExitCode(), 1)
	checkEqual(t, "stdout", string(stdout), "./b\n")
	checkContains(t, stderr.String(), "permission denied")
}

func checkContains(t *testing.T, got, want string) {
	t.Helper()
	if !strings.Contains(got, want) {
		t.Errorf("got output %q, want it to contain %q", got, want)
	}
}
