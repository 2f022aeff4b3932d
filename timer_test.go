package typedqueue

import (
	"runtime"
	"testing"
	"testing/synctest"
	"time"
	"weak"
)

func TestQueuesStartNoGoroutines(t *testing.T) {
	// A bubble reports a deadlock if a goroutine outlives the test function.
	synctest.Test(t, func(t *testing.T) {
		var q RateLimitingQueue[string]
		for name, add := range addMethods[string]() {
			add(&q, name)
		}
		q.AddAfter("pending", time.Hour)
		advanceTime(time.Minute)
	})
}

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
		q.timer.reset(q.deadlines.next())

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

// packageLevelQueue is not on the heap, which matters to weak pointers.
var packageLevelQueue DelayingQueue[string]

func TestPackageLevelQueueKeepsTimerAlive(t *testing.T) {
	defer func() { packageLevelQueue = DelayingQueue[string]{} }()

	synctest.Test(t, func(t *testing.T) {
		packageLevelQueue.AddAfter("a", time.Hour)
		runtime.GC()
		checkTimeline(t, &packageLevelQueue, dequeued{Item: "a", At: time.Hour})
	})
}
