package typedqueue

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"example.com/typedqueue/internal/check"
)

func TestCapacityCountsTheRemainingItems(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newBackoffQueue()
		q.Capacity = 3
		addAndRun(q, Terminal(errTest), "discarded")
		q.AddAfter("scheduled", time.Hour)
		addAndFail(t, q, "held")
		addAndGet(t, q, "processing")
		check.ErrorIs(t, "TryAdd() with room for one", q.TryAdd("ready"), nil)

		counted := []string{"held", "processing", "ready"}
		for _, item := range counted {
			check.ErrorIs(t, "TryAdd of "+item, q.TryAdd(item), nil)
			check.ErrorIs(t, "AddContext of "+item, q.AddContext(t.Context(), item), nil)
		}
		for _, item := range []string{"discarded", "scheduled", "new"} {
			check.ErrorIs(t, "TryAdd of "+item, q.TryAdd(item), ErrFull)
		}
		check.Equal(t, "Rejected", q.Stats().Rejected, 3)
		checkSameElements(t, "Remaining()", q.Remaining(), counted)
	})
}

func TestCapacityBindsOnlyTryAddAndAddContext(t *testing.T) {
	methods := addMethods[string]()
	delete(methods, "TryAdd")
	delete(methods, "AddContext")
	for name, add := range methods {
		check.Bubble(t, name, func(t *testing.T) {
			var q RateLimitingQueue[string]
			q.Capacity = 1
			q.Add("a")

			add(&q, "b")
			check.Advance(time.Second)
			checkDeliveryOrder(t, &q, "a", "b")
		})
	}
}

// The queue is full with an attempt on "a" and with "b". The action follows at
// 1s, and the context expires at one minute.
func TestAddContextWaitsForRoom(t *testing.T) {
	type queue = *RateLimitingQueue[string]
	tests := []struct {
		name    string
		action  func(queue)
		wantErr error
		wantAt  time.Duration
	}{
		{name: "Done", action: func(q queue) { q.Done("a") }, wantAt: time.Second},
		{name: "Cancel", action: func(q queue) { q.Cancel("b") }, wantAt: time.Second},
		{name: "ShutDown", action: queue.ShutDown, wantErr: ErrShutDown, wantAt: time.Second},
		{
			name: "failure",
			action: func(q queue) {
				q.AddRateLimited("a")
				q.Done("a")
			},
			wantErr: context.DeadlineExceeded,
			wantAt:  time.Minute,
		},
	}
	for _, tt := range tests {
		check.Bubble(t, tt.name, func(t *testing.T) {
			var q RateLimitingQueue[string]
			q.Capacity = 2
			addAndGet(t, &q, "a")
			q.Add("b")
			time.AfterFunc(time.Second, func() { tt.action(&q) })

			check.ErrorIs(t, "AddContext()", q.AddContext(stopAfter(t, time.Minute), "c"), tt.wantErr)
			check.Equal(t, "time of return", check.Elapsed(), tt.wantAt)
			check.Equal(t, "item was added", q.Cancel("c"), tt.wantErr == nil)
		})
	}
}

func TestCanceledAddContextLeavesItsRoomToAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := Queue[string]{Capacity: 1}
		addAndGet(t, &q, "a")
		ctx := &probeContext{Context: t.Context()}
		go q.AddContext(ctx, "canceled")
		synctest.Wait()
		go q.AddContext(t.Context(), "b")
		synctest.Wait()

		ctx.expired.Store(true)
		q.Done("a")
		synctest.Wait()
		check.Equal(t, "Remaining()", q.Remaining(), []string{"b"})
	})
}

func TestGroupByPanicInAddContextLeavesItsRoomToAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := Queue[string]{Capacity: 1, GroupBy: groupUnlessInvalid}
		addAndGet(t, &q, "a")
		go func() {
			got := check.PanicValue(func() { q.AddContext(t.Context(), "invalid") })
			check.Equal(t, "panic value", got, "no group")
		}()
		synctest.Wait()
		go q.AddContext(t.Context(), "b")
		synctest.Wait()

		q.Done("a")
		synctest.Wait()
		check.Equal(t, "Remaining()", q.Remaining(), []string{"b"})
	})
}
