package kube_test

import (
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/utils/ptr"
	"sigs.k8s.io/controller-runtime/pkg/controller/priorityqueue"

	"example.com/typedqueue/contrib/kube"
)

var priorityQueues = pair[constructor[priorityQueue]]{
	upstream: func(t *testing.T) priorityQueue {
		q := newControllerRuntimeQueue("test", newLimiter())
		t.Cleanup(func() {
			if !q.ShuttingDown() { // a second ShutDown would panic
				q.ShutDown()
			}
		})
		return q
	},
	typedqueue: func(t *testing.T) priorityQueue {
		q := kube.NewPriorityQueue("test", newLimiter(), nil)
		t.Cleanup(q.ShutDown)
		return q
	},
}

// nextPriority dequeues an item and returns its priority.
func nextPriority(q priorityQueue) int {
	_, priority, _ := q.GetWithPriority()
	return priority
}

func TestPromotedItemGoesBehindItsNewPeers(t *testing.T) {
	compare(t, priorityQueues, both([]string{"b", "a", "c"}), func(q priorityQueue) []string {
		q.AddWithOpts(withPriority(0), "a")
		q.AddWithOpts(withPriority(5), "b")
		q.AddWithOpts(withPriority(-5), "c")
		q.AddWithOpts(withPriority(5), "a")
		return processAll(q)
	})
}

func TestRateLimitedAddPromotesReadyItem(t *testing.T) {
	compare(t, priorityQueues, both(5), func(q priorityQueue) int {
		q.Add("a")
		q.AddWithOpts(priorityqueue.AddOpts{RateLimited: true, Priority: ptr.To(5)}, "a")
		return nextPriority(q)
	})
}

func TestLowPriorityDoesNotStarve(t *testing.T) {
	wantPosition := pair[int]{upstream: 101, typedqueue: 16}
	compare(t, priorityQueues, wantPosition, func(q priorityQueue) int {
		q.Add("low")
		for i := range 100 {
			q.AddWithOpts(withPriority(1), strconv.Itoa(i))
		}
		return slices.Index(processAll(q), "low") + 1
	})
}

func TestRetryInheritsPriority(t *testing.T) {
	wantPriority := pair[int]{upstream: 0, typedqueue: 5}
	compare(t, priorityQueues, wantPriority, func(q priorityQueue) int {
		q.AddWithOpts(withPriority(5), "a")
		q.Get()
		q.AddRateLimited("a")
		q.Done("a")
		return nextPriority(q)
	})
}

func TestScheduledAndImmediateAdditionsAreIndependent(t *testing.T) {
	wantAttempts := pair[int]{upstream: 1, typedqueue: 2}
	compare(t, priorityQueues, wantAttempts, func(q priorityQueue) int {
		q.Add("a")
		q.AddAfter("a", time.Second)
		return len(processAll(q))
	})
	compare(t, priorityQueues, wantAttempts, func(q priorityQueue) int {
		q.AddAfter("a", time.Second)
		q.Add("a")
		return len(processAll(q))
	})
}

func TestRateLimitedAndAfterAreIndependent(t *testing.T) {
	wantAttempts := pair[int]{upstream: 1, typedqueue: 2}
	compare(t, priorityQueues, wantAttempts, func(q priorityQueue) int {
		q.AddWithOpts(priorityqueue.AddOpts{RateLimited: true, After: 5 * time.Second}, "a")
		return len(processAll(q))
	})
}

func TestScheduledPriorityDoesNotApplyEarly(t *testing.T) {
	wantPriority := pair[int]{upstream: 5, typedqueue: 0}
	compare(t, priorityQueues, wantPriority, func(q priorityQueue) int {
		q.AddWithOpts(priorityqueue.AddOpts{After: time.Second, Priority: ptr.To(5)}, "a")
		q.Add("a")
		return nextPriority(q)
	})
}

func TestItemLeavingBackoffGoesToTheBack(t *testing.T) {
	want := pair[[]string]{upstream: []string{"a", "b"}, typedqueue: []string{"b", "a"}}
	compare(t, priorityQueues, want, func(q priorityQueue) []string {
		q.AddRateLimited("a")
		q.Add("b")
		q.Add("a")
		return processAll(q)
	})
}

func TestPriorityQueueDeliversNothingAfterShutDown(t *testing.T) {
	compare(t, priorityQueues, both(0), func(q priorityQueue) int {
		q.Add("a")
		synctest.Wait()
		q.ShutDown()
		return len(processAll(q))
	})
}

func TestPriorityQueueShutDownIsIdempotent(t *testing.T) {
	wantPanic := pair[bool]{upstream: true, typedqueue: false}
	compare(t, priorityQueues, wantPanic, func(q priorityQueue) bool {
		q.ShutDown()
		return panicValue(q.ShutDown) != nil
	})
}

func TestPriorityQueueDrainWaitsForAttempts(t *testing.T) {
	wantReturned := pair[bool]{upstream: true, typedqueue: false}
	compare(t, priorityQueues, wantReturned, func(q priorityQueue) bool {
		q.Add("a")
		q.Get()
		returned := startCall(q.ShutDownWithDrain)
		return returned()
	})
}
