package worker

import (
	"context"
	"errors"
	"math"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"example.com/typedqueue"
	"example.com/typedqueue/internal/check"
)

// Cancellation.

// Each call takes two seconds. After one, the run is canceled or the queue is
// shut down.
func TestStoppingRunnerCompletesAttemptInFlight(t *testing.T) {
	discarded := []Failure[string]{{Item: "a", Err: errTest, Attempt: 1, Discarded: true}}
	retried := []Failure[string]{{Item: "a", Err: errTest, Attempt: 1, RetryIn: time.Second}}
	notRetried := []Failure[string]{{Item: "a", Err: errTest, Attempt: 1}}
	tests := []struct {
		name           string
		result         error
		panics         bool
		wantRemaining  []string
		wantPostponed  uint64
		wantIfCanceled []Failure[string]
		wantIfShutDown []Failure[string]
	}{
		{name: "success"},
		{name: "RequeueAfter", result: RequeueAfter(time.Hour)},
		{name: "immediate RequeueAfter", result: RequeueAfter(0), wantRemaining: []string{"a"}},
		{name: "RetryAfter", result: RetryAfter(time.Hour, errTest), wantRemaining: []string{"a"}, wantPostponed: 1},
		{
			name:           "ordinary error",
			result:         errTest,
			wantRemaining:  []string{"a"},
			wantIfShutDown: notRetried,
		},
		{
			name:           "panic",
			panics:         true,
			wantRemaining:  []string{"a"},
			wantIfCanceled: retried,
			wantIfShutDown: notRetried,
		},
		{
			name:           "Terminal",
			result:         Terminal(errTest),
			wantIfCanceled: discarded,
			wantIfShutDown: discarded,
		},
	}
	for _, tt := range tests {
		process := func(context.Context, string) error {
			time.Sleep(2 * time.Second)
			if tt.panics {
				panic(errTest)
			}
			return tt.result
		}
		check.Bubble(t, tt.name+" after cancellation", func(t *testing.T) {
			r := newTestRunner("a")
			r.Process = process
			failures := recordFailures(r)

			runAndStopAfter(t, r, time.Second)
			check.Equal(t, "end of the run", check.Elapsed(), 2*time.Second)
			checkFailures(t, failures(), tt.wantIfCanceled)
			check.Equal(t, "Postponed", r.Queue.Stats().Postponed, tt.wantPostponed)
			check.Equal(t, "Drain", r.Queue.Drain(canceledContext()), tt.wantRemaining)
		})
		check.Bubble(t, tt.name+" after ShutDown", func(t *testing.T) {
			r := newTestRunner("a")
			r.Process = process
			failures := recordFailures(r)
			time.AfterFunc(time.Second, r.Queue.ShutDown)

			runUntilShutDown(t, r)
			check.Equal(t, "end of the run", check.Elapsed(), 2*time.Second)
			checkFailures(t, failures(), tt.wantIfShutDown)
			check.Equal(t, "Postponed", r.Queue.Stats().Postponed, tt.wantPostponed)
			check.Equal(t, "Drain", r.Queue.Drain(canceledContext()), tt.wantRemaining)
		})
	}
}

// The run is canceled at 1s. A call takes ten seconds unless it is canceled.
func TestGracePeriodDelaysCancellationOfCalls(t *testing.T) {
	tests := []struct {
		name      string
		grace     time.Duration
		wantEnd   time.Duration
		wantCause error
	}{
		{name: "zero", grace: 0, wantEnd: time.Second, wantCause: errStopped},
		{name: "minimum", grace: math.MinInt64, wantEnd: time.Second, wantCause: errStopped},
		{name: "short", grace: 5 * time.Second, wantEnd: 6 * time.Second, wantCause: errStopped},
		{name: "long", grace: time.Minute, wantEnd: 10 * time.Second},
		{name: "maximum", grace: math.MaxInt64, wantEnd: 10 * time.Second},
	}
	for _, tt := range tests {
		check.Bubble(t, tt.name, func(t *testing.T) {
			r := newTestRunner("a", "b", "c")
			r.Workers = 2
			r.GracePeriod = tt.grace
			r.Process = func(ctx context.Context, _ string) error {
				sleep(ctx, 10*time.Second)
				if got := context.Cause(ctx); got != tt.wantCause {
					t.Errorf("cause of the call's context = %v, want %v", got, tt.wantCause)
				}
				return nil
			}

			runAndStopAfter(t, r, time.Second)
			check.Equal(t, "end of the run", check.Elapsed(), tt.wantEnd)
			check.Equal(t, "Drain", r.Queue.Drain(canceledContext()), []string{"c"})
		})
	}
}

