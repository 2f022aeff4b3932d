package typedqueue

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestCapacityCountsTheRemainingItems(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newBackoffQueue()
		q.Capacity = 4
		q.MinInterval = time.Hour // makes the queue remember "finished"
		q.Add("finished")
		completeNext(q)
		q.AddAfter("scheduled", time.Hour)
		addAndFail(t, q, "in backoff")
		addAndGet(t, q, "processing")
		q.Debounce("debounced", time.Hour, 0)
		checkErrorIs(t, "TryAdd() with room for one", q.TryAdd("ready"), nil)

		counted := []string{"in backoff", "processing", "debounced", "ready"}
		for _, item := range counted {
			checkErrorIs(t, "TryAdd of "+item, q.TryAdd(item), nil)
			checkErrorIs(t, "AddContext of "+item, q.AddContext(t.Context(), item), nil)
		}
		for _, item := range []string{"finished", "scheduled", "new"} {
			checkErrorIs(t, "TryAdd of "+item, q.TryAdd(item), ErrFull)
		}
		checkEqual(t, "Rejected", q.Stats().Rejected, 3)
		checkSameElements(t, "Remaining()", q.Remaining(), counted)
	})
}

func TestCapacityBindsOnlyTryAddAndAddContext(t *testing.T) {
	methods := addMethods[string]()
	delete(methods, "TryAdd")
	delete(methods, "AddContext")
	for name, add := range methods {
		runInBubble(t, name, func(t *testing.T) {
			var q RateLimitingQueue[string]
			q.Capacity = 1
			q.Add("a")

			add(&q, "b")
			advanceTime(time.Second)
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
		runInBubble(t, tt.name, func(t *testing.T) {
			var q RateLimitingQueue[string]
			q.Capacity = 2
			addAndGet(t, &q, "a")
			q.Add("b")
			time.AfterFunc(time.Second, func() { tt.action(&q) })

			checkErrorIs(t, "AddContext()", q.AddContext(stopAfter(t, time.Minute), "c"), tt.wantErr)
			checkEqual(t, "time of return", elapsed(), tt.wantAt)
			checkEqual(t, "item was added", q.Cancel("c"), tt.wantErr == nil)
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
		checkEqual(t, "Remaining()", q.Remaining(), []string{"b"})
	})
}
