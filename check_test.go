package typedqueue

import (
	"context"
	"math"
	"runtime"
	"testing"
)

// checkRejectsInvalidItems reports an error unless f panics for every kind of
// value that cannot be a map key.
func checkRejectsInvalidItems(t *testing.T, f func(item any)) {
	t.Helper()
	type box struct{ value any }

	nan := math.NaN()
	for _, item := range []any{nan, float32(nan), complex(0, nan), [1]float64{nan}, box{value: nan}} {
		checkPanics(t, "NaN", func() { f(item) })
	}

	s := []int{1}
	for _, item := range []any{s, []int(nil), map[int]int{}, func() {}, [1]any{s}, box{value: s}} {
		got := panicValue(func() { f(item) })
		if _, ok := got.(runtime.Error); !ok {
			t.Errorf("panic value for an item of type %T = %v, want a runtime.Error", item, got)
		}
	}
}

func TestInvalidItemPanicsAndLeavesQueueUnchanged(t *testing.T) {
	type queue = *RateLimitingQueue[any]
	methods := addMethods[any]()
	methods["AddAll after a valid item"] = func(q queue, item any) { q.AddAll("valid", item) }
	methods["Done"] = func(q queue, item any) { q.Done(item) }
	methods["Cancel"] = func(q queue, item any) { q.Cancel(item) }
	methods["Forget"] = func(q queue, item any) { q.Forget(item) }
	methods["NumRequeues"] = func(q queue, item any) { q.NumRequeues(item) }

	for name, method := range methods {
		t.Run(name, func(t *testing.T) {
			var unused, busy, shutDown RateLimitingQueue[any]
			busy.AddAll("processing", "ready")
			busy.Get()
			shutDown.ShutDown()

			for _, q := range []queue{&unused, &busy, &shutDown} {
				before := q.Stats()
				checkRejectsInvalidItems(t, func(item any) { method(q, item) })
				checkEqual(t, "Stats", q.Stats(), before)
			}
		})
	}
}

func TestNilContextPanicsAndLeavesQueueUnchanged(t *testing.T) {
	var q Queue[string]
	q.Add("a")

	var ctx context.Context
	checkPanics(t, "nil context", func() { q.GetContext(ctx) })
	checkPanics(t, "nil context", func() { q.Consume(ctx) })
	checkPanics(t, "nil context", func() { q.Drain(ctx) })
	checkPanics(t, "nil context", func() { q.WaitIdle(ctx) })

	checkEqual(t, "ShuttingDown", q.ShuttingDown(), false)
	checkDeliveryOrder(t, &q, "a")
}

func TestInvalidMaxPerGroupPanicsOnFirstUse(t *testing.T) {
	type queue = *RateLimitingQueue[string]
	methods := addMethods[string]()
	methods["Get"] = func(q queue, _ string) { q.Get() }
	methods["GetContext"] = func(q queue, _ string) { q.GetContext(context.Background()) }
	methods["GetWithPriority"] = func(q queue, _ string) { q.GetWithPriority() }
	methods["TryGet"] = func(q queue, _ string) { q.TryGet() }

	for name, method := range methods {
		runInBubble(t, name, func(t *testing.T) {
			var q RateLimitingQueue[string]
			q.MaxPerGroup = 1
			checkPanics(t, "MaxPerGroup requires GroupBy", func() { method(&q, "a") })

			q.GroupBy = func(item string) string { return item }
			q.MaxPerGroup = -1
			checkPanics(t, "negative MaxPerGroup", func() { method(&q, "a") })

			checkEqual(t, "Stats", q.Stats(), Stats{})
		})
	}
}
