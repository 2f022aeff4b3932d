package typedqueue

import (
	"context"
	"errors"
	"math"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/time/rate"
)

// Running.

func TestRunnerLimitsConcurrencyToWorkers(t *testing.T) {
	tests := []struct {
		name       string
		workers    int
		wantStarts []time.Duration
	}{
		{name: "zero means one", workers: 0, wantStarts: atSeconds(0, 1, 2)},
		{name: "fewer than items", workers: 2, wantStarts: atSeconds(0, 0, 1)},
		{name: "more than items", workers: 64, wantStarts: atSeconds(0, 0, 0)},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			backend := fakeBackend[string]{latency: time.Second}
			r := newTestRunner("a", "b", "c")
			r.Process = backend.call
			r.Workers = tt.workers
			r.BatchSize = 10 // has no effect on Process

			runToSuccess(t, r)
			checkEqual(t, "call times", backend.starts, tt.wantStarts)
			checkEqual(t, "Workers after the run", r.Workers, tt.workers)
		})
	}
}

// Producers change an object and then add its key. The last attempt on each key
// must observe the last change.
func TestRunnerMissesNoChange(t *testing.T) {
	const numItems = 5
	var versions, observed, attempts [numItems]atomic.Int64
	var busy [numItems]atomic.Bool

	r := newTestRunner[int]()
	r.Queue.Limiter = fixedBackoff[int](0)
	r.Workers = 4
	r.Process = func(_ context.Context, item int) error {
		if busy[item].Swap(true) {
			t.Errorf("item %d is being processed twice at once", item)
		}
		defer busy[item].Store(false)

		version := versions[item].Load()
		runtime.Gosched()
		if attempts[item].Add(1)%3 == 0 {
			return errTest
		}
		observed[item].Store(version)
		return nil
	}

	var producers sync.WaitGroup
	for range 4 {
		producers.Go(func() {
			for i := range 2000 {
				item := i % numItems
				versions[item].Add(1)
				r.Queue.Add(item)
				r.Queue.AddRateLimited(item)
				r.Queue.Forget(item)
			}
		})
	}
	go func() {
		producers.Wait()
		r.Queue.Drain(t.Context())
	}()

	runUntilShutDown(t, r)
	for item := range numItems {
		if got, want := observed[item].Load(), versions[item].Load(); got != want {
			t.Errorf("last observed version of item %d = %d, want %d", item, got, want)
		}
	}
}

func TestRunnersCanShareAQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[string]{latency: time.Second}
		r := newTestRunner("a", "b")
		r.Process = backend.call
		time.AfterFunc(20*time.Second, func() { r.Queue.AddAll("c", "d") })

		// Only the second run is left when c and d arrive.
		go runAndStopAfter(t, r, 10*time.Second)
		runAndStopAfter(t, r, time.Minute)
		checkEqual(t, "call times", backend.starts, atSeconds(0, 0, 20, 21))
	})
}

