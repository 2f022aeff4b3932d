package typedqueue

import (
	"cmp"
	"slices"
	"time"
)

// A Snapshot is a copy of a queue's contents at one point in time. An item can
// appear in several of its lists, but only once in each.
type Snapshot[T comparable] struct {
	// Ready holds the ready items, highest priority first. Items of the same
	// priority are listed group by group, in the order they were enqueued.
	Ready []T

	// Processing holds the attempts in flight, oldest first.
	Processing []ProcessingItem[T]

	// Waiting holds the scheduled and delayed items, soonest first. It is empty
	// after a shutdown, when none of them can become ready.
	Waiting []WaitingItem[T]

	// Failing holds the items with a nonzero failure count, whatever their
	// state, in order of DueIn.
	Failing []WaitingItem[T]
}

// A ProcessingItem describes an attempt in flight.
type ProcessingItem[T comparable] struct {
	// Item is the item being processed.
	Item T

	// Age is the time since the attempt started. It requires Queue.TrackTime.
	Age time.Duration

	// Dirty reports whether the item has been added again since then.
	Dirty bool
}

// A WaitingItem describes an item that is scheduled, delayed or failing.
type WaitingItem[T comparable] struct {
	// Item is the item described.
	Item T

	// DueIn is the time until the item becomes ready. It is zero if the item is
	// neither scheduled nor delayed.
	DueIn time.Duration

	// Failures is the number of consecutive failures.
	Failures int

	// Err is the error of the latest attempt, if a Runner made that attempt and
	// it failed or returned RetryAfter.
	Err error
}

// Snapshot returns a copy of the queue's contents. It locks the queue for O(n)
// time, so it is meant for debugging; use [Queue.Stats] for metrics.
func (q *Queue[T]) Snapshot() Snapshot[T] {
	q.mu.Lock()
	t := now()
	s := Snapshot[T]{Ready: q.readyItemsLocked(), Processing: q.processingItemsLocked(t)}
	deadlines := q.itemDeadlinesLocked(t)
	failing := q.failingItemsLocked()
	q.mu.Unlock()

	// An item can have several deadlines, and the first one makes it ready.
	slices.SortFunc(deadlines, func(a, b itemDeadline[T]) int {
		return cmp.Or(cmp.Compare(a.DueIn, b.DueIn), cmp.Compare(a.seq, b.seq))
	})
	waiting := make(Set[T], len(deadlines))
	for _, d := range deadlines {
		if waiting.Insert(d.Item) {
			s.Waiting = append(s.Waiting, d.WaitingItem)
		}
	}

	// Failing items without a deadline come first, since their DueIn is zero.
	for _, w := range failing {
		if !waiting.Contains(w.Item) {
			s.Failing = append(s.Failing, w)
		}
	}
	for _, w := range s.Waiting {
		if w.Failures > 0 {
			s.Failing = append(s.Failing, w)
		}
	}
	return s
}

func (q *Queue[T]) readyItemsLocked() []T {
	levels := q.ready.levels()
	slices.SortFunc(levels, func(a, b level[*entry[T]]) int {
		return cmp.Or(
			cmp.Compare(b.priority, a.priority),
			cmp.Compare(a.elements.front.group(), b.elements.front.group()),
		)
	})

	items := slices.Grow([]T(nil), q.ready.len)
	for _, l := range levels {
		for e := range l.elements.all() {
			items = append(items, e.item)
		}
	}
	return items
}

func (q *Queue[T]) processingItemsLocked(t instant) []ProcessingItem[T] {
	var items []ProcessingItem[T]
	for e := range q.processing.all() {
		items = append(items, ProcessingItem[T]{Item: e.item, Age: e.age(t), Dirty: e.dirty})
	}
	return items
}

func (q *Queue[T]) failingItemsLocked() []WaitingItem[T] {
	items := make([]WaitingItem[T], 0, q.stats.Failing)
	for e := range q.entries.values() {
		if len(items) == q.stats.Failing {
			break
		}
		if e.history().failures > 0 {
			items = append(items, e.waitingItem(0))
		}
	}
	return items
}

// An itemDeadline is one reason why an item will become ready.
type itemDeadline[T comparable] struct {
	WaitingItem[T]
	seq uint64 // breaks ties as the deadline's heap does
}

// itemDeadlinesLocked returns all such reasons, relative to time t.
func (q *Queue[T]) itemDeadlinesLocked(t instant) []itemDeadline[T] {
	deadlines := make([]itemDeadline[T], 0, q.deadlines.scheduled.len()+q.deadlines.requeues.len()+q.numDelayed)
	for _, node := range slices.Concat(q.deadlines.scheduled.heap.nodes, q.deadlines.requeues.heap.nodes) {
		w := WaitingItem[T]{Item: node.key, DueIn: t.until(node.value.due)}
		if e := q.entries.get(node.key); e != nil {
			readyAt := max(node.value.due, e.delays().withoutSoft().notBefore())
			w = e.waitingItem(t.until(readyAt))
		}
		deadlines = append(deadlines, itemDeadline[T]{WaitingItem: w, seq: node.seq})
	}
	for _, node := range q.deadlines.delayEnds.nodes {
		if e := node.key; e.state == stateDelayed {
			w := e.waitingItem(t.until(node.value))
			deadlines = append(deadlines, itemDeadline[T]{WaitingItem: w, seq: node.seq})
		}
	}
	return deadlines
}

func (e *entry[T]) waitingItem(dueIn time.Duration) WaitingItem[T] {
	h := e.history()
	return WaitingItem[T]{Item: e.item, DueIn: dueIn, Failures: h.failures, Err: h.err}
}
