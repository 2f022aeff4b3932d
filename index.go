package typedqueue

import (
	"iter"
	"slices"
)

// An Index finds the objects of a [Store] by values of type I that are computed
// from them, such as their owner or labels. The Store keeps it up to date.
// Create one with [NewIndex].
//
// Lookups take time proportional to the size of their result. An index value
// that is unhashable or NaN causes a panic.
type Index[I comparable, K comparable, V any] struct {
	store     *Store[K, V]
	indexFunc func(V) []I
	table     indexTable[I, K] // guarded by store.mu
}

// NewIndex returns an index of the current and future objects in store.
// indexFunc returns an object's index values, of which there may be any number.
// It is called with the Store locked and must not use the Store.
//
// NewIndex panics if store or indexFunc is nil.
func NewIndex[I comparable, K comparable, V any](store *Store[K, V], indexFunc func(V) []I) *Index[I, K, V] {
	if store == nil {
		panic("typedqueue: nil store")
	}
	if indexFunc == nil {
		panic("typedqueue: nil index function")
	}
	store.mu.Lock()
	defer store.mu.Unlock()

	x := &Index[I, K, V]{store: store, indexFunc: indexFunc}
	commit := x.prepareReplaceLocked(store.objects.all())
	commit()
	store.indexes = append(store.indexes, x)
	return x
}

// Get returns the objects that have the given index value, in unspecified
// order, or nil if there are none.
func (x *Index[I, K, V]) Get(value I) []V {
	checkKey(value)
	x.checkInitialized()
	x.store.mu.RLock()
	defer x.store.mu.RUnlock()

	keys := x.table.buckets.get(value).keys
	if keys.Len() == 0 {
		return nil
	}
	objs := make([]V, 0, keys.Len())
	for key := range keys {
		objs = append(objs, x.store.objects.get(key))
	}
	return objs
}

// Keys is like Get but returns the keys of the objects.
func (x *Index[I, K, V]) Keys(value I) []K {
	checkKey(value)
	x.checkInitialized()
	x.store.mu.RLock()
	defer x.store.mu.RUnlock()

	keys := x.table.buckets.get(value).keys
	if keys.Len() == 0 {
		return nil
	}
	return slices.AppendSeq(make([]K, 0, keys.Len()), keys.All())
}

// Values returns the index values that at least one object has, in unspecified
// order.
func (x *Index[I, K, V]) Values() []I {
	x.checkInitialized()
	x.store.mu.RLock()
	defer x.store.mu.RUnlock()
	return slices.AppendSeq(make([]I, 0, x.table.buckets.len()), x.table.buckets.keys())
}

// checkInitialized panics if x is a zero value.
func (x *Index[I, K, V]) checkInitialized() {
	if x.store == nil {
		panic("typedqueue: uninitialized index; use NewIndex")
	}
}

func (x *Index[I, K, V]) prepareSetLocked(key K, obj V) (commit func()) {
	values := x.valuesOf(obj)
	if slices.Equal(values, x.table.values.get(key)) {
		return noop // most updates leave the indexed fields alone
	}

	owned := slices.Clone(values)
	return func() {
		x.table.delete(key)
		x.table.insert(key, owned)
	}
}

// noop is a commit function that does nothing. A function literal in a generic
// method would be allocated on every call.
func noop() {}

func (x *Index[I, K, V]) prepareReplaceLocked(objects iter.Seq2[K, V]) (commit func()) {
	var table indexTable[I, K]
	for key, obj := range objects {
		table.insert(key, slices.Clone(x.valuesOf(obj)))
	}
	return func() { x.table = table }
}

func (x *Index[I, K, V]) deleteLocked(key K) {
	x.table.delete(key)
}

// valuesOf returns obj's index values, and panics if one is invalid. The slice
// belongs to the index function, so the caller must copy it to keep it.
func (x *Index[I, K, V]) valuesOf(obj V) []I {
	values := x.indexFunc(obj)
	for _, value := range values {
		checkKey(value)
	}
	return values
}

// An indexTable is a many-to-many relation between index values and keys.
type indexTable[I, K comparable] struct {
	buckets shrinkingMap[I, indexBucket[K]] // none is empty

	// values records what each key was indexed under. Recomputing that from the
	// old object would leave stale keys behind if it was modified in place.
	values shrinkingMap[K, []I]
}

// An indexBucket holds the keys that have one index value.
type indexBucket[K comparable] struct {
	keys Set[K]
	peak int // as in shrinkingMap
}

// insert adds key, which must be absent, to the bucket of each value.
func (t *indexTable[I, K]) insert(key K, values []I) {
	if len(values) == 0 {
		return
	}
	t.values.set(key, values)

	for _, value := range values {
		b, ok := t.buckets.lookup(value)
		if !ok {
			b.keys = make(Set[K])
		}
		b.keys.Insert(key)
		b.peak = max(b.peak, b.keys.Len())
		t.buckets.set(value, b)
	}
}

// delete removes key from all buckets.
func (t *indexTable[I, K]) delete(key K) {
	for _, value := range t.values.get(key) {
		b := t.buckets.get(value)
		b.keys.Delete(key)
		switch n := b.keys.Len(); {
		case n == 0:
			t.buckets.delete(value)
		case shouldShrink(n, b.peak):
			t.buckets.set(value, indexBucket[K]{keys: reallocateMap(b.keys), peak: n})
		}
	}
	t.values.delete(key)
}
