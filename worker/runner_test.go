package worker

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/time/rate"

	"example.com/typedqueue/internal/check"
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
		check.Bubble(t, tt.name, func(t *testing.T) {
			backend := fakeBackend[string]{latency: time.Second}
			r := newTestRunner("a", "b", "c")
			r.Process = backend.call
			r.Workers = tt.workers
			r.BatchSize = 10 // has no effect on Process

			runToSuccess(t, r)
			check.Equal(t, "call times", backend.starts, tt.wantStarts)
			check.Equal(t, "Workers after the run", r.Workers, tt.workers)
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
		check.Equal(t, "call times", backend.starts, atSeconds(0, 0, 20, 21))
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
			name:         "zero rate",
			misconfigure: func(r *runner) { r.RateLimit.SetLimit(0) },
			want:         "never grants a token",
		},
		{
			name:         "zero burst",
			misconfigure: func(r *runner) { r.RateLimit.SetBurst(0) },
			want:         "never grants a token",
		},
		{
			name:         "MaxPerGroup without GroupBy",
			misconfigure: func(r *runner) { r.Queue.MaxPerGroup = 1 },
			want:         "requires GroupBy",
		},
	}
	for _, tt := range tests {
		check.Bubble(t, tt.name, func(t *testing.T) {
			r := newTestRunner("a")
			r.ProcessBatch = alwaysReturn[[]string](nil)
			r.BatchSize = 1
			r.RateLimit = rate.NewLimiter(1, 1)
			q := r.Queue
			tt.misconfigure(r)

			check.Panics(t, tt.want, func() { r.Run(t.Context()) })
			check.Panics(t, tt.want, func() { r.RunUntilIdle(t.Context()) })
			check.Panics(t, tt.want, func() { r.RunWhile(t.Context(), blockUntilDone) })
			check.Equal(t, "Stats", q.Stats(), Stats{Ready: 1, Adds: 1})
		})
	}
}

func TestRunnerPanicsOnNilArgument(t *testing.T) {
	r := newTestRunner("a")
	r.Process = alwaysReturn[string](nil)

	var ctx context.Context
	check.Panics(t, "nil context", func() { r.Run(ctx) })
	check.Panics(t, "nil context", func() { r.RunUntilIdle(ctx) })
	check.Panics(t, "nil context", func() { r.RunWhile(ctx, blockUntilDone) })
	check.Panics(t, "nil produce", func() { r.RunWhile(t.Context(), nil) })
	check.Equal(t, "Stats", r.Queue.Stats(), Stats{Ready: 1, Adds: 1})
}

// Finishing.

func TestFinishingWaitsForRetriesAndFollowUps(t *testing.T) {
	for name, finish := range finishMethods {
		check.Bubble(t, name, func(t *testing.T) {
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
			check.Equal(t, "end of the run", check.Elapsed(), 31*time.Second)
			check.Equal(t, "call times", backend.starts, atSeconds(0, 1, 31, 31))
		})
	}
}

func TestFinishingProcessesAddAfterThatFallsDue(t *testing.T) {
	for name, finish := range finishMethods {
		check.Bubble(t, name, func(t *testing.T) {
			backend := fakeBackend[string]{latency: time.Minute}
			r := newTestRunner("a")
			r.Process = backend.call
			r.Queue.AddAfter("in time", time.Minute)
			r.Queue.AddAfter("too late", 3*time.Minute)

			finish(t, r)
			check.Equal(t, "items", backend.args, []string{"a", "in time"})
		})
	}
}

func TestRunUntilIdleWaitsForBackoffAndPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var backend fakeBackend[string]
		r := newTestRunner[string]()
		r.Process = backend.call

		r.Queue.AddRateLimited("a")
		runToSuccess(t, r)
		check.Equal(t, "call times", backend.starts, atSeconds(1))

		time.AfterFunc(5*time.Second, r.Queue.Pause())
		runToSuccess(t, r)
		check.Equal(t, "end of the second run", check.Elapsed(), 6*time.Second)
	})
}

func TestRunUntilIdleLeavesScheduledItemsInQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[string]{results: []error{RequeueAfter(time.Hour)}}
		r := newTestRunner("periodic")
		r.Process = backend.call
		r.Queue.AddAfter("scheduled", time.Hour)

		runToSuccess(t, r)
		check.Equal(t, "end of the run", check.Elapsed(), 0)
		check.Equal(t, "Scheduled", r.Queue.Stats().Scheduled, 2)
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
		check.Bubble(t, tt.name, func(t *testing.T) {
			backend := fakeBackend[string]{results: []error{Terminal(errTest)}}
			r := newTestRunner("a")
			r.Process = backend.call
			r.OnFailure = func(Failure[string]) {
				time.Sleep(time.Minute)
				r.Queue.Add("fallback")
			}

			tt.runAndWait(t.Context(), r)
			check.Equal(t, "items", backend.args, []string{"a", "fallback"})
		})
	}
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
		check.Equal(t, "end of the run", check.Elapsed(), time.Hour)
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