// The run is canceled at 1s. The producer then adds its last 100 items, which
// take 100ms each.
func TestRunWhileFinishesAcceptedWorkDuringGracePeriod(t *testing.T) {
	succeed := func(context.Context) error {
		time.Sleep(100 * time.Millisecond)
		return nil
	}
	tests := []struct {
		name          string
		grace         time.Duration
		process       func(context.Context) error
		produced      error
		wantEnd       time.Duration
		wantRemaining int
		wantErr       error
	}{
		{name: "healthy backend", grace: 25 * time.Second, process: succeed, wantEnd: 11 * time.Second},
		{
			name:     "input cut short",
			grace:    25 * time.Second,
			process:  succeed,
			produced: context.DeadlineExceeded, // the error of its context
			wantEnd:  11 * time.Second,
			wantErr:  errStopped,
		},
		{
			name:          "failing backend",
			grace:         25 * time.Second,
			process:       func(context.Context) error { return errTest },
			wantEnd:       26 * time.Second,
			wantRemaining: 100,
			wantErr:       errStopped,
		},
		{
			name:          "hanging backend",
			grace:         25 * time.Second,
			process:       blockUntilDone,
			wantEnd:       26 * time.Second,
			wantRemaining: 100,
			wantErr:       errStopped,
		},
		{
			name:          "no grace period",
			process:       succeed,
			wantEnd:       time.Second,
			wantRemaining: 100,
			wantErr:       errStopped,
		},
	}
	for _, tt := range tests {
		check.Bubble(t, tt.name, func(t *testing.T) {
			r := newTestRunner[int]()
			r.GracePeriod = tt.grace
			r.Process = func(ctx context.Context, _ int) error { return tt.process(ctx) }

			err := r.RunWhile(stopAfter(t, time.Second), func(ctx context.Context) error {
				<-ctx.Done()
				check.Equal(t, "time of the producer's cancellation", check.Elapsed(), time.Second)
				r.Queue.AddAll(numberedItems(100)...)
				return tt.produced
			})
			check.ErrorIs(t, "RunWhile()", err, tt.wantErr)
			check.Equal(t, "end of the run", check.Elapsed(), tt.wantEnd)
			check.Equal(t, "number of remaining items", len(r.Queue.Remaining()), tt.wantRemaining)
			check.Equal(t, "Succeeded", int(r.Queue.Stats().Succeeded), 100-tt.wantRemaining)
		})
	}
}

// The run is canceled at 1s, during the first call.
func TestFailureDuringGracePeriodOfRunWhileCountsAndIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[string]{latency: 2 * time.Second, results: []error{errTest}}
		r := newTestRunner("a")
		r.Process = backend.call
		r.GracePeriod = time.Minute
		failures := recordFailures(r)

		err := r.RunWhile(stopAfter(t, time.Second), func(ctx context.Context) error {
			<-ctx.Done()
			return nil
		})
		check.ErrorIs(t, "RunWhile()", err, nil)
		check.Equal(t, "call times", backend.starts, atSeconds(0, 3))
		checkFailures(t, failures(), []Failure[string]{
			{Item: "a", Err: errTest, Attempt: 1, RetryIn: time.Second},
		})
	})
}

func TestRunnerStartsNoCallOnceCanceled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var backend fakeBackend[string]
		r := newTestRunner[string]()
		r.Process = backend.call
		r.GracePeriod = time.Minute
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		r.Queue.OnGet = func(string, time.Duration) { cancel() }
		r.Queue.Add("a")

		// The first run is canceled after it has dequeued the item, and the second
		// before it starts.
		for range 2 {
			if err := r.Run(ctx); err != context.Canceled {
				t.Errorf("Run() = %v, want %v", err, context.Canceled)
			}
			check.Equal(t, "items", backend.args, nil)
			check.Equal(t, "Len", r.Queue.Len(), 1)
		}
	})
}

// The first run is canceled during the second attempt, which lasts from 3s to 5s.
func TestNextRunKeepsFailuresAndDelays(t *testing.T) {
	tests := []struct {
		name       string
		second     error
		wantStarts []time.Duration
	}{
		{name: "ordinary error", second: errTest, wantStarts: atSeconds(0, 3, 5, 9)},
		{
			name:       "RetryAfter",
			second:     RetryAfter(time.Minute, errTest),
			wantStarts: atSeconds(0, 3, 65, 69),
		},
		{
			name:       "both",
			second:     errors.Join(errTest, RetryAfter(time.Minute, nil)),
			wantStarts: atSeconds(0, 3, 65, 69),
		},
	}
	for _, tt := range tests {
		check.Bubble(t, tt.name, func(t *testing.T) {
			backend := fakeBackend[string]{
				latency: 2 * time.Second,
				results: []error{errTest, tt.second, errDiskFull},
			}
			r := newTestRunner("a")
			r.Process = backend.call
			failures := recordFailures(r)

			runAndStopAfter(t, r, 4*time.Second)
			runToSuccess(t, r)
			check.Equal(t, "call times", backend.starts, tt.wantStarts)
			checkFailures(t, failures(), []Failure[string]{
				{Item: "a", Err: errTest, Attempt: 1, RetryIn: time.Second},
				{Item: "a", Err: errDiskFull, Attempt: 2, RetryIn: 2 * time.Second},
			})
		})
	}
}

