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

	if q.ShuttingDown() {
		t.Error("ShuttingDown = true, want false")
	}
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

func TestInvalidKeyPanicsAndChangesNothing(t *testing.T) {
	store := NewStore(selfKey[any])
	index := NewIndex(store, func(obj any) []any { return []any{obj} })
	fifo := NewFIFO(selfKey[any])
	deltaFIFO := NewDeltaFIFO(selfKey[any])

	calls := map[string]func(key any){
		"Store.DeleteKey":      store.DeleteKey,
		"Store.Get":            func(key any) { store.Get(key) },
		"Index.Get":            func(key any) { index.Get(key) },
		"Index.Keys":           func(key any) { index.Keys(key) },
		"FIFO.AddIfNotPresent": fifo.AddIfNotPresent,
		"FIFO.DeleteKey":       fifo.DeleteKey,
		"FIFO.Get":             func(key any) { fifo.Get(key) },
		"DeltaFIFO.DeleteKey":  deltaFIFO.DeleteKey,
		"DeltaFIFO.Get":        func(key any) { deltaFIFO.Get(key) },
		"DeltaFIFO.AddIfNotPresent": func(key any) {
			deltaFIFO.AddIfNotPresent(Deltas[any]{{Type: Added, Object: key}})
		},
		"Store.WaitFor": func(key any) {
			store.WaitFor(t.Context(), key, func(any, bool) bool { return true })
		},
	}
	sinks := map[string]Sink[any]{"Store": store, "FIFO": fifo, "DeltaFIFO": deltaFIFO}
	for name, sink := range sinks {
		sink.Add("original")
		calls[name+".Add"] = sink.Add
		calls[name+".Update"] = sink.Update
		calls[name+".Delete"] = sink.Delete
		calls[name+".Replace"] = func(key any) { sink.Replace([]any{"valid", key}) }
	}

	for name, call := range calls {
		t.Run(name, func(t *testing.T) {
			checkRejectsInvalidItems(t, call)
		})
	}

	want := []any{"original"}
	checkEqual(t, "Store.List()", store.List(), want)
	checkEqual(t, "Index.Values()", index.Values(), want)
	checkEqual(t, "FIFO.List()", fifo.List(), want)
	checkEqual(t, "DeltaFIFO.Keys()", deltaFIFO.Keys(), want)
}

func TestInvalidKeyInKnownObjectsPanicsAndChangesNothing(t *testing.T) {
	q := NewDeltaFIFO(selfKey[float64])
	q.KnownObjects = fakeKnownObjects[float64, float64]{
		keys: []float64{1, math.NaN()},
		get:  func(key float64) (float64, bool) { return key, true },
	}
	checkPanics(t, "NaN", q.Resync)
	checkPanics(t, "NaN", func() { q.Replace([]float64{2}) })
	checkEqual(t, "Len()", q.Len(), 0)
}

func TestConstructorsPanicOnNilArgument(t *testing.T) {
	checkPanics(t, "nil key function", func() { NewStore[int, int](nil) })
	checkPanics(t, "nil key function", func() { NewFIFO[int, int](nil) })
	checkPanics(t, "nil key function", func() { NewDeltaFIFO[int, int](nil) })
	checkPanics(t, "nil key function", func() { NewInformer[string](nil, listOf()) })
	checkPanics(t, "nil source", func() { NewInformer(revisionKey, nil) })
	checkPanics(t, "nil list function", func() { ListSource[int](nil) })
	checkPanics(t, "nil store", func() { NewIndex[string, int](nil, articleTags) })
	checkPanics(t, "nil index function", func() { NewIndex[string](NewStore(articleID), nil) })
}

func TestPopPanicsOnNilArgument(t *testing.T) {
	var nilContext context.Context

	fifo := NewFIFO(revisionKey)
	fifo.Add(a1)
	checkPanics(t, "nil context", func() { fifo.Pop(nilContext, acceptPayload) })
	checkPanics(t, "nil process function", func() { fifo.Pop(t.Context(), nil) })
	checkPops(t, fifo, a1)

	deltaFIFO := NewDeltaFIFO(revisionKey)
	deltaFIFO.Add(a1)
	checkPanics(t, "nil context", func() { deltaFIFO.Pop(nilContext, acceptPayload) })
	checkPanics(t, "nil process function", func() { deltaFIFO.Pop(t.Context(), nil) })
	checkPops(t, deltaFIFO, revisionDeltas{added(a1)})
}

func TestStoreWaitForPanicsOnNilArgument(t *testing.T) {
	var nilContext context.Context
	s := NewStore(revisionKey)
	always := func(revision, bool) bool { return true }
	checkPanics(t, "nil context", func() { s.WaitFor(nilContext, "a", always) })
	checkPanics(t, "nil condition", func() { s.WaitFor(t.Context(), "a", nil) })
}

func TestInformerPanicsOnNilArgument(t *testing.T) {
	var nilContext context.Context
	inf := NewInformer(revisionKey, listOf())
	checkPanics(t, "nil context", func() { inf.Run(nilContext) })
	checkPanics(t, "nil context", func() { inf.WaitSynced(nilContext) })
	checkPanics(t, "nil context", func() { inf.Refresh(nilContext) })

	var q Queue[string]
	noItems := func(string, revision) []string { return nil }
	checkPanics(t, "nil queue", func() { inf.Feed(nil) })
	checkPanics(t, "nil informer", func() { FeedFunc(nil, &q, noItems) })
	checkPanics(t, "nil items function", func() { FeedFunc(inf, &q, nil) })
	if q.Stats().Paused {
		t.Error("Paused = true, want false")
	}
}

func TestZeroValuePanicsWithNameOfConstructor(t *testing.T) {
	sinks := map[string]Sink[revision]{
		"NewStore":     new(revisionStore),
		"NewFIFO":      new(revisionFIFO),
		"NewDeltaFIFO": new(revisionDeltaFIFO),
	}
	for constructor, sink := range sinks {
		checkPanics(t, constructor, func() { sink.Add(a1) })
		checkPanics(t, constructor, func() { sink.Update(a1) })
		checkPanics(t, constructor, func() { sink.Delete(a1) })
		checkPanics(t, constructor, func() { sink.Replace([]revision{a1}) })
	}

	var fifo revisionFIFO
	checkPanics(t, "NewFIFO", func() { fifo.Replace(nil) })
	checkPanics(t, "NewFIFO", func() { fifo.Pop(canceledContext(), acceptPayload) })

	deltaFIFO := revisionDeltaFIFO{KnownObjects: newRevisionStore(a1)}
	checkPanics(t, "NewDeltaFIFO", func() { deltaFIFO.Replace(nil) })
	checkPanics(t, "NewDeltaFIFO", func() { deltaFIFO.DeleteKey("a") })
	checkPanics(t, "NewDeltaFIFO", func() { deltaFIFO.Pop(canceledContext(), acceptPayload) })

	var index Index[int, string, revision]
	checkPanics(t, "NewIndex", func() { index.Get(1) })
	checkPanics(t, "NewIndex", func() { index.Keys(1) })
	checkPanics(t, "NewIndex", func() { index.Values() })

	var inf revisionInformer
	checkPanics(t, "NewInformer", func() { inf.Run(t.Context()) })
}
