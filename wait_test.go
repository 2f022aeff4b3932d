package typedqueue

import (
	"context"
	"errors"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"weak"
)

// Waiters.

func TestGettersAreServedInOrderOfArrival(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q Queue[string]
		defer q.ShutDown()
		var got [5]string
		for i := range got {
			go func() { got[i], _ = q.Get() }()
			synctest.Wait()
		}

		for _, item := range []string{"a", "b"} {
			q.Add(item)
			synctest.Wait()
		}
		checkEqual(t, "items by getter", got, [5]string{"a", "b"})

		q.AddAll("c", "d", "e")
		synctest.Wait()
		checkProcessingItems(t, &q, "a", "b", "c", "d", "e")
	})
}

func TestCanceledGetterPassesItemToNextGetter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q Queue[string]
		early, cancel := context.WithCancel(t.Context())
		late := &probeContext{Context: t.Context()}
		var got [4]string
		for i, ctx := range []context.Context{early, late, t.Context(), t.Context()} {
			go func() { got[i], _ = q.GetContext(ctx) }()
			synctest.Wait()
		}

		cancel()
		synctest.Wait()
		late.expired.Store(true)
		q.Add("a")
		synctest.Wait()

		checkEqual(t, "items by getter", got, [4]string{"", "", "a", ""})
	})
}

func TestWaitersAreNotWokenNeedlessly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q RateLimitingQueue[string]
		addAndGet(t, &q, "processing")

		probe := &probeContext{Context: t.Context()}
		other, cancelOther := context.WithCancel(t.Context())
		for _, ctx := range []context.Context{probe, other, probe} {
			go q.GetContext(ctx)
			go q.WaitIdle(ctx)
			synctest.Wait()
		}
		probe.errCalls.Store(0)
		checkNoWakeups := func(after string) {
			t.Helper()
			synctest.Wait()
			checkEqual(t, "wakeups after "+after, probe.errCalls.Swap(0), 0)
		}

		cancelOther()
		checkNoWakeups("canceling another waiter")

		q.Add("processing")
		checkNoWakeups("adding a processing item")

		q.Debounce("a", time.Hour, 0)
		q.Cancel("a")
		checkNoWakeups("canceling a debounced item")

		q.AddRateLimited("a")
		q.Cancel("a")
		checkNoWakeups("canceling a retry")
	})
}

// The timer.

func TestQueueCreatesOneTimerOnDemand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q DelayingQueue[int]
		q.AddAfter(0, 0)
		if q.timer.timer != nil {
			t.Error("queue has a timer before it has a deadline")
		}

		q.AddAfter(0, time.Hour)
		first := q.timer.timer
		for i := range 100 {
			q.AddAfter(i, time.Minute-time.Duration(i))
		}
		if q.timer.timer != first {
			t.Error("queue created a second timer")
		}

		q.ShutDown()
		if first.Stop() {
			t.Error("timer is still running after ShutDown")
		}
	})
}

func TestTimerStopsWhenNoDeadlineRemains(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q DelayingQueue[string]
		q.AddAfter("a", time.Second)
		q.AddAfter("b", time.Hour)
		q.Cancel("a")
		q.Cancel("b")

		advanceTime(time.Second) // the timer may fire once more
		if q.timer.timer.Stop() {
			t.Error("timer is still running")
		}
	})
}

func TestTimerReleasesLockBetweenBatches(t *testing.T) {
	const numItems = 2*maxExpirations + 1
	synctest.Test(t, func(t *testing.T) {
		var q DelayingQueue[int]
		for i := range numItems {
			q.AddAfter(i, time.Second)
		}

		// Do the timer's work in this goroutine, to observe each batch.
		fired := make(chan struct{}, 1)
		q.timer.reset(never)
		q.timer = newDeadlineTimer(func() { fired <- struct{}{} })
		q.timer.reset(q.nextDeadlineLocked())

		for _, want := range []int{maxExpirations, 2 * maxExpirations, numItems} {
			<-fired
			q.expireDeadlines()
			checkEqual(t, "Len", q.Len(), want)
		}
		checkEqual(t, "time of last batch", elapsed(), time.Second)
	})
}

func TestScheduledItemBecomesReadyAtomically(t *testing.T) {
	const numItems = 100
	synctest.Test(t, func(t *testing.T) {
		var q DelayingQueue[int]
		for i := range numItems {
			q.AddAfter(i, time.Duration(i+1)*time.Second)
		}

		for range numItems {
			time.Sleep(time.Second) // wakes together with the queue's timer
			for range 20 {
				if s := q.Stats(); s.Ready+s.Scheduled != numItems {
					t.Fatalf("Ready + Scheduled = %d + %d, want %d", s.Ready, s.Scheduled, numItems)
				}
			}
		}
	})
}

