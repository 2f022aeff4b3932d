package typedqueue

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnFailureDescribesEachFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner("a")
		r.Process = alwaysReturn[string](errTest)
		r.MaxAttempts = 3
		failures := recordFailures(r)
		want := []Failure[string]{
			{Item: "a", Err: errTest, Attempt: 1, RetryIn: time.Second},
			{Item: "a", Err: errTest, Attempt: 2, RetryIn: 2 * time.Second},
			{Item: "a", Err: errTest, Attempt: 3, Discarded: true},
		}

		r.RunUntilIdle(t.Context())
		checkFailures(t, failures(), want)

		// A discarded item starts over.
		r.Queue.Add("a")
		r.RunUntilIdle(t.Context())
		checkFailures(t, failures(), slices.Repeat(want, 2))
	})
}

func TestRetryInIsTheActualWait(t *testing.T) {
	tests := []struct {
		name        string
		minInterval time.Duration
		result      error
		want        time.Duration
	}{
		{name: "backoff", minInterval: time.Millisecond, result: errTest, want: time.Second},
		{name: "MinInterval", minInterval: time.Minute, result: errTest, want: 58 * time.Second},
		{
			name:   "joined RetryAfter",
			result: errors.Join(errTest, RetryAfter(time.Minute, nil)),
			want:   time.Minute,
		},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			backend := fakeBackend[string]{latency: 2 * time.Second, results: []error{tt.result}}
			r := newTestRunner[string]()
			r.Queue.MinInterval = tt.minInterval
			r.Process = backend.call
			failures := recordFailures(r)
			r.Queue.Add("a")

			runToSuccess(t, r)
			checkEqual(t, "call times", backend.starts, []time.Duration{0, backend.latency + tt.want})
			checkFailures(t, failures(), []Failure[string]{
				{Item: "a", Err: errTest, Attempt: 1, RetryIn: tt.want},
			})
		})
	}
}

func TestOnFailureRunsAfterAttemptIsCompleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[string]{results: []error{errTest}}
		r := newTestRunner("a")
		r.Process = backend.call
		r.Workers = 2
		var stats Stats
		r.OnFailure = func(Failure[string]) {
			stats = r.Queue.Stats()
			time.Sleep(time.Minute) // must not delay the retry
		}

		runToSuccess(t, r)
		want := Stats{Delayed: 1, Failing: 1, Adds: 2, Completed: 1, Retries: 1}
		checkEqual(t, "Stats in OnFailure", stats, want)
		checkEqual(t, "call times", backend.starts, atSeconds(0, 1))
	})
}

func TestRunWaitsForOnFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner("a")
		r.Process = alwaysReturn[string](errTest)
		r.OnFailure = func(Failure[string]) { time.Sleep(time.Minute) }

		runAndStopAfter(t, r, time.Second)
		checkEqual(t, "end of the run", elapsed(), time.Minute)
	})
}

func TestQueueIsNotIdleDuringOnFailure(t *testing.T) {
	tests := []struct {
		name       string
		runAndWait func(context.Context, *Runner[string])
	}{
		{
			name:       "RunUntilIdle",
			runAndWait: func(ctx context.Context, r *Runner[string]) { r.RunUntilIdle(ctx) },
		},
		{
			name: "WaitIdle",
			runAndWait: func(ctx context.Context, r *Runner[string]) {
				go r.Run(ctx)
				r.Queue.WaitIdle(ctx)
			},
		},
		{
			name: "Drain",
			runAndWait: func(ctx context.Context, r *Runner[string]) {
				go r.Run(ctx)
				r.Queue.Drain(ctx)
			},
		},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			backend := fakeBackend[string]{results: []error{Terminal(errTest)}}
			r := newTestRunner("a")
			r.Process = backend.call
			r.OnFailure = func(Failure[string]) {
				time.Sleep(time.Minute)
				r.Queue.Add("fallback")
			}

			tt.runAndWait(t.Context(), r)
			checkEqual(t, "items", backend.args, []string{"a", "fallback"})
		})
	}
}

func TestRunnerTreatsAnyPanicAsFailure(t *testing.T) {
	tests := []struct {
		name  string
		value any
	}{
		{name: "string", value: "boom"},
		{name: "ordinary error", value: errTest},
		{name: "Terminal", value: Terminal(errTest)},
		{name: "RetryAfter", value: RetryAfter(time.Hour, nil)},
		{name: "RequeueAfter", value: RequeueAfter(time.Hour)},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			r := newTestRunner("bad", "good")
			r.MaxAttempts = 2
			r.Process = func(_ context.Context, item string) error {
				if item == "bad" {
					panic(tt.value)
				}
				return nil
			}

			err := r.RunUntilIdle(stopAfter(t, time.Minute))
			want := Stats{Adds: 3, Completed: 3, Succeeded: 1, Retries: 1, Discarded: 1}
			checkEqual(t, "Stats", r.Queue.Stats(), want)

			var panicErr *PanicError
			if !errors.As(err, &panicErr) || panicErr.Value != tt.value {
				t.Fatalf("RunUntilIdle() = %v, want a PanicError with value %v", err, tt.value)
			}
			if stack := string(panicErr.Stack); !strings.Contains(stack, "AnyPanicAsFailure") {
				t.Errorf("Stack does not include the function that panicked:\n%s", stack)
			}
		})
	}
}

// The methods of a nil pointer may panic when the Runner classifies or logs it.
func TestRunnerTreatsNilPointerErrorAsFailure(t *testing.T) {
	tests := []struct {
		name   string
		result error
	}{
		{name: "with Unwrap method", result: (*fs.PathError)(nil)},
		{name: "without Unwrap method", result: (*time.ParseError)(nil)},
		{name: "marker", result: (*RequeueAfterError)(nil)},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			r := newTestRunner("a")
			r.Process = alwaysReturn[string](tt.result)
			r.MaxAttempts = 1
			log := recordRunnerLog(r)

			runAndStopAfter(t, r, time.Minute)
			checkEqual(t, "Discarded", r.Queue.Stats().Discarded, 1)
			checkEqual(t, "number of log lines", len(log.lines()), 1)
		})
	}
}

func TestPanicInOnFailureCrashesTheProgram(t *testing.T) {
	const childEnv = "TYPEDQUEUE_TEST_PANIC"
	if os.Getenv(childEnv) != "" {
		r := newTestRunner("a")
		r.Process = alwaysReturn[string](Terminal(errTest))
		r.OnFailure = func(Failure[string]) { panic("boom") }
		r.RunUntilIdle(t.Context())
		return
	}

	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), childEnv+"=1")
	out, err := cmd.CombinedOutput()
	if err == nil || !strings.Contains(string(out), "panic: boom") {
		t.Errorf("child process returned %v, want a panic; output:\n%s", err, out)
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
		runInBubble(t, tt.name, func(t *testing.T) {
			r := newTestRunner[string]()
			r.Process = alwaysReturn[string](errTest)
			tt.configure(r)
			q := r.Queue
			q.AddAll("a", "b")

			if err := r.Run(stopAfter(t, time.Hour)); err != errGoexit {
				t.Errorf("Run() = %v, want %v", err, errGoexit)
			}
			checkEqual(t, "Failing", q.Stats().Failing, tt.wantFailing)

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
