//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"runtime"
	"strings"
	"testing"

	"example.com/typedqueue"
	"example.com/typedqueue/examples/foreach/internal/command"
)

func TestOnceProcessesSelectedFiles(t *testing.T) {
	t.Parallel()
	tests := []struct {
		flag string
		want []string
	}{
		{flag: "-match=*", want: []string{"a.go", "b.txt", "c/d/e.go"}},
		{flag: "-match=*.go", want: []string{"a.go", "c/d/e.go"}},
		{flag: "-match=*.md", want: nil},
		{flag: "-hidden", want: []string{"a.go", "b.txt", "c/d/e.go", ".f", ".g/h"}},
	}
	for _, tt := range tests {
		t.Run(tt.flag, func(t *testing.T) {
			t.Parallel()
			p := newProgram(t, "a.go", "b.txt", "c/d/e.go", ".f", ".g/h")
			p.shell("ln -s a.go link; ln -s . loop; mkfifo fifo")
			p.start("-once", tt.flag, ".", "cat")
			p.waitForExit(0)
			p.checkOutput(tt.want...)
			p.checkLog(fmt.Sprintf("%d done, 0 failed, 0 remaining", len(tt.want)))
		})
	}
}

func TestDirectoryMayBeHiddenSymlink(t *testing.T) {
	t.Parallel()
	p := newProgram(t, "dir/a")
	p.shell("ln -s dir .link")
	p.start("-once", ".link", "cat")
	p.waitForExit(0)
	p.checkOutput("dir/a")
}

func TestFailureDoesNotStopOtherFiles(t *testing.T) {
	t.Parallel()
	p := newProgram(t, "a", "b", "c")
	p.start("-once", ".", "grep", "-v", "b")
	p.waitForExit(1)
	p.checkOutput("a", "c")
	p.checkLog(`"./b": exit status 1`)
	p.checkLog(`failed: "./b"`)
	p.checkLog("2 done, 1 failed, 0 remaining")
}

func TestAttemptsLimitsRetries(t *testing.T) {
	t.Parallel()
	p := newProgram(t, "a")
	p.start("-once", "-attempts=2", ".", "sh", "-c", `cat "$0"; false`)
	p.waitForExit(1)
	p.checkOutput("a", "a")
	p.checkLog("0 done, 1 failed, 0 remaining")
}

func TestSuccessfulRetryCountsAsDone(t *testing.T) {
	t.Parallel()
	const failOnce = `! mkdir "$SCRATCH/attempted"`
	p := newProgram(t, "a")
	p.start("-once", "-attempts=2", ".", "sh", "-c", failOnce)
	p.waitForExit(0)
	p.checkLog("exit status 1; will retry\n")
	p.checkLog("1 done, 0 failed, 0 remaining")
}

func TestNoRetryIsPromisedWhileStopping(t *testing.T) {
	var logged strings.Builder
	defer log.SetOutput(log.Writer())
	log.SetOutput(&logged)

	j, path := newFailingJob(t)
	j.stopping = func() bool { return true }
	j.onFailure(typedqueue.Failure[string]{Item: path, Err: command.ErrTimedOut, Attempt: 1})

	if got, want := logged.String(), ": timed out\n"; !strings.HasSuffix(got, want) {
		t.Errorf("log = %q, want it to end with %q", got, want)
	}
}

func TestScriptFileReceivesPathAsFirstArgument(t *testing.T) {
	t.Parallel()
	p := newProgram(t, "a")
	p.write(".script", `cat "$1"`)
	p.start("-once", ".", "sh", ".script")
	p.waitForExit(0)
	p.checkOutput("a")
}

func TestFileDeletedWhileQueuedIsSkipped(t *testing.T) {
	t.Parallel()
	p := newProgram(t, "a", "b", "c/d")
	p.start("-once", "-workers=1", ".", "sh", "-c", `cat "$0"; rm -r b c; touch c`)
	p.waitForExit(0)
	p.checkOutput("a")
	p.checkLog("1 done, 0 failed, 0 remaining")
}

func TestCommandHasEmptyStdin(t *testing.T) {
	t.Parallel()
	p := newProgram(t, "a")
	p.cmd.Stdin = strings.NewReader("input")
	p.start("-once", ".", "cat", "-")
	p.waitForExit(0)
	p.checkOutput("a")
}