func TestMarkerInCancellationCauseDoesNotApplyToItems(t *testing.T) {
	causes := map[string]error{
		"Terminal":     Terminal(errTest),
		"RetryAfter":   RetryAfter(time.Hour, errTest),
		"RequeueAfter": RequeueAfter(time.Hour),
	}
	for name, cause := range causes {
		check.Bubble(t, name, func(t *testing.T) {
			r := newTestRunner("a")
			r.Process = func(ctx context.Context, _ string) error {
				<-ctx.Done()
				return context.Cause(ctx)
			}
			ctx, cancel := context.WithTimeoutCause(t.Context(), time.Second, cause)
			defer cancel()

			check.ErrorIs(t, "Run()", r.Run(ctx), cause)
			check.Equal(t, "ready items", r.Queue.Snapshot(math.MaxInt).Ready, []string{"a"})
		})
	}
}

func TestRunWaitsForOnFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner("a")
		r.Process = alwaysReturn[string](errTest)
		r.OnFailure = func(Failure[string]) { time.Sleep(time.Minute) }

		runAndStopAfter(t, r, time.Second)
		check.Equal(t, "end of the run", check.Elapsed(), time.Minute)
	})
}

// Shutdown.

func TestRunnerProcessesDirtyItemsAfterShutDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[string]{latency: 2 * time.Second}
		r := newTestRunner("a", "b")
		r.Process = backend.call
		time.AfterFunc(time.Second, func() {
			r.Queue.Add("a")
			r.Queue.ShutDown()
			r.Queue.Add("rejected")
		})

		runUntilShutDown(t, r)
		check.Equal(t, "items", backend.args, []string{"a", "b", "a"})
	})
}

func TestShutDownEndsEveryRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner[string]()
		r.Process = alwaysReturn[string](nil)
		time.AfterFunc(time.Second, r.Queue.ShutDown)

		var runs sync.WaitGroup
		for range 3 {
			runs.Go(func() { runUntilShutDown(t, r) })
		}
		runs.Wait()
	})
}

func TestRunnerWaitsForPauseAfterShutDown(t *testing.T) {
	stops := map[string]func(*Queue[string]){
		"ShutDown":          (*Queue[string]).ShutDown,
		"ShutDownWithDrain": (*Queue[string]).ShutDownWithDrain,
	}
	for name, stop := range stops {
		check.Bubble(t, name, func(t *testing.T) {
			var backend fakeBackend[string]
			r := newTestRunner("a")
			r.Process = backend.call
			time.AfterFunc(10*time.Second, r.Queue.Pause())
			time.AfterFunc(20*time.Second, r.Queue.Pause())
			go stop(r.Queue)
			synctest.Wait()

			runUntilShutDown(t, r)
			check.Equal(t, "call times", backend.starts, atSeconds(20))
		})
	}
}

func TestRunnerTakesOverItemOfStoppingRunnerAfterShutDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[string]{latency: 3 * time.Second}
		r := newTestRunner("a")
		r.Process = backend.call
		go r.Run(stopAfter(t, 2*time.Second))
		check.Advance(time.Second)

		r.Queue.Add("a")
		r.Queue.ShutDown()
		runUntilShutDown(t, r)
		check.Equal(t, "call times", backend.starts, atSeconds(0, 3))
	})
}

// Lack of progress.

func TestRunWhileLogsProducerThatIgnoresCancellation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner[int]()
		r.Process = alwaysReturn[int](nil)
		log := recordRunnerLog(r)

		r.RunWhile(stopAfter(t, time.Second), func(context.Context) error {
			time.Sleep(time.Hour)
			return nil
		})
		want := []string{`level=WARN msg="typedqueue: still waiting for the canceled producer to return"`}
		check.Equal(t, "log", log.Lines(), want)
	})
}

func TestRunnerLogsQueueThatStaysGated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner[string]()
		r.Process = alwaysReturn[string](nil)
		log := recordRunnerLog(r)
		r.Queue.Gate()

		runAndStopAfter(t, r, time.Hour)
		check.Equal(t, "log", log.Lines(), []string{
			`level=WARN msg="typedqueue: queue is still gated, perhaps by an informer that has not synced"`,
		})
	})
}

