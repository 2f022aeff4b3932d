package typedqueue

import (
	"context"
	"fmt"
	"math"
	"strings"
	"testing"
)

// This file tests how the types that hold objects respond to invalid input.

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
			checkPanics(t, "NaN", func() { call(math.NaN()) })
			checkPanics(t, "NaN", func() { call([1]float64{math.NaN()}) })

			for _, key := range []any{[]int{1}, [1]any{map[int]int{}}} {
				got := fmt.Sprint(panicValue(func() { call(key) }))
				if want := "uncomparable type"; !strings.Contains(got, want) {
					t.Errorf("panic value for %T = %q, want it to contain %q", key, got, want)
				}
			}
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
	checkPanics(t, "nil function", func() { s.WaitFor(t.Context(), "a", nil) })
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
	checkPanics(t, "nil function", func() { FeedFunc(inf, &q, nil) })
	checkEqual(t, "Paused", q.Stats().Paused, false)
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
