package typedqueue

import "iter"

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
