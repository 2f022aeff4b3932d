package typedqueue_test

import (
	"testing"

	"example.com/typedqueue"
	"example.com/typedqueue/internal/check"
)

// A textbookQueue is the algorithm of Queue in its simplest form, without
// locking, priorities or delays. TestPropertyQueueMatchesTextbook checks that
// the two behave alike.
//
// A worker gets an item, reads the state that the item refers to, and acts on
// it. If that state changes after the worker has read it, the item must be
// processed again, but not until the worker is done. The queue therefore tracks
// two independent facts about an item, each in its own set.
type textbookQueue[T comparable] struct {
	dirty      typedqueue.Set[T] // items that need an attempt that has not started yet
	processing typedqueue.Set[T] // items between Get and Done
	ready      []T               // items that are dirty and not processing, oldest first
}

func newTextbookQueue[T comparable]() *textbookQueue[T] {
	return &textbookQueue[T]{dirty: typedqueue.SetOf[T](), processing: typedqueue.SetOf[T]()}
}

// Add marks item as needing to be processed.
func (q *textbookQueue[T]) Add(item T) {
	if q.dirty.Contains(item) {
		return // duplicates collapse
	}
	q.dirty.Insert(item)

	if q.processing.Contains(item) {
		return // no item is processed twice at once
	}
	q.ready = append(q.ready, item)
}

// Get starts an attempt on the oldest ready item, if there is one.
func (q *textbookQueue[T]) Get() (item T, ok bool) {
	if len(q.ready) == 0 {
		return item, false
	}
	item = q.ready[0]
	q.ready = q.ready[1:]

	q.dirty.Delete(item)
	q.processing.Insert(item)
	return item, true
}

// Done ends the attempt on item, if there is one.
func (q *textbookQueue[T]) Done(item T) {
	if !q.processing.Contains(item) {
		return
	}
	q.processing.Delete(item)

	if q.dirty.Contains(item) {
		q.ready = append(q.ready, item) // no Add is lost
	}
}

func TestTextbookQueueRequeuesAtDone(t *testing.T) {
	q := newTextbookQueue[string]()
	q.Add("a")
	q.Add("b")
	q.Add("a")
	check.Equal(t, "ready items before Get", q.ready, []string{"a", "b"})

	item, _ := q.Get()
	q.Add(item)
	check.Equal(t, "ready items during the attempt", q.ready, []string{"b"})

	q.Done(item)
	check.Equal(t, "ready items after Done", q.ready, []string{"b", "a"})
}