// The queue may be empty only because whoever gated it has yet to fill it.
func TestEmptyQueueIsUnfinishedOnlyBehindGate(t *testing.T) {
	check.Bubble(t, "gated", func(t *testing.T) {
		r := newTestRunner[string]()
		r.Process = alwaysReturn[string](nil)
		r.Queue.Gate()

		err := r.RunUntilIdle(stopAfter(t, time.Second))
		checkIncomplete(t, err, IncompleteError[string]{Cause: errStopped})
	})
	check.Bubble(t, "paused by the last call", func(t *testing.T) {
		r := newTestRunner("a")
		r.Process = func(context.Context, string) error {
			r.Queue.Pause()
			return nil
		}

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
		check.ErrorIs(t, "RunWhile()", err, nil)
		check.Equal(t, "call times", backend.starts, atSeconds(60, 61))
		check.Equal(t, "end of the run", check.Elapsed(), 62*time.Second)
		check.ErrorIs(t, "TryAdd() after the run", r.Queue.TryAdd("c"), nil)
	})
}

func TestRunWhileFinishesAcceptedWorkHoweverProduceEnds(t *testing.T) {
	tests := []struct {
		name      string
		end       func() error
		wantCause error
	}{
		{name: "nil", end: func() error { return nil }},
		{name: "error", end: func() error { return errDiskFull }, wantCause: errDiskFull},
		{
			name:      "own cancellation",
			end:       func() error { return context.Canceled },
			wantCause: context.Canceled,
		},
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
		check.Bubble(t, tt.name, func(t *testing.T) {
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
			check.Equal(t, "Succeeded", r.Queue.Stats().Succeeded, 1)
		})
	}
}

// The run is stopped after a second, and produce takes a minute to return.
func TestRunWhileCancelsAndWaitsForProduceIfRunEndsEarly(t *testing.T) {
	var (
		cancel   = func(_ *Runner[string], cancel func()) { cancel() }
		shutDown = func(r *Runner[string], _ func()) { r.Queue.ShutDown() }
		abort    = func(r *Runner[string], _ func()) { r.Queue.Add("calls Goexit") }
	)
	tests := []struct {
		name     string
		stop     func(r *Runner[string], cancel func())
		produced error
		want     IncompleteError[string]
	}{
		{
			name:     "canceled",
			stop:     cancel,
			produced: context.Canceled,
			want:     IncompleteError[string]{Cause: errStopped},
		},
		{name: "ShutDown", stop: shutDown, want: IncompleteError[string]{Cause: ErrShutDown}},
		{
			name: "aborted",
			stop: abort,
			want: IncompleteError[string]{Remaining: []string{"calls Goexit"}, Cause: errGoexit},
		},
	}
	for _, tt := range tests {
		check.Bubble(t, tt.name, func(t *testing.T) {
			r := newTestRunner[string]()
			r.GracePeriod = time.Hour // an aborted run must not wait for its items
			r.Process = func(context.Context, string) error {
				runtime.Goexit()
				return nil
			}
			ctx, cancel := context.WithCancelCause(t.Context())
			defer cancel(nil)
			time.AfterFunc(time.Second, func() { tt.stop(r, func() { cancel(errStopped) }) })

			err := r.RunWhile(ctx, func(ctx context.Context) error {
				<-ctx.Done()
				time.Sleep(time.Minute)
				return tt.produced
			})
			checkIncomplete(t, err, tt.want)
			check.Equal(t, "end of the run", check.Elapsed(), 61*time.Second)
		})
	}
}

func TestShutDownCancelsProduceWhileWorkRemains(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[string]{latency: time.Minute}
		r := newTestRunner("a", "b")
		r.Process = backend.call
		time.AfterFunc(time.Second, r.Queue.ShutDown)

		err := r.RunWhile(t.Context(), func(ctx context.Context) error {
			<-ctx.Done()
			check.Equal(t, "time of cancellation", check.Elapsed(), time.Second)
			return ctx.Err()
		})
		checkIncomplete(t, err, IncompleteError[string]{Cause: ErrShutDown})
		check.Equal(t, "items", backend.args, []string{"a", "b"})
	})
}

