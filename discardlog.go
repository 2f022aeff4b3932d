package typedqueue

import (
	"cmp"
	"slices"
)

// A discardLog holds the items that were discarded and have not succeeded since.
// The zero value is empty.
type discardLog[T comparable] struct {
	byItem  shrinkingMap[T, discard[T]]
	lastSeq int
}

type discard[T comparable] struct {
	failure Failure[T]
	seq     int // order of completion
}

// update records the end of an attempt that was not canceled.
func (l *discardLog[T]) update(a *attempt[T]) {
	switch {
	case a.succeeded():
		l.byItem.delete(a.item)
	case a.decision.action == actionDiscard:
		l.lastSeq++
		l.byItem.set(a.item, discard[T]{failure: a.failure(), seq: l.lastSeq})
	}
}

// failures returns the last failure of each item, oldest first.
func (l *discardLog[T]) failures() []Failure[T] {
	bySeq := func(a, b discard[T]) int { return cmp.Compare(a.seq, b.seq) }

	var failures []Failure[T]
	for _, d := range slices.SortedFunc(l.byItem.values(), bySeq) {
		failures = append(failures, d.failure)
	}
	return failures
}