func TestInvalidRunnerPanicsBeforeStarting(t *testing.T) {
	type runner = Runner[string]
	tests := []struct {
		name         string
		misconfigure func(*runner)
		want         string
	}{
		{
			name:         "no Queue",
			misconfigure: func(r *runner) { r.Queue = nil },
			want:         "nil Runner.Queue",
		},
		{
			name:         "no function",
			misconfigure: func(r *runner) { r.ProcessBatch = nil },
			want:         "neither Process nor ProcessBatch",
		},
		{
			name:         "both functions",
			misconfigure: func(r *runner) { r.Process = alwaysReturn[string](nil) },
			want:         "both Process and ProcessBatch",
		},
		{
			name:         "no BatchSize",
			misconfigure: func(r *runner) { r.BatchSize = 0 },
			want:         "requires BatchSize",
		},
		{
			name:         "negative BatchSize",
			misconfigure: func(r *runner) { r.BatchSize = -1 },
			want:         "negative Runner.BatchSize",
		},
		{
			name:         "negative Workers",
			misconfigure: func(r *runner) { r.Workers = -1 },
			want:         "negative Runner.Workers",
		},
		{
			name:         "negative MaxAttempts",
			misconfigure: func(r *runner) { r.MaxAttempts = -1 },
			want:         "negative Runner.MaxAttempts",
		},
		{
			name:         "zero burst",
			misconfigure: func(r *runner) { r.RateLimit.SetBurst(0) },
			want:         "never grants a token",
		},
		{
			name:         "nil informer",
			misconfigure: func(r *runner) { r.Informers = append(r.Informers, nil) },
			want:         "nil informer",
		},
		{
			name:         "MaxPerGroup without GroupBy",
			misconfigure: func(r *runner) { r.Queue.MaxPerGroup = 1 },
			want:         "requires GroupBy",
		},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			r := newTestRunner("a")
			r.ProcessBatch = alwaysReturn[[]string](nil)
			r.BatchSize = 1
			r.RateLimit = rate.NewLimiter(1, 1)
			r.Informers = []Runnable{fakeRunnable{run: func(context.Context) error {
				t.Error("the informer was started")
				return nil
			}}}
			q := r.Queue
			tt.misconfigure(r)

			checkPanics(t, tt.want, func() { r.Run(t.Context()) })
			checkPanics(t, tt.want, func() { r.RunUntilIdle(t.Context()) })
			checkPanics(t, tt.want, func() { r.RunWhile(t.Context(), blockUntilDone) })
			checkEqual(t, "Stats", q.Stats(), Stats{Ready: 1, Adds: 1})
		})
	}
}

func TestRunnerPanicsOnNilArgument(t *testing.T) {
	r := newTestRunner("a")
	r.Process = alwaysReturn[string](nil)

	var ctx context.Context
	checkPanics(t, "nil context", func() { r.Run(ctx) })
	checkPanics(t, "nil context", func() { r.RunUntilIdle(ctx) })
	checkPanics(t, "nil context", func() { r.RunWhile(ctx, blockUntilDone) })
	checkPanics(t, "nil produce", func() { r.RunWhile(t.Context(), nil) })
	checkEqual(t, "Stats", r.Queue.Stats(), Stats{Ready: 1, Adds: 1})
}

// Stopping.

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

func TestRunnerWaitsForPauseAndSharedInformerAfterShutDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var backend fakeBackend[string]
		r := newTestRunner("a")
		r.Process = backend.call
		time.AfterFunc(10*time.Second, r.Queue.Pause())
		inf := informerListingAfter(20 * time.Second)
		inf.Feed(r.Queue)
		go inf.Run(t.Context())
		r.Queue.ShutDown()

		runUntilShutDown(t, r)
		checkEqual(t, "call times", backend.starts, atSeconds(20))
	})
}

func TestRunnerProcessesItemReleasedByOthersAfterShutDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var backend fakeBackend[string]
		r := newTestRunner("a")
		r.Process = backend.call
		r.Queue.Get()
		r.Queue.Add("a")
		r.Queue.ShutDown()
		time.AfterFunc(time.Second, func() { r.Queue.Done("a") })

		checkErrorIs(t, "Run()", r.Run(stopAfter(t, time.Hour)), nil)
		checkEqual(t, "call times", backend.starts, atSeconds(1))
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

// Finishing.

