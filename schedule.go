package typedqueue

import "cmp"

// A schedule holds additions that are due in the future, at most one per item.
// Scheduling does not make an item dirty, so it does not create an entry.
type schedule[T comparable] struct {
	heap Heap[T, scheduledAdd]

	// groups holds each item's group, so that GroupBy, which may panic, never
	// runs in the timer's goroutine. It is separate from the heap so that it
	// costs nothing in a queue without groups.
	groups shrinkingMap[T, string]
}

// A scheduledAdd is a future call to AddWithPriority.
type scheduledAdd struct {
	due      instant
	priority int
}

func newSchedule[T comparable]() schedule[T] {
	byDue := func(a, b scheduledAdd) int { return cmp.Compare(a.due, b.due) }
	return schedule[T]{heap: *NewHeap[T](byDue)}
}

// insert schedules an addition of item and reports whether it had none. If it
// had one, the earlier time and the higher priority win.
func (s *schedule[T]) insert(item T, group string, add scheduledAdd) bool {
	if old, ok := s.heap.Get(item); ok {
		add.due = min(add.due, old.due)
		add.priority = max(add.priority, old.priority)
		if add != old {
			s.heap.Set(item, add)
		}
		return false
	}

	s.heap.Set(item, add)
	if group != "" {
		s.groups.set(item, group)
	}
	return true
}

// delete removes item and reports whether it was scheduled.
func (s *schedule[T]) delete(item T) bool {
	s.groups.delete(item)
	return s.heap.Delete(item)
}

// nextDue returns when the first addition is due, or never if there is none.
func (s *schedule[T]) nextDue() instant {
	if _, add, ok := s.heap.Peek(); ok {
		return add.due
	}
	return never
}

// pop removes and returns the first addition. The schedule must not be empty.
func (s *schedule[T]) pop() (item T, group string, priority int) {
	item, add, _ := s.heap.Pop()
	group = s.groups.get(item)
	s.groups.delete(item)
	return item, group, add.priority
}

func (s *schedule[T]) len() int {
	return s.heap.Len()
}
