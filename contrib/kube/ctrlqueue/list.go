package ctrlqueue

// A list is a doubly linked list. Unlike container/list, it leaves the links to its
// caller, so a value can hold its own and be in several lists with no allocation.
//
// The zero value is empty.
type list[V any] struct {
	first, last *link[V]
}

// A link is the place of a value in a list.
type link[V any] struct {
	value      V
	prev, next *link[V]
}

func (l *list[V]) empty() bool { return l.first == nil }

// front returns the first value. There must be one.
func (l *list[V]) front() V { return l.first.value }

// pushBack appends value, using k, which must not be in a list.
func (l *list[V]) pushBack(k *link[V], value V) {
	*k = link[V]{value: value, prev: l.last}
	if l.empty() {
		l.first = k
	} else {
		l.last.next = k
	}
	l.last = k
}

// remove removes k, which must be in l.
func (l *list[V]) remove(k *link[V]) {
	if k == l.first {
		l.first = k.next
	} else {
		k.prev.next = k.next
	}
	if k == l.last {
		l.last = k.prev
	} else {
		k.next.prev = k.prev
	}
}

// moveToBack moves k, which must be in l, to its end.
func (l *list[V]) moveToBack(k *link[V]) {
	l.remove(k)
	l.pushBack(k, k.value)
}