func TestFinishingWaitsForRetriesAndFollowUps(t *testing.T) {
	for name, finish := range finishMethods {
		runInBubble(t, name, func(t *testing.T) {
			backend := fakeBackend[string]{
				results: []error{errTest, RetryAfter(30*time.Second, errTest), RequeueAfter(0)},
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

			finish(t, r)
			checkEqual(t, "end of the run", elapsed(), 31*time.Second)
			checkEqual(t, "call times", backend.starts, atSeconds(0, 1, 31, 31))
		})
	}
}

func TestFinishingDoesNotRepeatPeriodicWork(t *testing.T) {
	for name, finish := range finishMethods {
		runInBubble(t, name, func(t *testing.T) {
			r := newTestRunner[string]()
			for i := range 100 {
				r.Queue.Add(strconv.Itoa(i))
			}
			r.Process = func(context.Context, string) error {
				time.Sleep(time.Second)
				return RequeueAfter(time.Minute)
			}

			finish(t, r)
			checkEqual(t, "end of the run", elapsed(), 100*time.Second)
		})
	}
}

func TestPeriodicWorkResumesAfterFinishing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[string]{latency: time.Minute, results: []error{RequeueAfter(time.Second)}}
		r := newTestRunner("periodic", "other")
		r.Process = backend.call

		runToSuccess(t, r)
		synctest.Wait()
		checkDeliveryOrder(t, r.Queue, "periodic")
	})
}

func TestFinishingEndsBatchWait(t *testing.T) {
	for name, finish := range finishMethods {
		runInBubble(t, name, func(t *testing.T) {
			var backend fakeBackend[[]string]
			r := newTestRunner("a")
			r.ProcessBatch = backend.call
			r.BatchSize = 2
			r.BatchWait = time.Minute

			finish(t, r)
			checkEqual(t, "call times", backend.starts, atSeconds(0))
		})
	}
}

func TestDrainAndRunWhileEndOnlyDebounceDelays(t *testing.T) {
	const wait = 5 * time.Minute
	for _, name := range []string{"Drain", "RunWhile"} {
		runInBubble(t, name, func(t *testing.T) {
			var backend fakeBackend[string]
			r := newTestRunner[string]()
			r.Process = backend.call
			q := r.Queue
			q.MinInterval = 10 * time.Second
			addAndGet(t, q, "recent")
			q.Done("recent")
			q.Debounce("recent", wait, 0)
			q.Debounce("second", 2*wait, 0)
			q.Debounce("first", wait, 0)
			time.AfterFunc(time.Second, func() { q.Debounce("late", wait, 0) })

			finishMethods[name](t, r)
			checkEqual(t, "items", backend.args, []string{"first", "second", "late", "recent"})
			checkEqual(t, "call times", backend.starts, atSeconds(0, 0, 1, 10))
		})
	}
}

func TestRunUntilIdleWaitsForDebounceAndPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var backend fakeBackend[string]
		r := newTestRunner[string]()
		r.Process = backend.call

		r.Queue.Debounce("a", 5*time.Second, 0)
		runToSuccess(t, r)
		checkEqual(t, "call times", backend.starts, atSeconds(5))

		time.AfterFunc(5*time.Second, r.Queue.Pause())
		runToSuccess(t, r)
		checkEqual(t, "end of the second run", elapsed(), 10*time.Second)
	})
}

func TestRunUntilIdleLeavesScheduledItemsInQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[string]{results: []error{RequeueAfter(time.Hour)}}
		r := newTestRunner("periodic")
		r.Process = backend.call
		r.Queue.AddAfter("scheduled", time.Hour)

		runToSuccess(t, r)
		checkEqual(t, "end of the run", elapsed(), 0)
		checkEqual(t, "Scheduled", r.Queue.Stats().Scheduled, 2)
	})
}