func TestPathsArePassedVerbatim(t *testing.T) {
	t.Parallel()
	names := []string{"$(ls)", "-rf", "a\nb", "a b", "{}"}
	if runtime.GOOS == "linux" {
		names = append(names, "\xff") // other systems may require valid UTF-8
	}
	p := newProgram(t, names...)
	p.start("-once", "-workers=1", ".", "printf", "%s", "<{}>")
	p.waitForExit(0)

	want := "<./" + strings.Join(names, "><./") + ">"
	if got := p.stdout(); got != want {
		t.Errorf("stdout = %q, want %q", got, want)
	}
}

func TestInvalidCommandLineIsRejected(t *testing.T) {
	t.Parallel()
	tests := []struct {
		args    []string
		wantLog string
	}{
		{args: []string{"."}, wantLog: "usage: foreach"},
		{args: []string{"missing", "cat"}, wantLog: "no such file or directory"},
		{args: []string{".", "missing"}, wantLog: "executable file not found"},
		{args: []string{"-match=[", ".", "cat"}, wantLog: "syntax error in pattern"},
		{args: []string{"-once", "-match=test*.[ch", ".", "cat"}, wantLog: "-match: syntax error"},
		{args: []string{"-workers=0", ".", "cat"}, wantLog: "-workers must be at least 1"},
		{args: []string{"-attempts=-1", ".", "cat"}, wantLog: "-attempts must not be negative"},
		{args: []string{"-timeout=-1s", ".", "cat"}, wantLog: "durations must not be negative"},
	}
	for _, tt := range tests {
		t.Run(tt.wantLog, func(t *testing.T) {
			t.Parallel()
			p := newProgram(t, "a")
			p.start(tt.args...)
			p.waitForExit(exitUsage)
			p.checkOutput()
			p.checkLog(tt.wantLog)
		})
	}
}

func TestUnreadableDirectoryIsReported(t *testing.T) {
	t.Parallel()
	for _, mode := range []os.FileMode{0o000, 0o644} {
		t.Run(mode.String(), func(t *testing.T) {
			t.Parallel()
			p := newProgram(t, "a", "b/b", "c")
			p.enable(unprivilegedEnv)
			must(t, os.Chmod(p.path("b"), mode))
			defer os.Chmod(p.path("b"), 0o700)

			p.start("-once", ".", "cat")
			p.waitForExit(1)
			p.checkOutput("a", "c")
			p.checkLog("permission denied")
		})
	}
}

func TestInterruptionOfInitialListIsReported(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	j, _ := newFailingJob(t)

	if _, err := j.processAll(ctx); !errors.Is(err, errListInterrupted) {
		t.Errorf("processAll() error = %v, want %v", err, errListInterrupted)
	}
	if _, err := j.watch(ctx); !errors.Is(err, errListInterrupted) {
		t.Errorf("watch() error = %v, want %v", err, errListInterrupted)
	}
}

func TestUnexpectedEndOfRunnerIsReported(t *testing.T) {
	j, path := newFailingJob(t)
	j.queue.Add(path)
	j.queue.ShutDown()

	if _, err := j.processAll(t.Context()); !errors.Is(err, typedqueue.ErrShutDown) {
		t.Errorf("processAll() error = %v, want %v", err, typedqueue.ErrShutDown)
	}
}

func TestDebugPageShowsFailingFile(t *testing.T) {
	t.Parallel()
	p := newProgram(t, "failing-file")
	listener, err := net.Listen("tcp", "localhost:0")
	must(t, err)
	addr := listener.Addr().String()
	listener.Close()

	p.watch("-http", addr, ".", "false")
	p.waitFor("the page to show the file", func() bool {
		resp, err := http.Get("http://" + addr + "/?queue=files")
		if err != nil {
			return false
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		return err == nil && strings.Contains(string(body), "failing-file")
	})
}

func TestWorkContinuesWithoutDebugPage(t *testing.T) {
	t.Parallel()
	p := newProgram(t, "a")
	p.watch("-http=localhost:-1", ".", "cat")
	p.waitForLog("invalid port")
	p.write("b", "b")
	p.waitForOutput("a", "b")
}
