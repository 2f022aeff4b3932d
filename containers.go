package typedqueue

import (
	"iter"
	"maps"
)

// This file contains the containers that the queues use besides Heap and Set: a
// linked list, a map that releases its memory, and a free list.

// A list is an intrusive doubly linked list. Its elements are pointers to
// structs that embed [links], so unlike container/list it never allocates. An
// element can be in only one list at a time. The zero value is an empty list.
type list[E linked[E]] struct {
	front, back E
	len         int
}

// linked is satisfied by a pointer to a struct that embeds [links].
type linked[E any] interface {
	comparable
	neighbors() *links[E]
}

// links holds an element's position in a [list].
type links[E any] struct {
	prev, next E
}

func (l *links[E]) neighbors() *links[E] { return l }

// pushBack appends e, which must not be in any list.
func (l *list[E]) pushBack(e E) {
	if l.len == 0 {
		l.front = e
	} else {
		l.back.neighbors().next = e
		e.neighbors().prev = l.back
	}
	l.back = e
	l.len++
}

// remove unlinks e, which must be in l.
func (l *list[E]) remove(e E) {
	n := e.neighbors()
	if e == l.front {
		l.front = n.next
	} else {
		n.prev.neighbors().next = n.next
	}
	if e == l.back {
		l.back = n.prev
	} else {
		n.next.neighbors().prev = n.prev
	}
	*n = links[E]{}
	l.len--
}

// all returns an iterator over l from front to back. The list must not be
// modified during the iteration.
func (l *list[E]) all() iter.Seq[E] {
	return func(yield func(E) bool) {
		e := l.front
		for range l.len {
			if !yield(e) {
				return
			}
			e = e.neighbors().next
		}
	}
}

// A shrinkingMap is a built-in map that is reallocated when it is nearly empty.
// The zero value is an empty map.
type shrinkingMap[K comparable, V any] struct {
	m    map[K]V
	peak int // approximates the capacity, which Go does not expose
}

func (s *shrinkingMap[K, V]) len() int             { return len(s.m) }
func (s *shrinkingMap[K, V]) all() iter.Seq2[K, V] { return maps.All(s.m) }
func (s *shrinkingMap[K, V]) keys() iter.Seq[K]    { return maps.Keys(s.m) }
func (s *shrinkingMap[K, V]) values() iter.Seq[V]  { return maps.Values(s.m) }

// get returns the value of key, or the zero value if key is absent.
func (s *shrinkingMap[K, V]) get(key K) V {
	return s.m[key]
}

// lookup is like get but also reports whether key is present.
func (s *shrinkingMap[K, V]) lookup(key K) (V, bool) {
	value, ok := s.m[key]
	return value, ok
}

func (s *shrinkingMap[K, V]) set(key K, value V) {
	if s.m == nil {
		s.m = make(map[K]V)
	}
	s.m[key] = value
	s.peak = max(s.peak, len(s.m))
}

// reserve makes room for n keys if s is empty, so that it need not grow in steps.
func (s *shrinkingMap[K, V]) reserve(n int) {
	if len(s.m) == 0 && n > s.peak {
		s.m = make(map[K]V, n)
		s.peak = n
	}
}

func (s *shrinkingMap[K, V]) delete(key K) {
	delete(s.m, key)
	if shouldShrink(len(s.m), s.peak) {
		s.m = reallocateMap(s.m)
		s.peak = len(s.m)
	}
}

// Maps and slices keep their storage when elements are removed. To release
// memory after a burst, we reallocate those that are large and nearly empty.
// The copy is made under a lock, and a high shrinkFactor keeps it short.
const (
	minShrinkCapacity = 1024
	shrinkFactor      = 128
)

func shouldShrink(length, capacity int) bool {
	return capacity > minShrinkCapacity && length <= capacity/shrinkFactor
}

// reallocateMap returns a copy of m that is no larger than necessary.
// maps.Clone would preserve the capacity.
func reallocateMap[M ~map[K]V, K comparable, V any](m M) M {
	smaller := make(M, len(m))
	maps.Copy(smaller, m)
	return smaller
}

// shrinkSlice returns s, or a smaller copy if s is nearly empty.
func shrinkSlice[E any](s []E) []E {
	if shouldShrink(len(s), cap(s)) {
		return append([]E(nil), s...)
	}
	return s
}

// resetSlice returns s with length zero, for reuse. It clears the elements so
// that what they point to can be collected.
func resetSlice[E any](s []E) []E {
	clear(s)
	return s[:0]
}

// maxFree is the number of values that a freeList retains.
const maxFree = 256

// A freeList recycles values, so that a queue in a steady state does not
// allocate. It relies on its owner's mutex, which makes it cheaper than a
// sync.Pool.
type freeList[E any] struct {
	free []*E
}

// get returns a value that was passed to put, or else a new zero value.
func (f *freeList[E]) get() *E {
	if len(f.free) == 0 {
		return new(E)
	}
	last := len(f.free) - 1
	e := f.free[last]
	f.free[last] = nil
	f.free = f.free[:last]
	return e
}

// put makes e available for reuse.
func (f *freeList[E]) put(e *E) {
	if len(f.free) < maxFree {
		f.free = append(f.free, e)
	}
}