// An item that is added just as the queue becomes idle must be either finished,
// retries included, or left untouched for the next run.
func TestRunUntilIdleNeverAbandonsRetry(t *testing.T) {
	for range 500 {
		r := newTestRunner[string]()
		r.Queue.Limiter = fixedBackoff[string](0)
		r.Workers = 2
		var attempts atomic.Int64
		r.Process = func(context.Context, string) error {
			if attempts.Add(1)%2 == 1 {
				return errTest
			}
			return nil
		}

		var producer sync.WaitGroup
		producer.Go(func() {
			for range 20 {
				r.Queue.Add("a")
				runtime.Gosched()
			}
		})
		runToSuccess(t, r)
		producer.Wait()
		if s := r.Queue.Stats(); s.Failing > 0 || s.Succeeded != s.Retries {
			t.Fatalf("Stats() = %+v, want a success for every retry", s)
		}

		runToSuccess(t, r)
		if got := r.Queue.Len(); got != 0 {
			t.Fatalf("Len() after the second run = %d, want 0", got)
		}
	}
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

func TestRunUntilIdleReportsDiscardedItemsInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner("c", "a", "b")
		r.Process = alwaysReturn[string](errTest)
		r.MaxAttempts = 2

		checkIncomplete(t, r.RunUntilIdle(t.Context()), IncompleteError[string]{
			Failed: []Failure[string]{
				{Item: "c", Err: errTest, Attempt: 2, Discarded: true},
				{Item: "a", Err: errTest, Attempt: 2, Discarded: true},
				{Item: "b", Err: errTest, Attempt: 2, Discarded: true},
			},
		})
		checkEqual(t, "end of the run", elapsed(), time.Second)

		// The next run does not inherit the failures.
		runToSuccess(t, r)
	})
}

func TestRunUntilIdleReportsOnlyLastResultOfItem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner("fails twice", "recovers", "fails once")
		r.MaxAttempts = 1
		r.Process = func(_ context.Context, item string) error {
			switch {
			case elapsed() == 0:
				return errTest
			case item == "fails twice":
				return errDiskFull
			}
			return nil
		}
		r.OnFailure = func(f Failure[string]) {
			if f.Item == "fails once" {
				r.Queue.AddAll("fails twice", "recovers")
			}
		}

		checkIncomplete(t, r.RunUntilIdle(t.Context()), IncompleteError[string]{
			Failed: []Failure[string]{
				{Item: "fails once", Err: errTest, Attempt: 1, Discarded: true},
				{Item: "fails twice", Err: errDiskFull, Attempt: 1, Discarded: true},
			},
		})
	})
}

func TestRunUntilIdleReportsWorkLeftByCancellation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner("discarded", "postponed", "interrupted", "ready")
		r.Queue.AddAfter("scheduled", time.Hour)
		r.Process = func(ctx context.Context, item string) error {
			switch item {
			case "discarded":
				return Terminal(errTest)
			case "postponed":
				return RetryAfter(time.Hour, nil)
			}
			return blockUntilDone(ctx)
		}

		checkIncomplete(t, r.RunUntilIdle(stopAfter(t, time.Millisecond)), IncompleteError[string]{
			Failed:    []Failure[string]{{Item: "discarded", Err: errTest, Attempt: 1, Discarded: true}},
			Remaining: []string{"interrupted", "postponed", "ready"},
			Cause:     errStopped,
		})
	})
}

func TestRunUntilIdleReportsRetriesLeftByShutDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner("a")
		r.Process = alwaysReturn[string](errTest)
		time.AfterFunc(time.Hour, r.Queue.ShutDown)

		err := r.RunUntilIdle(t.Context())
		checkIncomplete(t, err, IncompleteError[string]{Remaining: []string{"a"}, Cause: ErrShutDown})
		checkEqual(t, "end of the run", elapsed(), time.Hour)
	})
}

func TestRunUntilIdleSucceedsIfCancellationCutsNothingShort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[string]{latency: 2 * time.Second}
		r := newTestRunner("a")
		r.Process = backend.call

		if err := r.RunUntilIdle(stopAfter(t, time.Second)); err != nil {
			t.Errorf("RunUntilIdle() = %v, want nil", err)
		}
	})
}

// RunWhile.

