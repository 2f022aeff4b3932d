package typedqueue

import (
	"fmt"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// This file contains what a Runner reports about the work that went wrong.

// A Failure describes a failed attempt.
type Failure[T comparable] struct {
	// Item is the item that failed.
	Item T

	// Err is or wraps the error that the attempt returned, or is a
	// [*PanicError]. Of an [ItemErrors], it has only this item's value. To any
	// other Runner it is an ordinary error, even if the original was [Terminal].
	Err error

	// Attempt is the number of consecutive failures, including this one.
	Attempt int

	// RetryIn is the time until the item is ready again. It is zero both for an
	// immediate retry and if no attempt will follow.
	RetryIn time.Duration

	// Discarded reports whether the Runner gave up, because Err is [Terminal]
	// or Attempt has reached MaxAttempts.
	Discarded bool
}

// An IncompleteError describes the work that [Runner.RunUntilIdle] or
// [Runner.RunWhile] did not finish.
type IncompleteError[T comparable] struct {
	// Failed holds the last failure of each item that was discarded and did not
	// succeed later, in the order of those failures.
	Failed []Failure[T]

	// Omitted is the number of older failures that are missing from Failed.
	// Only RunWhile omits any.
	Omitted int

	// Remaining holds the items that are still dirty or processing, in
	// unspecified order. They are still in the queue.
	Remaining []T

	// Cause is or wraps why the run ended early: the cause of its context,
	// [ErrShutDown], the error of RunWhile's producer, or an error as described
	// at [Runner.Run]. It is nil if no work was cut short.
	Cause error
}

// Error returns a summary whose length does not depend on the number of items.
// It names none of them, because another worker may be using them by now.
func (e *IncompleteError[T]) Error() string {
	msg := fmt.Sprintf("typedqueue: %d failed, %d remaining", len(e.Failed)+e.Omitted, len(e.Remaining))
	if len(e.Failed) > 0 {
		line, _, _ := strings.Cut(fmt.Sprint(e.Failed[0].Err), "\n")
		msg += fmt.Sprintf(" (first failure: %.120s)", line)
	}
	if e.Cause != nil {
		msg += ": " + e.Cause.Error()
	}
	return msg
}

// Unwrap returns e.Cause, if any, and the error of each failure.
func (e *IncompleteError[T]) Unwrap() []error {
	var errs []error
	if e.Cause != nil {
		errs = append(errs, e.Cause)
	}
	for _, f := range e.Failed {
		errs = append(errs, f.Err)
	}
	return errs
}

// masksMarkers implements markerMask.
func (*IncompleteError[T]) masksMarkers() {}

// failureOf describes an attempt that has been recorded as a failure.
func failureOf[T comparable](a *attempt[T]) Failure[T] {
	return Failure[T]{
		Item:      a.item,
		Err:       a.result.maskedErr(),
		Attempt:   a.decision.streak,
		RetryIn:   a.retryIn,
		Discarded: a.decision.action == actionDiscard,
	}
}

// A discardList collects [IncompleteError.Failed]: the latest items that were
// discarded and have not succeeded since.
type discardList[T comparable] struct {
	limit int         // on the size of byItem
	used  atomic.Bool // until this is set, there is nothing to remove

	mu      sync.Mutex // guards the fields below
	byItem  *Heap[T, Failure[T]]
	omitted int // failures dropped because of limit
}

// The limits of a discardList.
const (
	noDiscards     = 0           // Run does not return them
	recentDiscards = 10_000      // RunWhile may run for months
	allDiscards    = math.MaxInt // RunUntilIdle has a finite input
)

func newDiscardList[T comparable](limit int) *discardList[T] {
	// A Heap pops equal values in the order in which they were set, so it can
	// serve as a map that remembers that order.
	allEqual := func(a, b Failure[T]) int { return 0 }
	return &discardList[T]{limit: limit, byItem: NewHeap[T](allEqual)}
}

func (l *discardList[T]) add(f Failure[T]) {
	if l.limit == noDiscards {
		return
	}
	l.used.Store(true)
	l.mu.Lock()
	defer l.mu.Unlock()

	l.byItem.Set(f.Item, f)
	if l.byItem.Len() > l.limit {
		l.byItem.Pop()
		l.omitted++
	}
}

func (l *discardList[T]) remove(item T) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.byItem.Delete(item)
}

// takeAll removes and returns the failures, oldest first.
func (l *discardList[T]) takeAll() (failures []Failure[T], omitted int) {
	l.mu.Lock()
	defer l.mu.Unlock()

	for l.byItem.Len() > 0 {
		_, failure, _ := l.byItem.Pop()
		failures = append(failures, failure)
	}
	return failures, l.omitted
}
