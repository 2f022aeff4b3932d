package typedqueue

import (
	"context"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"example.com/typedqueue/internal/check"
)

func TestPanicInCallbackCrashesTheProgram(t *testing.T) {
	const childEnv = "TYPEDQUEUE_TEST_PANIC"
	if callback := os.Getenv(childEnv); callback != "" {
		r := newTestRunner[string]()
		r.Process = alwaysReturn[string](Terminal(errTest))
		switch callback {
		case "OnFailure":
			r.OnFailure = func(Failure[string]) { panic("boom") }
		case "OnGet":
			r.Queue.OnGet = func(string, time.Duration) { panic("boom") }
			r.Queue.OnDone = func(string, time.Duration) { runtime.Goexit() } // would hide the panic
		}
		r.Queue.Add("a")
		r.RunUntilIdle(t.Context())
		return
	}

	for _, callback := range []string{"OnFailure", "OnGet"} {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), childEnv+"="+callback)
		out, err := cmd.CombinedOutput()
		if err == nil || !strings.Contains(string(out), "panic: boom") {
			t.Errorf("%s: child process returned %v, want a panic; output:\n%s", callback, err, out)
		}
	}
}

func TestGoexitEndsRunAndLosesNoItem(t *testing.T) {
	exitInHook := func(string, time.Duration) { runtime.Goexit() }
	tests := []struct {
		name        string
		configure   func(*Runner[string])
		wantFailing int
	}{
		{
			name: "Process",
			configure: func(r *Runner[string]) {
				r.Process = func(context.Context, string) error {
					runtime.Goexit()
					return nil
				}
			},
		},
		{
			name: "ProcessBatch",
			configure: func(r *Runner[string]) {
				r.Workers = 4 // the idle workers must stop too
				r.BatchSize = 2
				r.Process = nil
				r.ProcessBatch = func(context.Context, []string) error {
					runtime.Goexit()
					return nil
				}
			},
		},
		{
			name: "OnFailure",
			configure: func(r *Runner[string]) {
				r.OnFailure = func(Failure[string]) { runtime.Goexit() }
			},
			wantFailing: 1,
		},
		{
			name:      "OnGet",
			configure: func(r *Runner[string]) { r.Queue.OnGet = exitInHook },
		},
		{
			name:        "OnDone",
			configure:   func(r *Runner[string]) { r.Queue.OnDone = exitInHook },
			wantFailing: 1,
		},
		{
			name: "OnGet and then OnDone",
			configure: func(r *Runner[string]) {
				r.Queue.OnGet = exitInHook
				r.Queue.OnDone = exitInHook
			},
		},
	}
	for _, tt := range tests {
		check.Bubble(t, tt.name, func(t *testing.T) {
			r := newTestRunner[string]()
			r.Process = alwaysReturn[string](errTest)
			tt.configure(r)
			q := r.Queue
			q.AddAll("a", "b")

			if err := r.Run(stopAfter(t, time.Hour)); err != errGoexit {
				t.Errorf("Run() = %v, want %v", err, errGoexit)
			}
			check.Equal(t, "Failing", q.Stats().Failing, tt.wantFailing)

			// Both items are still there, and nothing else keeps the queue busy.
			if !q.Cancel("a") {
				t.Error("Cancel(a) = false, want true")
			}
			if !q.Cancel("b") {
				t.Error("Cancel(b) = false, want true")
			}
			if err := q.WaitIdle(stopAfter(t, time.Hour)); err != nil {
				t.Errorf("WaitIdle() = %v, want nil", err)
			}
		})
	}
}

func TestGoexitInLimiterKeepsUnfinishedItems(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner[string]()
		r.Queue.Limiter = goexitLimiter{r.Queue.Limiter}
		r.BatchSize = 2
		r.ProcessBatch = alwaysReturn[[]string](ItemErrors[string]{"bad": errTest})
		r.Queue.AddAll("good", "bad")

		want := IncompleteError[string]{Remaining: []string{"bad"}, Cause: errGoexit}
		checkIncomplete(t, r.RunUntilIdle(t.Context()), want)
	})
}

// A goexitLimiter calls runtime.Goexit in When, as a fake that uses t.Fatal does.
type goexitLimiter struct{ RateLimiter[string] }

func (goexitLimiter) When(string) time.Duration {
	runtime.Goexit()
	return 0
}
