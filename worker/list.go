package worker

// A list is a circular doubly linked list. Its nodes are fields of their values, so
// it allocates nothing. The zero value is empty.
type list[E any] struct {
	front *node[E] // the oldest node, or nil
}

// A node is a value's place in a list.
type node[E any] struct {
	value      E
	prev, next *node[E]
}

func (n *node[E]) queued() bool { return n.next != nil }

// push adds n at the back.
func (l *list[E]) push(n *node[E]) {
	if l.front == nil {
		l.front, n.prev, n.next = n, n, n
		return
	}
	n.prev, n.next = l.front.prev, l.front
	n.prev.next, n.next.prev = n, n
}

// remove removes n, which must be present.
func (l *list[E]) remove(n *node[E]) {
	switch {
	case n.next == n:
		l.front = nil
	case l.front == n:
		l.front = n.next
	}
	n.prev.next, n.next.prev = n.next, n.prev
	n.prev, n.next = nil, nil
}

// after returns the node that follows n, or nil if n is the last.
func (l *list[E]) after(n *node[E]) *node[E] {
	if n.next == l.front {
		return nil
	}
	return n.next
}