func TestRunWhileReportsBothProduceErrorAndHardStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner("a")
		r.Process = alwaysReturn[string](errTest)

		err := r.RunWhile(stopAfter(t, time.Minute), func(context.Context) error { return errDiskFull })
		checkIncomplete(t, err, IncompleteError[string]{Remaining: []string{"a"}, Cause: errStopped})
		check.ErrorIs(t, "RunWhile()", err, errDiskFull)
	})
}

// The queue is paused from 1s to 60s, and the first call lasts until 10s.
func TestRunWhileWaitsForPauseThatBeginsDuringTheWork(t *testing.T) {
	for _, produceFor := range atSeconds(0, 2) {
		run := func(t *testing.T, produced error) error {
			backend := fakeBackend[string]{latency: 10 * time.Second}
			r := newTestRunner("a", "b")
			r.Process = backend.call
			time.AfterFunc(time.Second, func() { time.AfterFunc(59*time.Second, r.Queue.Pause()) })

			return r.RunWhile(t.Context(), func(context.Context) error {
				time.Sleep(produceFor)
				return produced
			})
		}
		check.Bubble(t, fmt.Sprint("nil after ", produceFor), func(t *testing.T) {
			check.ErrorIs(t, "RunWhile()", run(t, nil), nil)
			check.Equal(t, "end of the run", check.Elapsed(), 70*time.Second)
		})
		check.Bubble(t, fmt.Sprint("error after ", produceFor), func(t *testing.T) {
			checkIncomplete(t, run(t, errDiskFull), IncompleteError[string]{Cause: errDiskFull})
			check.Equal(t, "end of the run", check.Elapsed(), 70*time.Second)
		})
	}
}

// The queue is paused until 60s, and produce returns at 1s.
func TestRunWhileWaitsForPauseThatPrecedesTheWork(t *testing.T) {
	run := func(t *testing.T, produced error) error {
		r := newTestRunner("a")
		r.Process = alwaysReturn[string](nil)
		time.AfterFunc(time.Minute, r.Queue.Pause())
		return r.RunWhile(t.Context(), func(context.Context) error {
			time.Sleep(time.Second)
			return produced
		})
	}
	check.Bubble(t, "nil", func(t *testing.T) {
		check.ErrorIs(t, "RunWhile()", run(t, nil), nil)
		check.Equal(t, "end of the run", check.Elapsed(), time.Minute)
	})
	check.Bubble(t, "error", func(t *testing.T) {
		checkIncomplete(t, run(t, errDiskFull), IncompleteError[string]{Cause: errDiskFull})
		check.Equal(t, "end of the run", check.Elapsed(), time.Minute)
	})
}

// The only item is in backoff for an hour, and produce fails at 1s.
func TestRunWhileDoesNotWaitForGateAfterFailedProduce(t *testing.T) {
	for name, gateAt := range map[string]time.Duration{"earlier gate": time.Millisecond, "later gate": time.Minute} {
		check.Bubble(t, name, func(t *testing.T) {
			r := newTestRunner("a")
			r.Process = alwaysReturn[string](RetryAfter(time.Hour, nil))
			time.AfterFunc(gateAt, func() { r.Queue.Gate() })
			go r.Queue.WaitIdle(t.Context()) // the run is not the only waiter

			err := r.RunWhile(stopAfter(t, 2*time.Hour), func(context.Context) error {
				time.Sleep(time.Second)
				return errDiskFull
			})
			checkIncomplete(t, err, IncompleteError[string]{Remaining: []string{"a"}, Cause: errDiskFull})
			check.Equal(t, "end of the run", check.Elapsed(), max(time.Second, gateAt))
		})
	}
}

// Each call takes ten seconds, and produce fails at 15s.
func TestRunWhileWaitsForPauseAfterFailedProduce(t *testing.T) {
	tests := []struct {
		name    string
		items   []string
		pauses  []time.Duration // each lasts for 30s
		wantEnd time.Duration
	}{
		{name: "no pause", items: []string{"a", "b", "c"}, wantEnd: 30 * time.Second},
		{name: "no item remains", items: []string{"a"}, pauses: atSeconds(12), wantEnd: 42 * time.Second},
		{name: "last item in flight", items: []string{"a", "b"}, pauses: atSeconds(12), wantEnd: 42 * time.Second},
		{name: "item ready", items: []string{"a", "b", "c"}, pauses: atSeconds(12), wantEnd: 52 * time.Second},
		{name: "later pauses", items: []string{"a", "b", "c"}, pauses: atSeconds(18, 50), wantEnd: 80 * time.Second},
	}
	for _, tt := range tests {
		check.Bubble(t, tt.name, func(t *testing.T) {
			backend := fakeBackend[string]{latency: 10 * time.Second}
			r := newTestRunner(tt.items...)
			r.Process = backend.call
			for _, at := range tt.pauses {
				time.AfterFunc(at, func() { time.AfterFunc(30*time.Second, r.Queue.Pause()) })
			}

			err := r.RunWhile(t.Context(), func(context.Context) error {
				time.Sleep(15 * time.Second)
				return errDiskFull
			})
			checkIncomplete(t, err, IncompleteError[string]{Cause: errDiskFull})
			check.Equal(t, "end of the run", check.Elapsed(), tt.wantEnd)
		})
	}
}