func TestRunWhileProcessesItemsAsTheyAreProduced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[string]{latency: time.Second}
		r := newTestRunner[string]()
		r.Queue.Capacity = 1
		r.Process = backend.call
		r.Workers = 2

		err := r.RunWhile(t.Context(), func(ctx context.Context) error {
			time.Sleep(time.Minute) // an idle queue must not end the run
			return errors.Join(r.Queue.AddContext(ctx, "a"), r.Queue.AddContext(ctx, "b"))
		})
		checkErrorIs(t, "RunWhile()", err, nil)
		checkEqual(t, "call times", backend.starts, atSeconds(60, 61))
		checkEqual(t, "end of the run", elapsed(), 62*time.Second)
		checkErrorIs(t, "TryAdd() after the run", r.Queue.TryAdd("c"), nil)
	})
}

func TestRunWhileFinishesAcceptedWorkHoweverProduceEnds(t *testing.T) {
	tests := []struct {
		name      string
		end       func() error
		wantCause error
	}{
		{name: "nil", end: returning(nil)},
		{name: "error", end: returning(errDiskFull), wantCause: errDiskFull},
		{name: "own cancellation", end: returning(context.Canceled), wantCause: context.Canceled},
		{name: "panic", end: func() error { panic(errDiskFull) }, wantCause: errDiskFull},
		{
			name: "Goexit",
			end: func() error {
				runtime.Goexit()
				return nil
			},
			wantCause: errGoexit,
		},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			backend := fakeBackend[string]{results: []error{Terminal(errTest), errTest}}
			r := newTestRunner[string]()
			r.Process = backend.call

			err := r.RunWhile(t.Context(), func(context.Context) error {
				r.Queue.AddAll("discarded", "retried")
				return tt.end()
			})
			checkIncomplete(t, err, IncompleteError[string]{
				Failed: []Failure[string]{{Item: "discarded", Err: errTest, Attempt: 1, Discarded: true}},
				Cause:  tt.wantCause,
			})
			checkEqual(t, "Succeeded", r.Queue.Stats().Succeeded, 1)
		})
	}
}

// The queue is empty and produce returns nil, but the input was cut short.
func TestRunWhileCancelsAndWaitsForProduceIfRunEndsEarly(t *testing.T) {
	tests := []struct {
		name  string
		setup func(r *Runner[string], cancel func())
		want  error
	}{
		{
			name:  "canceled",
			setup: func(_ *Runner[string], cancel func()) { time.AfterFunc(time.Second, cancel) },
			want:  context.Canceled,
		},
		{
			name:  "ShutDown",
			setup: func(r *Runner[string], _ func()) { time.AfterFunc(time.Second, r.Queue.ShutDown) },
			want:  ErrShutDown,
		},
		{
			name: "informer failed",
			setup: func(r *Runner[string], _ func()) {
				r.Informers = []Runnable{fakeRunnable{run: func(context.Context) error {
					time.Sleep(time.Second)
					return errTest
				}}}
			},
			want: errTest,
		},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			r := newTestRunner[string]()
			r.Process = alwaysReturn[string](nil)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			tt.setup(r, cancel)

			err := r.RunWhile(ctx, func(ctx context.Context) error {
				<-ctx.Done()
				time.Sleep(time.Minute)
				return nil
			})
			checkIncomplete(t, err, IncompleteError[string]{Cause: tt.want})
			checkEqual(t, "end of the run", elapsed(), 61*time.Second)
		})
	}
}

func TestRunWhileKeepsOnlyTheLatestFailures(t *testing.T) {
	r := newTestRunner(numberedItems(10_003)...)
	r.Process = alwaysReturn[int](Terminal(errTest))

	err := r.RunWhile(t.Context(), func(context.Context) error { return nil })
	var got *IncompleteError[int]
	if !errors.As(err, &got) {
		t.Fatalf("RunWhile() = %v, want an IncompleteError", err)
	}
	checkEqual(t, "len(Failed)", len(got.Failed), 10_000)
	checkEqual(t, "Omitted", got.Omitted, 3)
	checkEqual(t, "oldest failed item", got.Failed[0].Item, 3)
}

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
		checkEqual(t, "log", log.lines(), want)
	})
}

