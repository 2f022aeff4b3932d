package typedqueue

import "iter"

// A chunkList is a first-in, first-out list. It keeps its elements in a chain
// of arrays, so unlike a slice it never copies them to grow, and it releases
// its memory as it shrinks. The zero value is empty.
type chunkList[E any] struct {
	first, last *chunk[E]
	head        int // index in first of the first element
	len         int

	// spare is the chunk that was emptied last. Reusing it keeps a list of steady
	// length from allocating.
	spare *chunk[E]
}

type chunk[E any] struct {
	elems []E
	next  *chunk[E]
}

const maxChunkSize = 512

// push appends e.
func (l *chunkList[E]) push(e E) {
	if l.last == nil || len(l.last.elems) == cap(l.last.elems) {
		l.grow()
	}
	l.last.elems = append(l.last.elems, e)
	l.len++
}

// grow appends an empty chunk. Its size follows that of l, so that a short list
// stays small.
func (l *chunkList[E]) grow() {
	size := min(2*l.len+1, maxChunkSize)
	c := l.spare
	l.spare = nil
	if c == nil || cap(c.elems) < size {
		c = &chunk[E]{elems: make([]E, 0, size)}
	}

	if l.last == nil {
		l.first = c
	} else {
		l.last.next = c
	}
	l.last = c
}

// front returns the first element, of which there must be one.
func (l *chunkList[E]) front() E {
	return l.first.elems[l.head]
}

// pop removes and returns the first element, of which there must be one.
func (l *chunkList[E]) pop() E {
	var zero E
	e := l.front()
	l.first.elems[l.head] = zero // so that what it points to can be collected
	l.head++
	l.len--

	if l.head == len(l.first.elems) {
		l.recycleFirst()
	}
	return e
}

// recycleFirst prepares the first chunk, which has been used up, for reuse.
func (l *chunkList[E]) recycleFirst() {
	c := l.first
	c.elems = c.elems[:0]
	l.head = 0
	if c != l.last {
		l.first = c.next
		c.next = nil
		l.spare = c
	}
}

// all returns an iterator over the elements, in order.
func (l *chunkList[E]) all() iter.Seq[E] {
	return func(yield func(E) bool) {
		start := l.head
		for c := l.first; c != nil; c = c.next {
			for _, e := range c.elems[start:] {
				if !yield(e) {
					return
				}
			}
			start = 0
		}
	}
}