// Each call takes ten seconds, produce fails at 15s, and the log is read at 16s.
func TestRunWhileLogsFailedProduceAtOnceIfWorkGoesOn(t *testing.T) {
	const line = `level=WARN msg="typedqueue: producer failed; finishing the accepted work" err="disk full"`
	tests := []struct {
		name    string
		items   []string
		timeout time.Duration
		pause   bool
		gate    bool
		want    []string
	}{
		{name: "pause remains", pause: true, timeout: time.Hour, want: []string{line}},
		{name: "item remains", items: []string{"a", "b"}, timeout: time.Hour, want: []string{line}},
		{name: "gate remains", gate: true, timeout: time.Hour},
		{name: "no item remains", items: []string{"a"}, timeout: time.Hour},
		{name: "run is canceled", items: []string{"a", "b"}, timeout: 14 * time.Second},
	}
	for _, tt := range tests {
		check.Bubble(t, tt.name, func(t *testing.T) {
			backend := fakeBackend[string]{latency: 10 * time.Second}
			r := newTestRunner(tt.items...)
			r.Process = backend.call
			log := recordRunnerLog(r)
			if tt.pause {
				r.Queue.Pause()
			}
			if tt.gate {
				r.Queue.Gate()
			}

			var run sync.WaitGroup
			defer run.Wait()
			run.Go(func() {
				r.RunWhile(stopAfter(t, tt.timeout), func(context.Context) error {
					time.Sleep(15 * time.Second)
					return errDiskFull
				})
			})
			check.Advance(16 * time.Second)
			check.Equal(t, "log", log.Lines(), tt.want)
		})
	}
}

func TestRunWhileReportsCauseOfWrappedContextError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner[string]()
		r.Process = alwaysReturn[string](nil)
		time.AfterFunc(time.Second, r.Queue.ShutDown)

		var produced error
		err := r.RunWhile(t.Context(), func(ctx context.Context) error {
			<-ctx.Done()
			produced = wrapError(ctx.Err())
			return produced
		})
		check.ErrorIs(t, "RunWhile()", err, produced)
		check.ErrorIs(t, "RunWhile()", err, ErrShutDown)
	})
}

// OnFailure.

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
		name   string
		result error
		added  bool // during the attempt
		want   time.Duration
	}{
		{name: "backoff", result: errTest, want: time.Second},
		{name: "backoff ended by Add", result: errTest, added: true, want: 0},
		{
			name:   "joined RetryAfter",
			result: errors.Join(errTest, RetryAfter(time.Minute, nil)),
			want:   time.Minute,
		},
	}
	for _, tt := range tests {
		check.Bubble(t, tt.name, func(t *testing.T) {
			backend := fakeBackend[string]{latency: 2 * time.Second, results: []error{tt.result}}
			r := newTestRunner("a")
			r.Process = backend.call
			r.RetryOnAdd = true
			failures := recordFailures(r)
			if tt.added {
				r.Queue.AddAfter("a", time.Second)
			}

			runToSuccess(t, r)
			check.Equal(t, "call times", backend.starts, []time.Duration{0, backend.latency + tt.want})
			checkFailures(t, failures(), []Failure[string]{
				{Item: "a", Err: errTest, Attempt: 1, RetryIn: tt.want},
			})
		})
	}
}

func TestOnFailureRunsWhileItemIsProcessing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[string]{results: []error{errTest}}
		r := newTestRunner("a")
		r.Process = backend.call
		r.Workers = 2
		var stats Stats
		r.OnFailure = func(Failure[string]) {
			stats = r.Queue.Stats()
			time.Sleep(time.Minute) // outlasts the backoff
		}

		runToSuccess(t, r)
		want := Stats{Processing: 1, Failing: 1, Adds: 2, Retries: 1}
		check.Equal(t, "Stats in OnFailure", stats, want)
		check.Equal(t, "call times", backend.starts, atSeconds(0, 60))
	})
}

