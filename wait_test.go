package typedqueue

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"example.com/typedqueue/internal/check"
)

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
		check.Equal(t, "items by getter", got, [5]string{"a", "b"})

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

		check.Equal(t, "items by getter", got, [4]string{"", "", "a", ""})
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
			check.Equal(t, "wakeups after "+after, probe.errCalls.Swap(0), 0)
		}

		cancelOther()
		checkNoWakeups("canceling another waiter")

		q.Add("processing")
		checkNoWakeups("adding a processing item")

		q.AddAfter("a", time.Hour)
		q.Cancel("a")
		checkNoWakeups("canceling a scheduled item")

		q.AddRateLimited("a")
		q.Cancel("a")
		checkNoWakeups("canceling a retry")
	})
}

func TestCancelingWaitersTakesLinearWork(t *testing.T) {
	const numWaiters = 2 * maxFree
	type queue = *Queue[string]
	tests := map[string]struct {
		wait func(context.Context, queue)
		list func(queue) *waitList
	}{
		"AddContext": {
			wait: func(ctx context.Context, q queue) { q.AddContext(ctx, "b") },
			list: func(q queue) *waitList { return &q.adders },
		},
		"GetContext": {
			wait: func(ctx context.Context, q queue) { q.GetContext(ctx) },
			list: func(q queue) *waitList { return &q.getters },
		},
		"WaitIdle": {
			wait: func(ctx context.Context, q queue) { q.WaitIdle(ctx) },
			list: func(q queue) *waitList { return &q.idleWaiters },
		},
	}
	for name, tt := range tests {
		check.Bubble(t, name, func(t *testing.T) {
			q := &Queue[string]{Capacity: 1}
			addAndGet(t, q, "a")

			probes := make([]probeContext, numWaiters)
			cancels := make([]context.CancelFunc, numWaiters)
			for i := range probes {
				probes[i].Context, cancels[i] = context.WithCancel(t.Context())
				go tt.wait(&probes[i], q)
			}
			synctest.Wait()

			// Each cancellation wakes its own waiter and no other.
			for i := range probes {
				probes[i].errCalls.Store(0)
			}
			for i, cancel := range cancels {
				check.Equal(t, "wakeups before the cancellation", probes[i].errCalls.Load(), 0)
				cancel()
				synctest.Wait()
				check.Equal(t, "number of waiters", tt.list(q).waiters.len, numWaiters-1-i)
			}
			check.Equal(t, "waiters kept for reuse", len(tt.list(q).free.free), maxFree)
		})
	}
}

func TestRoomForOneItemWakesOneAdder(t *testing.T) {
	const numAdders = 100
	synctest.Test(t, func(t *testing.T) {
		q := Queue[string]{Capacity: 1}
		addAndGet(t, &q, "a")
		go q.AddContext(t.Context(), "first")
		synctest.Wait()

		others := &probeContext{Context: t.Context()}
		for _, item := range distinctItems(numAdders) {
			go q.AddContext(others, item)
		}
		synctest.Wait()
		others.errCalls.Store(0)

		q.Done("a")
		synctest.Wait()
		check.Equal(t, "Remaining()", q.Remaining(), []string{"first"})
		check.Equal(t, "wakeups of the others", others.errCalls.Load(), 0)
	})
}

// A canceled waiter removes itself from the middle of a list.
func TestListRemovalVisitsOnlyNeighbors(t *testing.T) {
	const length, middle = 100, 50
	var l list[*countingElement]
	elements := make([]countingElement, length)
	for i := range elements {
		l.pushBack(&elements[i])
	}
	for i := range elements {
		elements[i].visits = 0
	}

	l.remove(&elements[middle])

	var visited []int
	for i, e := range elements {
		if e.visits > 0 {
			visited = append(visited, i)
		}
	}
	check.Equal(t, "visited elements", visited, []int{middle - 1, middle, middle + 1})
}

// Helpers.

// A countingElement is an element of a list that counts the uses of its links.
type countingElement struct {
	links[*countingElement]
	visits int
}

func (e *countingElement) neighbors() *links[*countingElement] {
	e.visits++
	return &e.links
}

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
