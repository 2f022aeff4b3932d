package typedqueue_test

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"example.com/typedqueue"
	"example.com/typedqueue/internal/check"
)

// This file states that an invalid argument panics in the caller, in any state,
// before anything has changed.

// A method of a work queue panics if its item is NaN, and an addition panics if
// GroupBy does. Neither changes the queue.
func TestPropertyInvalidItemChangesNothing(t *testing.T) {
	checkProperty(t, invalidItemChangesNothing)
}

func invalidItemChangesNothing(t *rapid.T) {
	rapid.SyncTest(t, func(t *rapid.T) {
		const ungroupable = -1
		var q typedqueue.RateLimitingQueue[float64]
		q.GroupBy = func(item float64) string {
			if item == ungroupable {
				panic("no group")
			}
			return ""
		}
		state := func() any { return q.Stats() }

		additions := map[string]func(float64){
			"Add":                        q.Add,
			"AddAll":                     func(x float64) { q.AddAll(0, x) },
			"TryAdd":                     func(x float64) { q.TryAdd(x) },
			"AddAfter":                   func(x float64) { q.AddAfter(x, time.Second) },
			"AddRateLimited":             q.AddRateLimited,
			"AddRateLimitedWithPriority": func(x float64) { q.AddRateLimitedWithPriority(x, 1) },
		}
		methods := map[string]func(float64){
			"Done":        q.Done,
			"Cancel":      func(x float64) { q.Cancel(x) },
			"Forget":      q.Forget,
			"NumRequeues": func(x float64) { q.NumRequeues(x) },
		}
		maps.Copy(methods, additions)

		t.Repeat(map[string]func(*rapid.T){
			"Valid":       func(t *rapid.T) { drawMethod(t, methods)(float64(drawItem(t))) },
			"Get":         func(*rapid.T) { q.TryGet() },
			"NaN":         func(t *rapid.T) { requireRejected(t, drawMethod(t, methods), math.NaN(), state) },
			"Ungroupable": func(t *rapid.T) { requireRejected(t, drawMethod(t, additions), ungroupable, state) },
		})

		q.ShutDown()
		requireRejected(t, drawMethod(t, methods), math.NaN(), state)
	})
}

// The same holds for a key that is NaN.
func TestPropertyInvalidKeyChangesNothing(t *testing.T) {
	checkProperty(t, invalidKeyChangesNothing)
}

func invalidKeyChangesNothing(t *rapid.T) {
	fifo := typedqueue.NewFIFO(rapid.ID[float64])
	deltas := typedqueue.NewDeltaFIFO(rapid.ID[float64])
	store := typedqueue.NewStore(rapid.ID[float64])
	heap := typedqueue.NewHeap[float64](cmp.Compare[int])
	state := func() any { return []any{fifo.Stats(), deltas.Stats(), store.Len(), heap.Len()} }

	methods := map[string]func(float64){
		"FIFO.Add":             fifo.Add,
		"FIFO.AddIfNotPresent": fifo.AddIfNotPresent,
		"FIFO.DeleteKey":       fifo.DeleteKey,
		"FIFO.Replace":         func(x float64) { fifo.Replace([]float64{0, x}) },
		"FIFO.GetByKey":        func(x float64) { fifo.GetByKey(x) },
		"DeltaFIFO.Add":        deltas.Add,
		"DeltaFIFO.DeleteKey":  deltas.DeleteKey,
		"DeltaFIFO.Replace":    func(x float64) { deltas.Replace([]float64{0, x}) },
		"DeltaFIFO.GetByKey":   func(x float64) { deltas.GetByKey(x) },
		"Store.Add":            store.Add,
		"Store.DeleteKey":      store.DeleteKey,
		"Store.Replace":        func(x float64) { store.Replace([]float64{0, x}) },
		"Store.Get":            func(x float64) { store.Get(x) },
		"Heap.Set":             func(x float64) { heap.Set(x, 0) },
	}
	t.Repeat(map[string]func(*rapid.T){
		"Valid": func(t *rapid.T) { drawMethod(t, methods)(float64(drawItem(t))) },
		"NaN":   func(t *rapid.T) { requireRejected(t, drawMethod(t, methods), math.NaN(), state) },
	})
}

func drawMethod(t *rapid.T, methods map[string]func(float64)) func(float64) {
	return methods[rapid.SampledFrom(slices.Sorted(maps.Keys(methods))).Draw(t, "method")]
}

// requireRejected fails the test case unless method(arg) panics without changing
// the result of state.
func requireRejected(t *rapid.T, method func(float64), arg float64, state func() any) {
	before := state()
	if check.PanicValue(func() { method(arg) }) == nil {
		t.Fatalf("the call with %v did not panic", arg)
	}
	requireEqual(t, "state after the panic", state(), before)
}