func TestRunWhileReportsBothProduceErrorAndHardStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner("a")
		r.Process = alwaysReturn[string](errTest)

		err := r.RunWhile(stopAfter(t, time.Minute), func(context.Context) error { return errDiskFull })
		checkIncomplete(t, err, IncompleteError[string]{Remaining: []string{"a"}, Cause: errStopped})
		checkErrorIs(t, "RunWhile()", err, errDiskFull)
	})
}

// Informers.

func TestRunnerWaitsForAllInformersToSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var backend fakeBackend[string]
		r := newTestRunner("added")
		r.Process = backend.call
		desired := informerListingAfter(0, "a", "b")
		desired.Feed(r.Queue)
		actual := informerListingAfter(time.Second, "a", "c")
		actual.Feed(r.Queue)
		r.Informers = []Runnable{desired, actual, informerListingAfter(30 * time.Second)}

		runToSuccess(t, r)
		slices.Sort(backend.args)
		checkEqual(t, "items", backend.args, []string{"a", "added", "b", "c"})
		checkEqual(t, "call times", backend.starts, atSeconds(30, 30, 30, 30))
	})
}

func TestRunnersCanShareInformerThatRunsSeparately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := informerListingAfter(10*time.Second, "listed")
		go inf.Run(t.Context())

		var runs sync.WaitGroup
		for range 2 {
			runs.Go(func() {
				var backend fakeBackend[string]
				r := newTestRunner("added")
				r.Process = backend.call
				inf.Feed(r.Queue)

				runToSuccess(t, r)
				checkEqual(t, "call times", backend.starts, atSeconds(10, 10))
			})
		}
		runs.Wait()
	})
}

func TestRunnerStopsInformersAfterLastCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[string]{latency: 10 * time.Second}
		r := newTestRunner("a")
		r.Process = backend.call
		r.GracePeriod = time.Second
		r.Informers = []Runnable{fakeRunnable{run: func(ctx context.Context) error {
			<-ctx.Done()
			checkEqual(t, "time of the informer's cancellation", elapsed(), 10*time.Second)
			time.Sleep(5 * time.Second)
			return nil
		}}}

		runAndStopAfter(t, r, time.Second)
		checkEqual(t, "end of the run", elapsed(), 15*time.Second)
	})
}

func TestCanceledRunReportsItemsAddedByStoppingInformer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[string]{latency: 2 * time.Second}
		r := newTestRunner("a")
		r.Process = backend.call
		r.Informers = []Runnable{fakeRunnable{run: func(ctx context.Context) error {
			<-ctx.Done()
			r.Queue.Add("b")
			return nil
		}}}

		err := r.RunUntilIdle(stopAfter(t, time.Second))
		checkIncomplete(t, err, IncompleteError[string]{Remaining: []string{"b"}, Cause: errStopped})
	})
}

func TestRunnerCanBeStoppedBeforeInitialSync(t *testing.T) {
	tests := []struct {
		name   string
		attach func(*Runner[string])
	}{
		{
			name: "own informer",
			attach: func(r *Runner[string]) {
				r.Informers = []Runnable{informerListingAfter(time.Hour)}
			},
		},
		{
			name: "WaitSynced with its own error",
			attach: func(r *Runner[string]) {
				waitSynced := func(ctx context.Context) error {
					<-ctx.Done()
					return errors.New("cache did not sync")
				}
				r.Informers = []Runnable{fakeRunnable{run: blockUntilDone, waitSynced: waitSynced}}
			},
		},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name+", ShutDown", func(t *testing.T) {
			r := newTestRunner("a")
			r.Process = alwaysReturn[string](nil)
			tt.attach(r)
			time.AfterFunc(time.Second, r.Queue.ShutDown)

			runUntilShutDown(t, r)
			checkEqual(t, "end of the run", elapsed(), time.Second)
			checkEqual(t, "Drain", r.Queue.Drain(canceledContext()), []string{"a"})
		})
		runInBubble(t, tt.name+", canceled with an empty queue", func(t *testing.T) {
			r := newTestRunner[string]()
			r.Process = alwaysReturn[string](nil)
			tt.attach(r)

			err := r.RunUntilIdle(stopAfter(t, time.Second))
			checkIncomplete(t, err, IncompleteError[string]{Cause: errStopped})
		})
	}
}

