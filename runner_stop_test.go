package typedqueue

import (
	"context"
	"errors"
	"math"
	"runtime"
	"testing"
	"testing/synctest"
	"time"
)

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
		wantIfCanceled []Failure[string]
		wantIfShutDown []Failure[string]
	}{
		{name: "success"},
		{name: "RequeueAfter", result: RequeueAfter(time.Hour)},
		{name: "immediate RequeueAfter", result: RequeueAfter(0), wantRemaining: []string{"a"}},
		{name: "RetryAfter", result: RetryAfter(time.Hour, errTest), wantRemaining: []string{"a"}},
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
		runInBubble(t, tt.name+" after cancellation", func(t *testing.T) {
			r := newTestRunner("a")
			r.Process = process
			failures := recordFailures(r)

			runAndStopAfter(t, r, time.Second)
			checkEqual(t, "end of the run", elapsed(), 2*time.Second)
			checkFailures(t, failures(), tt.wantIfCanceled)
			checkEqual(t, "Drain", r.Queue.Drain(canceledContext()), tt.wantRemaining)
		})
		runInBubble(t, tt.name+" after ShutDown", func(t *testing.T) {
			r := newTestRunner("a")
			r.Process = process
			failures := recordFailures(r)
			time.AfterFunc(time.Second, r.Queue.ShutDown)

			runUntilShutDown(t, r)
			checkEqual(t, "end of the run", elapsed(), 2*time.Second)
			checkFailures(t, failures(), tt.wantIfShutDown)
			checkEqual(t, "Drain", r.Queue.Drain(canceledContext()), tt.wantRemaining)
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
		runInBubble(t, tt.name, func(t *testing.T) {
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
			checkEqual(t, "end of the run", elapsed(), tt.wantEnd)
			checkEqual(t, "Drain", r.Queue.Drain(canceledContext()), []string{"c"})
		})
	}
}

func TestRunnerPassesContextValuesToCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		type key struct{}
		r := newTestRunner("a")
		var got any
		r.Process = func(ctx context.Context, _ string) error {
			got = ctx.Value(key{})
			return nil
		}

		r.RunUntilIdle(context.WithValue(t.Context(), key{}, "value"))
		checkEqual(t, "context value", got, "value")
	})
}

func TestTimeoutDuringGracePeriodIsFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner("a")
		r.Timeout = 5 * time.Second
		r.GracePeriod = time.Minute
		r.Process = func(ctx context.Context, _ string) error { return blockUntilDone(ctx) }
		failures := recordFailures(r)

		runAndStopAfter(t, r, time.Second)
		checkFailures(t, failures(), []Failure[string]{
			{Item: "a", Err: context.DeadlineExceeded, Attempt: 1, RetryIn: time.Second},
		})
	})
}

func TestOuterTimeoutDoesNotCountAgainstNestedRunner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inner := newTestRunner("step")
		inner.Timeout = time.Hour
		inner.Process = func(ctx context.Context, _ string) error { return blockUntilDone(ctx) }

		outer := newTestRunner("job")
		outer.Timeout = time.Second
		outer.MaxAttempts = 1
		outer.Process = func(ctx context.Context, _ string) error { return inner.RunUntilIdle(ctx) }

		runAndStopAfter(t, outer, time.Minute)
		checkEqual(t, "outer Discarded", outer.Queue.Stats().Discarded, 1)
		checkEqual(t, "inner Stats", inner.Queue.Stats(), Stats{Ready: 1, Adds: 2, Completed: 1})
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
			checkEqual(t, "items", backend.args, nil)
			checkEqual(t, "Len", r.Queue.Len(), 1)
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
		runInBubble(t, tt.name, func(t *testing.T) {
			backend := fakeBackend[string]{
				latency: 2 * time.Second,
				results: []error{errTest, tt.second, errDiskFull},
			}
			r := newTestRunner("a")
			r.Process = backend.call
			failures := recordFailures(r)

			runAndStopAfter(t, r, 4*time.Second)
			runToSuccess(t, r)
			checkEqual(t, "call times", backend.starts, tt.wantStarts)
			checkFailures(t, failures(), []Failure[string]{
				{Item: "a", Err: errTest, Attempt: 1, RetryIn: time.Second},
				{Item: "a", Err: errDiskFull, Attempt: 2, RetryIn: 2 * time.Second},
			})
		})
	}
}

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
		checkEqual(t, "items", backend.args, []string{"a", "b", "a"})
	})
}

func TestRunnerWaitsForPauseAfterShutDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var backend fakeBackend[string]
		r := newTestRunner("a")
		r.Process = backend.call
		time.AfterFunc(10*time.Second, r.Queue.Pause())
		r.Queue.ShutDown()

		runUntilShutDown(t, r)
		checkEqual(t, "call times", backend.starts, atSeconds(10))
	})
}

func TestRunnerProcessesNothingAfterDrain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var backend fakeBackend[string]
		r := newTestRunner("a")
		r.Process = backend.call
		r.Queue.Drain(canceledContext())

		runUntilShutDown(t, r)
		checkEqual(t, "items", backend.args, nil)
	})
}

func TestDrainWaitsForRunnerRetriesAndFollowUps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[string]{
			results: []error{errTest, RetryAfter(30*time.Second, errTest), RequeueAfter(time.Hour)},
		}
		r := newTestRunner("first stage")
		r.Workers = 2
		r.Process = func(ctx context.Context, item string) error {
			if item == "first stage" {
				r.Queue.Add("second stage")
				return nil
			}
			return backend.call(ctx, item)
		}
		go runUntilShutDown(t, r)

		checkEqual(t, "Drain", r.Queue.Drain(t.Context()), nil)
		checkEqual(t, "end of Drain", elapsed(), 31*time.Second)
		checkEqual(t, "call times", backend.starts, atSeconds(0, 1, 31))
		synctest.Wait()
	})
}

func TestMarkerInCancellationCauseDoesNotApplyToItems(t *testing.T) {
	causes := map[string]error{
		"Terminal":     Terminal(errTest),
		"RetryAfter":   RetryAfter(time.Hour, errTest),
		"RequeueAfter": RequeueAfter(time.Hour),
	}
	for name, cause := range causes {
		runInBubble(t, name, func(t *testing.T) {
			r := newTestRunner("a")
			r.Process = func(ctx context.Context, _ string) error {
				<-ctx.Done()
				return context.Cause(ctx)
			}
			ctx, cancel := context.WithTimeoutCause(t.Context(), time.Second, cause)
			defer cancel()

			checkErrorIs(t, "Run()", r.Run(ctx), cause)
			checkEqual(t, "ready items", r.Queue.Snapshot().Ready, []string{"a"})
		})
	}
}

// A goexitLimiter calls runtime.Goexit in When, as a fake that uses t.Fatal does.
type goexitLimiter struct{ RateLimiter[string] }

func (goexitLimiter) When(string) time.Duration {
	runtime.Goexit()
	return 0
}

func TestGoexitInLimiterKeepsUnfinishedItems(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner("good", "bad")
		r.Queue.Limiter = goexitLimiter{r.Queue.Limiter}
		r.BatchSize = 2
		r.ProcessBatch = alwaysReturn[[]string](ItemErrors[string]{"bad": errTest})

		want := IncompleteError[string]{Remaining: []string{"bad"}, Cause: errGoexit}
		checkIncomplete(t, r.RunUntilIdle(t.Context()), want)
	})
}
