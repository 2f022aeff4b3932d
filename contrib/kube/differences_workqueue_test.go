package kube_test

import (
	"runtime"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/kube"
)

var workQueues = pair[constructor[workQueue]]{
	upstream: func(t *testing.T) workQueue {
		q := newClientGoQueue("test", new(kube.StatsProvider))
		t.Cleanup(q.ShutDown)
		return q
	},
	typedqueue: func(t *testing.T) workQueue {
		q := &typedqueue.RateLimitingQueue[string]{Limiter: newLimiter(), RetryOnAdd: true}
		kube.ReportMetrics(new(kube.StatsProvider), "test", &q.Queue)
		t.Cleanup(q.ShutDown)
		return q
	},
}

func TestDuplicatesCollapseAndAddDuringAttemptRequeues(t *testing.T) {
	compare(t, workQueues, both([][]string{{"b"}, {"b", "a"}}), func(q workQueue) [][]string {
		q.Add("a")
		q.Add("b")
		q.Add("a")
		q.Get()
		q.Add("a")

		processed := startWorker(q)
		beforeDone := processed()
		q.Done("a")
		return [][]string{beforeDone, processed()}
	})
}

func TestUnmatchedDoneDoesNotDuplicateItem(t *testing.T) {
	wantLen := pair[int]{upstream: 2, typedqueue: 1}
	compare(t, workQueues, wantLen, func(q workQueue) int {
		q.Add("a")
		q.Done("a")
		return q.Len()
	})
}

func TestAddKeepsScheduledAddition(t *testing.T) {
	compare(t, workQueues, both([]string{"a", "a"}), func(q workQueue) []string {
		q.AddAfter("a", time.Second)
		q.Add("a")
		return processAll(q)
	})
}

func TestAddAfterSchedulesReadyItemAgain(t *testing.T) {
	compare(t, workQueues, both([]string{"a", "a"}), func(q workQueue) []string {
		q.Add("a")
		q.AddAfter("a", time.Second)
		return processAll(q)
	})
}

func TestOnlyEarliestAddAfterCounts(t *testing.T) {
	compare(t, workQueues, both([][]string{{"a"}, {"a"}}), func(q workQueue) [][]string {
		processed := startWorker(q)
		q.AddAfter("a", 2*time.Second)
		q.AddAfter("a", time.Second)
		q.AddAfter("a", 3*time.Second)

		time.Sleep(time.Second)
		afterOneSecond := processed()
		time.Sleep(time.Minute)
		return [][]string{afterOneSecond, processed()}
	})
}

func TestEqualDeadlinesKeepTheirOrder(t *testing.T) {
	items := []string{"a", "b", "c", "d", "e"}
	want := pair[[]string]{upstream: []string{"a", "e", "d", "c", "b"}, typedqueue: items}
	compare(t, workQueues, want, func(q workQueue) []string {
		for _, item := range items {
			q.AddAfter(item, time.Second)
		}
		return processAll(q)
	})
}

func TestShutDownDeliversOnlyDirtyItems(t *testing.T) {
	compare(t, workQueues, both([]string{"ready", "processing"}), func(q workQueue) []string {
		q.Add("processing")
		q.Get()
		q.Add("processing")
		q.Add("ready")
		q.AddAfter("scheduled", time.Second)

		q.ShutDown()
		q.Add("late")
		q.Done("processing")
		time.Sleep(time.Minute)
		return processAll(q)
	})
}

func TestShutDownWithDrainWaitsForReadyItems(t *testing.T) {
	wantReturned := pair[bool]{upstream: true, typedqueue: false}
	compare(t, workQueues, wantReturned, func(q workQueue) bool {
		q.Add("a")
		returned := startCall(q.ShutDownWithDrain)
		return returned()
	})
}

func TestConcurrentDrainsAllReturn(t *testing.T) {
	wantReturned := pair[bool]{upstream: false, typedqueue: true}
	compare(t, workQueues, wantReturned, func(q workQueue) bool {
		q.Add("a")
		q.Get()
		firstReturned := startCall(q.ShutDownWithDrain)
		secondReturned := startCall(q.ShutDownWithDrain)

		q.Done("a")
		return firstReturned() && secondReturned()
	})
}

func TestShutDownEndsDrain(t *testing.T) {
	compare(t, workQueues, both(true), func(q workQueue) bool {
		q.Add("a")
		q.Get()
		returned := startCall(q.ShutDownWithDrain)

		q.ShutDown()
		return returned() && q.ShuttingDown()
	})
}

func TestQueueStartsNoGoroutines(t *testing.T) {
	const testGoroutines = 3 // synctest.Test's caller, the bubble's root and the test
	wantGoroutines := pair[int]{upstream: 2, typedqueue: 0}
	compare(t, workQueues, wantGoroutines, func(workQueue) int {
		synctest.Wait()
		return strings.Count(allStacks(), ", synctest bubble") - testGoroutines
	})
}

func TestEmptyQueueReleasesMemory(t *testing.T) {
	const numItems, maxRetained = 100_000, 1 << 20
	liveBytes := func() uint64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.GC() // the second cycle empties sync.Pools
		runtime.ReadMemStats(&stats)
		return stats.HeapAlloc
	}

	wantReleased := pair[bool]{upstream: false, typedqueue: true}
	compare(t, workQueues, wantReleased, func(q workQueue) bool {
		defer runtime.KeepAlive(q)
		before := liveBytes()
		for i := range numItems {
			q.Add(strconv.Itoa(i))
		}
		for range numItems {
			item, _ := q.Get()
			q.Done(item)
		}
		return liveBytes() < before+maxRetained
	})
}
