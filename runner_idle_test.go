package typedqueue

import (
	"context"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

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

func TestRunUntilIdleCanBeRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[string]{latency: 2 * time.Second}
		r := newTestRunner("a", "b")
		r.Process = backend.call

		err := r.RunUntilIdle(stopAfter(t, time.Second))
		checkIncomplete(t, err, IncompleteError[string]{Remaining: []string{"b"}, Cause: errStopped})

		runToSuccess(t, r)
		r.Queue.Add("c")
		runToSuccess(t, r)
		checkEqual(t, "items", backend.args, []string{"a", "b", "c"})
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
