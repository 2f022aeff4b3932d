package ctrlqueue_test

import (
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/utils/ptr"
	"sigs.k8s.io/controller-runtime/pkg/controller/priorityqueue"

	"example.com/typedqueue/contrib/kube/ctrlqueue"
	"example.com/typedqueue/internal/check"
)

// Each test in this file is a scenario of ../DIFFERENCES.md about the priority
// queue. It checks the outcome with both libraries.

// A pair holds one value for controller-runtime and one for typedqueue.
type pair[T any] struct {
	upstream   T
	typedqueue T
}

// compare runs scenario on each library's queue, in separate bubbles, and checks
// the results.
func compare[R any](t *testing.T, want pair[R], scenario func(priorityQueue) R) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		q := newControllerRuntimeQueue("test", newLimiter())
		check.Equal(t, "upstream result", scenario(q), want.upstream)
		if !q.ShuttingDown() { // a second ShutDown would panic
			q.ShutDown()
		}
		time.Sleep(time.Hour) // let sleeping goroutines exit
	})
	synctest.Test(t, func(t *testing.T) {
		q := ctrlqueue.NewPriorityQueue("test", newLimiter(), nil)
		defer q.ShutDown()
		check.Equal(t, "typedqueue result", scenario(q), want.typedqueue)
	})
}

// nextPriority dequeues an item and returns its priority.
func nextPriority(q priorityQueue) int {
	_, priority, _ := q.GetWithPriority()
	return priority
}

func TestLowPriorityDoesNotStarve(t *testing.T) {
	wantPosition := pair[int]{upstream: 101, typedqueue: 16}
	compare(t, wantPosition, func(q priorityQueue) int {
		q.Add("low")
		for i := range 100 {
			q.AddWithOpts(withPriority(1), strconv.Itoa(i))
		}
		return slices.Index(processAll(q), "low") + 1
	})
}

func TestRetryInheritsPriority(t *testing.T) {
	wantPriority := pair[int]{upstream: 0, typedqueue: 5}
	compare(t, wantPriority, func(q priorityQueue) int {
		q.AddWithOpts(withPriority(5), "a")
		q.Get()
		q.AddRateLimited("a")
		q.Done("a")
		return nextPriority(q)
	})
}

func TestScheduledAndImmediateAdditionsAreIndependent(t *testing.T) {
	wantAttempts := pair[int]{upstream: 1, typedqueue: 2}
	compare(t, wantAttempts, func(q priorityQueue) int {
		q.Add("a")
		q.AddAfter("a", time.Second)
		return len(processAll(q))
	})
	compare(t, wantAttempts, func(q priorityQueue) int {
		q.AddAfter("a", time.Second)
		q.Add("a")
		return len(processAll(q))
	})
}

func TestRateLimitedAndAfterAreIndependent(t *testing.T) {
	wantAttempts := pair[int]{upstream: 1, typedqueue: 2}
	compare(t, wantAttempts, func(q priorityQueue) int {
		q.AddWithOpts(priorityqueue.AddOpts{RateLimited: true, After: 5 * time.Second}, "a")
		return len(processAll(q))
	})
}

func TestScheduledPriorityDoesNotApplyEarly(t *testing.T) {
	wantPriority := pair[int]{upstream: 5, typedqueue: 0}
	compare(t, wantPriority, func(q priorityQueue) int {
		q.AddWithOpts(priorityqueue.AddOpts{After: time.Second, Priority: ptr.To(5)}, "a")
		q.Add("a")
		return nextPriority(q)
	})
}

func TestItemLeavingBackoffGoesToTheBack(t *testing.T) {
	want := pair[[]string]{upstream: []string{"a", "b"}, typedqueue: []string{"b", "a"}}
	compare(t, want, func(q priorityQueue) []string {
		q.AddRateLimited("a")
		q.Add("b")
		q.Add("a")
		return processAll(q)
	})
}

func TestPriorityQueueShutDownIsIdempotent(t *testing.T) {
	wantPanic := pair[bool]{upstream: true, typedqueue: false}
	compare(t, wantPanic, func(q priorityQueue) bool {
		q.ShutDown()
		return check.PanicValue(q.ShutDown) != nil
	})
}

func TestPriorityQueueDrainWaitsForAttempts(t *testing.T) {
	wantReturned := pair[bool]{upstream: true, typedqueue: false}
	compare(t, wantReturned, func(q priorityQueue) bool {
		q.Add("a")
		q.Get()
		returned := startCall(q.ShutDownWithDrain)
		return returned()
	})
}