// Garbage collection. A bubble also reports any goroutine that is left behind.

// Nothing in the package has to be emptied or shut down to be garbage collected.
func TestAbandonedValuesAreGarbageCollected(t *testing.T) {
	keyFunc := func(obj string) string { return obj }

	runInBubble(t, "Queue with an attempt in flight", func(t *testing.T) {
		q := new(Queue[string])
		q.AddAll("a", "b")
		q.Get()
		checkGarbageCollected(t, weak.Make(q))
	})

	runInBubble(t, "RateLimitingQueue after a run", func(t *testing.T) {
		q := new(RateLimitingQueue[string])
		q.Add("a")
		r := Runner[string]{
			Queue:   q,
			Process: func(context.Context, string) error { return RequeueAfter(time.Hour) },
		}
		if err := r.RunUntilIdle(t.Context()); err != nil {
			t.Fatalf("RunUntilIdle() = %v, want nil", err)
		}
		checkGarbageCollected(t, weak.Make(q))
	})

	runInBubble(t, "FIFO with a key in backoff", func(t *testing.T) {
		q := NewFIFO(keyFunc)
		q.Add("a")
		err := q.Pop(t.Context(), func(string, string, bool) error { return errTest })
		if !errors.Is(err, errTest) {
			t.Fatalf("Pop() = %v, want %v", err, errTest)
		}
		checkGarbageCollected(t, weak.Make(q))
	})

	runInBubble(t, "DeltaFIFO", func(t *testing.T) {
		q := NewDeltaFIFO(keyFunc)
		q.Add("a")
		checkGarbageCollected(t, weak.Make(q))
	})

	runInBubble(t, "Store with an Index", func(t *testing.T) {
		s := NewStore(keyFunc)
		NewIndex(s, func(obj string) []int { return []int{len(obj)} })
		s.Add("a")
		checkGarbageCollected(t, weak.Make(s))
	})

	runInBubble(t, "Informer after a run", func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		informer := NewInformer(keyFunc, func(_ context.Context, sink Sink[string]) error {
			sink.Replace([]string{"a"})
			cancel()
			return nil
		})
		if err := informer.Run(ctx); !errors.Is(err, context.Canceled) {
			t.Fatalf("Run() = %v, want %v", err, context.Canceled)
		}
		checkGarbageCollected(t, weak.Make(informer))
	})
}

func TestTimerDoesNotRetainAbandonedQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := new(DelayingQueue[string])
		q.AddAfter("a", time.Hour)
		q.AddAfter("b", time.Minute)
		ref := weak.Make(q)

		runtime.GC()
		if ref.Value() != nil {
			t.Error("abandoned queue was not garbage collected")
		}
		advanceTime(2 * time.Hour) // the timer fires without a queue
	})
}

func TestBlockedGetKeepsTimerAlive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		time.AfterFunc(time.Minute, runtime.GC)
		q := new(DelayingQueue[string])
		q.AddAfter("a", time.Hour)

		item, _ := q.Get() // the last use of q
		checkEqual(t, "item", item, "a")
	})
}

func TestPackageLevelQueueKeepsTimerAlive(t *testing.T) {
	defer func() { packageLevelQueue = DelayingQueue[string]{} }()

	synctest.Test(t, func(t *testing.T) {
		packageLevelQueue.AddAfter("a", time.Hour)
		runtime.GC()
		checkTimeline(t, &packageLevelQueue, dequeued{Item: "a", At: time.Hour})
	})
}

// Helpers.

// checkGarbageCollected reports an error if the target of ref stays reachable.
func checkGarbageCollected[T any](t *testing.T, ref weak.Pointer[T]) {
	t.Helper()
	const maxCycles = 10
	for range maxCycles {
		synctest.Wait()
		runtime.GC()
		if ref.Value() == nil {
			return
		}
	}
	t.Errorf("value is still reachable after %d garbage collections", maxCycles)
}

// packageLevelQueue is not on the heap, which matters to weak pointers.
var packageLevelQueue DelayingQueue[string]

// A probeContext reveals wakeups, since a woken waiter calls Err. It can also
// expire without closing its Done channel, which simulates a cancellation that
// the waiter first notices when it has been woken for an item.
type probeContext struct {
	context.Context
	errCalls atomic.Int64
	expired  atomic.Bool
}

func (c *probeContext) Err() error {
	c.errCalls.Add(1)
	if c.expired.Load() {
		return context.DeadlineExceeded
	}
	return c.Context.Err()
}
