package typedqueue

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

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
