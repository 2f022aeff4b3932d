package kube_test

import (
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/utils/ptr"
	"sigs.k8s.io/controller-runtime/pkg/controller/priorityqueue"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/kube"
)

// Each test in this file is a scenario of DIFFERENCES.md about this package's
// metrics or priority queue. It checks the outcome with both libraries.

// A pair holds one value for the upstream library, which is client-go or
// controller-runtime, and one for typedqueue.
type pair[T any] struct {
	upstream   T
	typedqueue T
}

// A constructor creates the subject of a scenario.
type constructor[S any] func(*testing.T) S

// compare runs scenario on each library's subject, in separate bubbles, and
// checks the results.
func compare[S, R any](t *testing.T, subjects pair[constructor[S]], want pair[R], scenario func(S) R) {
	t.Helper()
	run := func(newSubject constructor[S]) (result R) {
		synctest.Test(t, func(t *testing.T) {
			t.Cleanup(func() { time.Sleep(time.Hour) }) // let sleeping goroutines exit
			result = scenario(newSubject(t))
		})
		return result
	}

	checkEqual(t, "upstream result", run(subjects.upstream), want.upstream)
	checkEqual(t, "typedqueue result", run(subjects.typedqueue), want.typedqueue)
}

// A meteredQueue is a queue together with the provider it reports to.
type meteredQueue struct {
	workQueue
	kube.StatsProvider

	update func() // brings the metrics up to date
}

func (q *meteredQueue) stats() typedqueue.Stats {
	q.update()
	return q.Queue("test").Stats()
}

var meteredQueues = pair[constructor[*meteredQueue]]{
	upstream: func(t *testing.T) *meteredQueue {
		metered := &meteredQueue{update: synctest.Wait}
		metered.workQueue = newClientGoQueue("test", metered)
		t.Cleanup(metered.ShutDown)
		return metered
	},
	typedqueue: func(*testing.T) *meteredQueue {
		q := new(typedqueue.RateLimitingQueue[string])
		metered := &meteredQueue{workQueue: q}
		metered.update = kube.ReportMetrics(metered, "test", &q.Queue)
		return metered
	},
}

func TestDepthExcludesProcessingItems(t *testing.T) {
	wantDepth := pair[int]{upstream: 1, typedqueue: 0}
	compare(t, meteredQueues, wantDepth, func(q *meteredQueue) int {
		q.Add("a")
		q.Get()
		q.Add("a")
		return q.stats().Ready
	})
}

func TestAddAfterIsNotARetry(t *testing.T) {
	wantRetries := pair[uint64]{upstream: 1, typedqueue: 0}
	compare(t, meteredQueues, wantRetries, func(q *meteredQueue) uint64 {
		q.AddAfter("a", time.Second)
		return q.stats().Retries
	})
}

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
