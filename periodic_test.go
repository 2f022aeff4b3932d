package typedqueue

import (
	"context"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"example.com/typedqueue/internal/check"
)

func TestRequeueAfterIsDroppedIfItemIsReadySooner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[string]{
			latency: 2 * time.Second,
			results: []error{RequeueAfter(10 * time.Second), RequeueAfter(time.Minute)},
		}
		r := newTestRunner("a")
		r.Process = backend.call
		time.AfterFunc(time.Second, func() { r.Queue.Add("a") })   // during the first attempt
		time.AfterFunc(5*time.Second, func() { r.Queue.Add("a") }) // after the second

		runAndStopAfter(t, r, time.Hour)
		check.Equal(t, "call times", backend.starts, atSeconds(0, 2, 5))
	})
}

func TestRequeueAfterAndAddAfterAreIndependent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[string]{results: []error{RequeueAfter(time.Second)}}
		r := newTestRunner("a")
		r.Process = backend.call
		r.Queue.AddAfter("a", time.Minute)

		runAndStopAfter(t, r, time.Hour)
		check.Equal(t, "call times", backend.starts, atSeconds(0, 1, 60))
	})
}

// The items overload the worker, and half of them start out urgent.
func TestRequeueAfterDoesNotKeepPriority(t *testing.T) {
	const numItems, rounds = 200, 18
	for _, period := range []time.Duration{0, time.Minute} {
		check.Bubble(t, period.String(), func(t *testing.T) {
			r := newTestRunner[int]()
			for item := range numItems {
				r.Queue.AddWithPriority(item, item%2)
			}
			var attempts [2]int
			r.Process = func(_ context.Context, item int) error {
				attempts[item%2]++
				time.Sleep(time.Second)
				return RequeueAfter(period)
			}

			runAndStopAfter(t, r, numItems*rounds*time.Second-time.Millisecond)
			const half = numItems * rounds / 2
			check.Equal(t, "attempts by initial priority", attempts, [2]int{half, half})
		})
	}
}

func TestFinishingDoesNotRepeatPeriodicWork(t *testing.T) {
	for name, finish := range finishMethods {
		check.Bubble(t, name, func(t *testing.T) {
			r := newTestRunner[string]()
			for i := range 100 {
				r.Queue.Add(strconv.Itoa(i))
			}
			r.Process = func(context.Context, string) error {
				time.Sleep(time.Second)
				return RequeueAfter(time.Minute)
			}

			finish(t, r)
			check.Equal(t, "end of the run", check.Elapsed(), 100*time.Second)
		})
	}
}

// This test runs in real time, so that the interval can end while the later
// workers are still being started.
func TestRunUntilIdleDoesNotRepeatPeriodicWorkWhileStarting(t *testing.T) {
	for range 20 {
		var calls atomic.Int64
		r := newTestRunner("a")
		r.Workers = 1000
		r.Process = func(context.Context, string) error {
			calls.Add(1)
			return RequeueAfter(time.Nanosecond)
		}

		check.ErrorIs(t, "RunUntilIdle()", r.RunUntilIdle(t.Context()), nil)
		check.Equal(t, "calls", calls.Load(), 1)
		r.Queue.ShutDown()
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
		check.ErrorIs(t, "RunUntilIdle()", r.RunUntilIdle(stopAfter(t, 10*time.Second)), nil)
	})
}