func TestRunUntilIdleIsIncompleteIfSharedInformerHasNotSynced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner[string]()
		r.Process = alwaysReturn[string](nil)
		informerListingAfter(time.Hour).Feed(r.Queue)

		err := r.RunUntilIdle(stopAfter(t, time.Second))
		checkIncomplete(t, err, IncompleteError[string]{Cause: errStopped})
	})
}

func TestPeriodicWorkIsNotRemainingAfterGracePeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner("periodic", "slow")
		r.GracePeriod = time.Hour
		r.Process = func(_ context.Context, item string) error {
			if item == "slow" {
				time.Sleep(time.Minute)
			}
			return RequeueAfter(time.Second)
		}
		checkErrorIs(t, "RunUntilIdle()", r.RunUntilIdle(stopAfter(t, 10*time.Second)), nil)
	})
}

func TestShutDownWithDrainKeepsRunnerWaitingForSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var backend fakeBackend[string]
		r := newTestRunner("a")
		r.Process = backend.call
		r.Informers = []Runnable{informerListingAfter(10 * time.Second)}
		time.AfterFunc(time.Second, r.Queue.ShutDownWithDrain)

		runUntilShutDown(t, r)
		checkEqual(t, "call times", backend.starts, atSeconds(10))
	})
}

func TestInformerFailureEndsRun(t *testing.T) {
	fail := func(context.Context) error { return errTest }
	exit := func(context.Context) error {
		runtime.Goexit()
		return nil
	}
	withSource := func(f func(context.Context) error) Runnable {
		return selfKeyedInformer(func(ctx context.Context, _ Sink[string]) error {
			return Terminal(f(ctx))
		})
	}
	withHandler := func(f func()) Runnable {
		inf := informerListingAfter(0, "a")
		inf.AddHandler(Handler[string, string]{OnAdd: func(string, string, bool) { f() }})
		return inf
	}
	withRun := func(f func(context.Context) error) Runnable {
		return fakeRunnable{run: f, waitSynced: blockUntilDone}
	}

	tests := []struct {
		name     string
		informer func() Runnable
		want     error
	}{
		{
			name:     "Terminal from source",
			informer: func() Runnable { return withSource(fail) },
			want:     errTest,
		},
		{
			name:     "Goexit in source",
			informer: func() Runnable { return withSource(exit) },
			want:     errGoexit,
		},
		{
			name:     "panic in handler",
			informer: func() Runnable { return withHandler(func() { panic(errTest) }) },
			want:     errTest,
		},
		{
			name:     "Goexit in handler",
			informer: func() Runnable { return withHandler(runtime.Goexit) },
			want:     errGoexit,
		},
		{
			name:     "panic in Run",
			informer: func() Runnable { return withRun(func(context.Context) error { panic(errTest) }) },
			want:     errTest,
		},
		{
			name:     "early return from Run",
			informer: func() Runnable { return withRun(func(context.Context) error { return nil }) },
			want:     errInformerStopped,
		},
		{
			name:     "error from Run after sync",
			informer: func() Runnable { return fakeRunnable{run: fail} },
			want:     errTest,
		},
		{
			name:     "error from WaitSynced",
			informer: func() Runnable { return fakeRunnable{run: blockUntilDone, waitSynced: fail} },
			want:     errTest,
		},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			r := newTestRunner[string]()
			r.Process = alwaysReturn[string](nil)
			log := recordRunnerLog(r)

			// The bubble would report the healthy informer if it kept running.
			r.Informers = []Runnable{informerListingAfter(0), tt.informer()}
			if err := r.Run(t.Context()); !errors.Is(err, tt.want) {
				t.Errorf("Run() = %v, want %v", err, tt.want)
			}
			checkEqual(t, "number of log lines", len(log.lines()), 1)
			if r.Queue.Stats().Paused {
				t.Error("Paused = true, want false")
			}

			// The queue is empty, but that does not make the run a success.
			r.Informers = []Runnable{tt.informer()}
			checkIncomplete(t, r.RunUntilIdle(t.Context()), IncompleteError[string]{Cause: tt.want})
		})
	}
}