// The queue is paused at the start and a minute later, but not in between.
func TestRunnerDoesNotLogBriefPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner[string]()
		r.Process = alwaysReturn[string](nil)
		log := recordRunnerLog(r)
		time.AfterFunc(time.Second, r.Queue.Pause())
		time.AfterFunc(59*time.Second, func() { time.AfterFunc(2*time.Second, r.Queue.Pause()) })

		runAndStopAfter(t, r, time.Hour)
		check.Equal(t, "number of log lines", len(log.Lines()), 0)
	})
}

func TestRunWhileSaysThatInputIsIncomplete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner[string]()
		r.Process = alwaysReturn[string](nil)

		err := r.RunWhile(stopAfter(t, time.Second), blockUntilDone)
		const want = "typedqueue: 0 failed, 0 remaining: input is incomplete: stopped by the test"
		check.Equal(t, "message", err.Error(), want)
	})
}

// A call can fail because of the cancellation before the contexts that the run
// has derived from the caller's are canceled.
func TestErrorIsNoFailureOnceCallersContextIsDone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		parent, cancelChildren := context.WithCancel(t.Context())
		defer cancelChildren()
		ctx := &probeContext{Context: parent}

		r := newTestRunner[string]()
		r.MaxAttempts = 1
		r.Process = func(context.Context, string) error {
			ctx.expired.Store(true)
			return errTest
		}
		r.Queue.OnDone = func(string, time.Duration) { cancelChildren() }
		r.Queue.Add("a")

		checkIncomplete(t, r.RunUntilIdle(ctx), IncompleteError[string]{
			Remaining: []string{"a"},
			Cause:     context.Canceled,
		})
	})
}

func TestFailureInFlightCountsAfterDrainHasGivenUp(t *testing.T) {
	runs := map[string]func(*testing.T, *Runner[string]){
		"Run": runUntilShutDown[string],
		"RunWhile with GracePeriod": func(t *testing.T, r *Runner[string]) {
			r.GracePeriod = time.Hour
			check.ErrorIs(t, "RunWhile()", r.RunWhile(t.Context(), blockUntilDone), ErrShutDown)
		},
	}
	for name, run := range runs {
		check.Bubble(t, name, func(t *testing.T) {
			backend := fakeBackend[string]{latency: time.Minute, results: []error{errTest}}
			r := newTestRunner("a")
			r.Process = backend.call
			failures := recordFailures(r)
			go r.Queue.Drain(stopAfter(t, time.Second))

			run(t, r)
			checkFailures(t, failures(), []Failure[string]{{Item: "a", Err: errTest, Attempt: 1}})
		})
	}
}

func TestCanceledRunDoesNotSuspendPeriodicWorkOfAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := fakeBackend[string]{latency: time.Hour}
		first := newTestRunner("slow")
		first.Process = slow.call
		go first.Run(stopAfter(t, time.Second))
		check.Advance(time.Second)

		periodic := fakeBackend[string]{results: []error{RequeueAfter(time.Minute)}}
		second := &Runner[string]{Queue: first.Queue, Process: periodic.call}
		second.Queue.Add("periodic")

		runAndStopAfter(t, second, 2*time.Hour)
		check.Equal(t, "call times", periodic.starts, atSeconds(1, 61))
	})
}

// Callbacks that panic or call Goexit.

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
			var numOnDone atomic.Uint64
			onDone := q.OnDone
			q.OnDone = func(item string, worked time.Duration) {
				numOnDone.Add(1)
				if onDone != nil {
					onDone(item, worked)
				}
			}
			q.AddAll("a", "b")

			if err := r.Run(stopAfter(t, time.Hour)); err != errGoexit {
				t.Errorf("Run() = %v, want %v", err, errGoexit)
			}
			check.Equal(t, "Failing", q.Stats().Failing, tt.wantFailing)
			check.Equal(t, "calls to OnDone", numOnDone.Load(), q.Stats().Completed)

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

func TestAbortedRunDoesNotBlameOtherItemsInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner("calls Goexit", "interrupted")
		r.Workers = 2
		r.MaxAttempts = 1
		r.Process = func(ctx context.Context, item string) error {
			if item == "calls Goexit" {
				time.Sleep(time.Second)
				runtime.Goexit()
			}
			return blockUntilDone(ctx)
		}

		checkIncomplete(t, r.RunUntilIdle(t.Context()), IncompleteError[string]{
			Remaining: []string{"calls Goexit", "interrupted"},
			Cause:     errGoexit,
		})
	})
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
type goexitLimiter struct{ typedqueue.RateLimiter[string] }

func (goexitLimiter) When(string) time.Duration {
	runtime.Goexit()
	return 0
}