// IncompleteError.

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
		check.Equal(t, "end of the run", check.Elapsed(), time.Second)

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
			case check.Elapsed() == 0:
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

func TestRunWhileKeepsOnlyTheLatestFailures(t *testing.T) {
	r := newTestRunner(numberedItems(10_003)...)
	r.Process = alwaysReturn[int](Terminal(errTest))

	err := r.RunWhile(t.Context(), func(context.Context) error { return nil })
	var got *IncompleteError[int]
	if !errors.As(err, &got) {
		t.Fatalf("RunWhile() = %v, want an IncompleteError", err)
	}
	check.Equal(t, "len(Failed)", len(got.Failed), 10_000)
	check.Equal(t, "Omitted", got.Omitted, 3)
	check.Equal(t, "oldest failed item", got.Failed[0].Item, 3)
}

// Every item is discarded, and then all but the omitted one succeed.
func TestRunWhileFailsIfOnlyOmittedFailuresRemain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		items := numberedItems(10_001)
		r := newTestRunner(items...)
		r.Process = func(context.Context, int) error {
			if check.Elapsed() == 0 {
				return Terminal(errTest)
			}
			return nil
		}

		err := r.RunWhile(t.Context(), func(context.Context) error {
			time.Sleep(time.Minute)
			r.Queue.AddAll(items[1:]...)
			return nil
		})
		check.Equal[error](t, "RunWhile()", err, &IncompleteError[int]{Omitted: 1})
	})
}

func TestIncompleteErrorDescribesAndWrapsItsCauses(t *testing.T) {
	stopped := &IncompleteError[string]{Remaining: []string{"a"}, Cause: errStopped}
	checkMessageAndCauses(t, stopped, "typedqueue: 0 failed, 1 remaining: stopped by the test", errStopped)

	failed := &IncompleteError[string]{
		Failed: []Failure[string]{{Item: "a", Err: errTest}, {Item: "b", Err: errDiskFull}},
	}
	const want = "typedqueue: 2 failed, 0 remaining (first failure: test error)"
	checkMessageAndCauses(t, failed, want, errTest, errDiskFull)
}

func TestIncompleteErrorMessageIsOneShortLine(t *testing.T) {
	const (
		numItems  = 10_000
		maxLength = 300
	)
	failure := Failure[string]{
		Item: strings.Repeat("x", 1000),
		Err:  &PanicError{Value: strings.Repeat("boom", 1000), Stack: []byte("stack")},
	}
	err := &IncompleteError[string]{
		Failed:    slices.Repeat([]Failure[string]{failure}, numItems),
		Remaining: slices.Repeat([]string{"a"}, numItems),
		Cause:     context.Canceled,
	}

	if got := err.Error(); len(got) > maxLength || strings.Contains(got, "\n") {
		t.Errorf("Error() = %q, want one line of at most %d bytes", got, maxLength)
	}
}

func TestSuccessOfCanceledAttemptDoesNotUndoDiscard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner("a")
		r.Process = func(_ context.Context, item string) error {
			if check.Elapsed() == 0 {
				r.Queue.Add(item)
				return Terminal(errTest)
			}
			r.Queue.Cancel(item)
			return nil
		}

		checkIncomplete(t, r.RunUntilIdle(t.Context()), IncompleteError[string]{
			Failed: []Failure[string]{{Item: "a", Err: errTest, Attempt: 1, RetryIn: time.Second, Discarded: true}},
		})
	})
}

// Helpers.

// finishMethods holds, by name, every way to run a Runner until its work is
// finished. Each reports an error unless all of it succeeds within an hour.
var finishMethods = map[string]func(*testing.T, *Runner[string]){
	"RunUntilIdle": func(t *testing.T, r *Runner[string]) {
		check.ErrorIs(t, "RunUntilIdle()", r.RunUntilIdle(stopAfter(t, time.Hour)), nil)
	},
	"RunWhile": func(t *testing.T, r *Runner[string]) {
		produce := func(context.Context) error {
			synctest.Wait()
			return nil
		}
		check.ErrorIs(t, "RunWhile()", r.RunWhile(stopAfter(t, time.Hour), produce), nil)
	},
	"Drain": func(t *testing.T, r *Runner[string]) {
		var run sync.WaitGroup
		run.Go(func() { runUntilShutDown(t, r) })
		synctest.Wait()
		check.Equal(t, "Drain", r.Queue.Drain(stopAfter(t, time.Hour)), nil)
		run.Wait()
	},
}