// A lateInformer starts late, so that WaitSynced is sure to come before Run.
type lateInformer struct{ *Informer[string, string] }

func (inf lateInformer) prepareRun() {
	time.Sleep(time.Second)
	inf.Informer.prepareRun()
}

func (inf lateInformer) Run(ctx context.Context) error {
	time.Sleep(time.Second)
	return inf.Informer.Run(ctx)
}

func TestRunnerCanRunAgainAfterItsInformerFailed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		listErr := Terminal(errTest)
		inf := selfKeyedInformer(ListSource(func(context.Context) ([]string, error) {
			return []string{"a"}, listErr
		}))
		var backend fakeBackend[string]
		r := newTestRunner[string]()
		r.Process = backend.call
		inf.Feed(r.Queue)
		dependent := fakeRunnable{run: func(ctx context.Context) error {
			if err := inf.WaitSynced(ctx); err != nil {
				return err
			}
			return blockUntilDone(ctx)
		}}
		r.Informers = []Runnable{dependent, lateInformer{inf}}
		checkErrorIs(t, "first Run()", r.Run(t.Context()), errTest)

		listErr = nil
		runToSuccess(t, r)
		checkEqual(t, "items", backend.args, []string{"a"})
	})
}

// Helpers.

// finishMethods holds, by name, every way to run a Runner until its work is
// finished. Each reports an error unless all of it succeeds within an hour.
var finishMethods = map[string]func(*testing.T, *Runner[string]){
	"RunUntilIdle": func(t *testing.T, r *Runner[string]) {
		checkErrorIs(t, "RunUntilIdle()", r.RunUntilIdle(stopAfter(t, time.Hour)), nil)
	},
	"RunWhile": func(t *testing.T, r *Runner[string]) {
		produce := func(context.Context) error {
			synctest.Wait()
			return nil
		}
		checkErrorIs(t, "RunWhile()", r.RunWhile(stopAfter(t, time.Hour), produce), nil)
	},
	"Drain": func(t *testing.T, r *Runner[string]) {
		var run sync.WaitGroup
		run.Go(func() { runUntilShutDown(t, r) })
		synctest.Wait()
		checkEqual(t, "Drain", r.Queue.Drain(stopAfter(t, time.Hour)), nil)
		run.Wait()
	},
}

// A fakeRunnable implements Runnable with functions. If waitSynced is nil, it
// is synced from the start.
type fakeRunnable struct {
	run        func(context.Context) error
	waitSynced func(context.Context) error
}

func (f fakeRunnable) Run(ctx context.Context) error { return f.run(ctx) }

func (f fakeRunnable) WaitSynced(ctx context.Context) error {
	if f.waitSynced == nil {
		return nil
	}
	return f.waitSynced(ctx)
}

// selfKeyedInformer returns a silent Informer whose objects are their own keys.
func selfKeyedInformer[T comparable](source Source[T]) *Informer[T, T] {
	inf := NewInformer(func(obj T) T { return obj }, source)
	inf.Logger = discardLogger
	return inf
}

// informerListingAfter returns an Informer whose source lists objs after delay.
func informerListingAfter(delay time.Duration, objs ...string) *Informer[string, string] {
	return selfKeyedInformer(func(ctx context.Context, sink Sink[string]) error {
		if sleep(ctx, delay) {
			sink.Replace(objs)
		}
		return blockUntilDone(ctx)
	})
}
