package typedqueue

import (
	"context"
	"fmt"
	"time"
)

// This file contains batches: their results per item, waiting for one to fill,
// and bisecting one that fails.

// ItemErrors lets [Runner.ProcessBatch] return a separate result for each item.
// Items that are absent or map to nil have succeeded, so a nil or empty
// ItemErrors means success, even if it is wrapped.
//
// An ItemErrors may be wrapped, or joined with errors that apply to the whole
// batch. Markers belong on its values: [Terminal] or [RetryAfter] around an
// ItemErrors applies to every item of the batch.
type ItemErrors[T comparable] map[T]error

// Error returns a message that says how many items have an error.
func (e ItemErrors[T]) Error() string {
	return fmt.Sprintf("typedqueue: errors for %d items", e.numErrors())
}

// Unwrap returns the non-nil errors in e, in unspecified order.
func (e ItemErrors[T]) Unwrap() []error {
	var errs []error
	for _, err := range e {
		if err != nil {
			errs = append(errs, err)
		}
	}
	return errs
}

func (e ItemErrors[T]) numErrors() int { return len(e.Unwrap()) }

// anyItemErrors matches every instantiation of ItemErrors.
type anyItemErrors interface {
	error
	numErrors() int
}

// extractItemErrors copies the contents of each ItemErrors in err to dst. It
// returns the rest of err, which applies to the whole batch, and reports
// whether it extracted anything.
func extractItemErrors[T comparable](dst ItemErrors[T], err error) (found bool, rest error) {
	if errs, ok := err.(ItemErrors[T]); ok {
		for item, err := range errs {
			dst[item] = joinErrors(dst[item], err)
		}
		return true, nil
	}

	for _, wrapped := range unwrapPlain(err) {
		foundHere, restHere := extractItemErrors(dst, wrapped)
		found = found || foundHere
		rest = joinErrors(rest, restHere)
	}
	if !found {
		return false, err // keep the wrapper and its message
	}
	return true, rest
}

// itemsOf returns the items of attempts in a new slice.
func itemsOf[T comparable](attempts []attempt[T]) []T {
	items := make([]T, len(attempts))
	for i := range items {
		items[i] = attempts[i].item
	}
	return items
}

// batchDueLocked reports whether a batch of up to size items should start now,
// rather than wait for more.
func (q *Queue[T]) batchDueLocked(size int, wait time.Duration) bool {
	full := q.ready.len >= size
	overdue := q.ready.clock.timeLeft(wait) == 0
	return full || overdue || !q.expectsInputLocked()
}

// waitBatchLocked blocks until the batch is due or ctx is done, releasing q.mu
// while it waits. It may return early.
func (q *Queue[T]) waitBatchLocked(ctx context.Context, size int, wait time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, q.ready.clock.timeLeft(wait))
	defer cancel()
	q.batchWaiters.waitUntil(ctx, &q.mu, func() bool { return q.batchDueLocked(size, wait) })
}

// expectsInputLocked reports whether it is worth waiting for more items. It is
// not if the work is ending, or if producers cannot add until a worker starts.
func (q *Queue[T]) expectsInputLocked() bool {
	producersBlocked := q.fullLocked() && q.processing.len == 0
	return q.phase == phaseOpen && q.numFinishing == 0 && !producersBlocked
}

// enableBatchClock starts the clock that batchDueLocked reads, unless another
// Runner has already done so.
func (q *Queue[T]) enableBatchClock() {
	q.mu.Lock()
	defer q.mu.Unlock()

	if clock := &q.ready.clock; !clock.enabled {
		clock.enabled = true
		clock.restart()
	}
}

// A batchClock measures how long a queue has had something to deliver, which is
// at least as long as any item has waited for a batch. It is off until enabled,
// to spare other programs the cost of reading the time.
type batchClock struct {
	enabled bool
	start   instant
}

func (c *batchClock) restart() {
	if c.enabled {
		c.start = now()
	}
}

// expire moves the start to the distant past, which ends any wait.
func (c *batchClock) expire() {
	c.start = 0
}

func (c *batchClock) timeLeft(wait time.Duration) time.Duration {
	return now().until(c.start.add(wait))
}

// A bisector finds the bad item of a batch that fails as a whole. Every item of
// such a batch is a suspect, and remembers how many suspects there were. It is
// retried in a batch of half that size, until it succeeds or fails alone.
type bisector[T comparable] struct {
	batchSize   int
	maxAttempts int
	successes   int // successful calls with suspects since a batch last failed
}

// observe records the result of one call, before the queue does.
func (b *bisector[T]) observe(attempts []attempt[T]) {
	first := &attempts[0]
	failedAsWhole := first.failedBatchSize > 0
	wasRetry := first.entry.lastFailedBatchSize() > 0
	switch {
	case failedAsWhole:
		b.successes = 0
	case wasRetry && first.succeeded():
		b.successes++
	}
}

// maxBatchSize returns the size of the largest batch that e may be part of.
func (b *bisector[T]) maxBatchSize(e *entry[T]) int {
	switch {
	case e.lastFailedBatchSize() == 0:
		return b.batchSize
	case b.maxAttempts != noMaxAttempts && e.history().failures >= b.maxAttempts-1:
		return 1 // this attempt is the last
	default:
		// An outage bisects every batch down to single items. To recover from
		// that, batches regrow by one item for every two successful calls. That
		// is too slow to disturb a real bisection, where every other call fails.
		half := (e.lastFailedBatchSize() + 1) / 2
		regrown := b.successes / 2
		return max(half, regrown)
	}
}

// attemptLimit returns the limit on attempts that applies to a failure. An item
// is not discarded while another may be to blame, unless retries are disabled.
func (b *bisector[T]) attemptLimit(a *attempt[T]) int {
	if a.failedBatchSize > 1 && b.maxAttempts > 1 {
		return noMaxAttempts
	}
	return b.maxAttempts
}
