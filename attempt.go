package typedqueue

import (
	"context"
	"time"
)

// This file is the queue's side of its boundary with Runner. A Runner never
// touches the queue's mutex or entries. It drives the queue with three methods:
//
//   - advance completes a worker's attempts and starts its next ones.
//   - acquire blocks an idle worker until it has attempts.
//   - stopWhenFinished detects the end of the run.

// discardCooldown is the minimum time between discarding an item and attempting
// it again. A discard resets the backoff, so without a cooldown an item that is
// added whenever it fails would be attempted in a busy loop.
const discardCooldown = time.Second

// An assignment is the work that a queue has given to one worker. At most one
// of inFlight and completed is non-empty.
type assignment[T comparable] struct {
	inFlight  []attempt[T] // the worker must set their results
	completed []attempt[T] // the worker must log them and run the callbacks

	maxAttempts int // Runner.MaxAttempts

	// discarded, if non-nil, collects the items that were discarded and have
	// not succeeded since. All workers of a run share it, and the queue updates
	// it under its lock so that it reflects the order of completion.
	discarded *Heap[T, Failure[T]]
}

// An attempt is one delivery of an item to a Runner's worker.
type attempt[T comparable] struct {
	// Set by the queue at the start.
	item   T
	entry  *entry[T]     // saves a map lookup on completion
	waited time.Duration // for Queue.OnGet

	// Set by the worker, unless the call returned nil. Items that fail together
	// have the same endedAt and jitter, so they are also retried together.
	result    result
	batchWide bool // the item has no error of its own in an ItemErrors
	endedAt   instant
	jitter    float64 // in [0, 1)

	// Set by the queue on completion.
	decision decision      // zero if the attempt was canceled
	retryIn  time.Duration // zero if no attempt will follow
	worked   time.Duration // for Queue.OnDone
}

// failure describes a completed attempt that has failed.
func (at *attempt[T]) failure() Failure[T] {
	return Failure[T]{
		Item:      at.item,
		Err:       at.result.handledErr(),
		Attempt:   at.decision.streak,
		RetryIn:   at.retryIn,
		Discarded: at.decision.outcome == outcomeTerminal,
	}
}

// advance takes the work in a as done and replaces it with the worker's next
// work: completed attempts to report if there are any, and otherwise up to
// limit new attempts, unless ctx is done. It never blocks.
//
// Completing and starting attempts in the same critical section means that a
// busy worker locks the queue only once per call.
func (q *RateLimitingQueue[T]) advance(ctx context.Context, a *assignment[T], limit int) {
	q.mu.Lock()
	defer q.mu.Unlock()

	if len(a.completed) > 0 {
		clear(a.completed)
		a.completed = a.completed[:0]
		q.reporting--
		q.wakeIfFinishedLocked()
	}

	for i := range a.inFlight {
		q.completeLocked(a, &a.inFlight[i])
	}
	clear(a.inFlight)
	a.inFlight = a.inFlight[:0]
	if len(a.completed) > 0 {
		q.reporting++
		return
	}
	if ctx.Err() == nil {
		q.startLocked(a, limit)
	}
}

// acquire blocks until an item can be delivered, and then starts up to limit
// attempts; with a limit of zero it only waits. It reports false if ctx is done
// or the queue has nothing more to deliver.
//
// It relies on stopWhenFinished to wake it when ctx is done, which is much
// cheaper than subscribing to ctx every time a worker goes idle.
func (q *RateLimitingQueue[T]) acquire(ctx context.Context, a *assignment[T], limit int) bool {
	q.mu.Lock()
	defer q.mu.Unlock()

	for !q.canGetLocked() && !q.exhaustedLocked() && ctx.Err() == nil {
		q.getters.wait(context.Background(), &q.mu)
	}
	if q.exhaustedLocked() || ctx.Err() != nil {
		return false
	}
	if limit == 0 {
		q.wakeGetterLocked() // we may have consumed the signal for an item
	}
	q.startLocked(a, limit)
	return true
}

// stopWhenFinished blocks until a run has nothing left to wait for or ctx is
// done. It then calls stop, which must cancel ctx, and wakes the idle workers.
// The queue stays locked throughout, so no worker takes an item that is added
// afterward. It reports whether the queue was open and idle at that point.
func (q *RateLimitingQueue[T]) stopWhenFinished(ctx context.Context, untilIdle bool, stop func()) (idle bool) {
	q.mu.Lock()
	defer q.mu.Unlock()

	if !untilIdle {
		q.shutDownWaiters.waitUntil(ctx, &q.mu, func() bool { return q.phase != phaseOpen })
	}
	q.idleWaiters.waitUntil(ctx, &q.mu, func() bool {
		// ShutDownWithDrain does not count here: it needs the workers to stay.
		abandoned := q.shutDownCalls > 0 && q.indefinitePauses > 0
		return q.idleLocked() || q.phase == phaseDrained || abandoned
	})
	stop()
	q.getters.broadcast()
	return q.phase == phaseOpen && q.idleLocked()
}

// startLocked starts attempts on up to limit ready items.
func (q *RateLimitingQueue[T]) startLocked(a *assignment[T], limit int) {
	for len(a.inFlight) < limit && q.canGetLocked() {
		e, waited := q.getLocked()
		e.runnerOwned = true
		a.inFlight = append(a.inFlight, attempt[T]{item: e.item, entry: e, waited: waited})
	}
}

// completeLocked completes one of a's attempts. If there is anything to report,
// it appends the attempt to a.completed.
func (q *RateLimitingQueue[T]) completeLocked(a *assignment[T], at *attempt[T]) {
	e := at.entry
	if !e.canceled {
		at.decision = decide(&at.result, e.history(), a.maxAttempts)
		at.retryIn = q.applyLocked(at)
		a.updateDiscarded(at)
	}
	at.worked = q.doneLocked(e)

	if at.result.outcome != outcomeSuccess || q.OnDone != nil {
		a.completed = append(a.completed, *at)
	}
}

func (a *assignment[T]) updateDiscarded(at *attempt[T]) {
	if a.discarded == nil {
		return
	}
	switch at.decision.outcome {
	case outcomeTerminal:
		a.discarded.Set(at.item, at.failure())
	case outcomeSuccess:
		a.discarded.Delete(at.item)
	}
}

// applyLocked carries out the decision for an attempt that is still in flight.
// It returns the time until the item is retried, or zero if it will not be.
func (q *RateLimitingQueue[T]) applyLocked(at *attempt[T]) (retryIn time.Duration) {
	e := at.entry
	q.setHistoryLocked(e, at.decision.history)

	switch at.decision.outcome {
	case outcomeSuccess:
		q.stats.Succeeded++
		forget(q.Limiter, e.item)
		if at.result.requeue {
			q.requeueAfterLocked(at)
		}
		return 0
	case outcomePostponed:
		q.stats.Postponed++
		q.markUnfinishedLocked(e, e.attemptPriority())
	case outcomeInterrupted:
		q.markUnfinishedLocked(e, e.attemptPriority())
	case outcomeFailure:
		delay := q.backoffLocked(e.item, at.decision.streak, at.jitter)
		q.retryLocked(e, e.attemptPriority(), at.endedAt.add(delay))
	case outcomeTerminal:
		q.discardLocked(at)
	}

	if at.result.retryAfter > 0 {
		e.delayRetry(at.endedAt.add(at.result.retryAfter))
	}
	if !e.dirty || q.phase != phaseOpen {
		return 0
	}
	return at.endedAt.until(e.delays().notBefore())
}

// discardLocked gives up on the item of a failed attempt.
func (q *RateLimitingQueue[T]) discardLocked(at *attempt[T]) {
	e := at.entry
	q.stats.Discarded++

	// An Add during the attempt is new work, so it survives the discard, and
	// backs off as it would after any other failure.
	if e.dirty && !q.RetryOnAdd {
		delay := q.backoffLocked(e.item, at.decision.streak, at.jitter)
		e.delayRetry(at.endedAt.add(delay))
	}
	if q.phase == phaseOpen {
		e.delayRetry(at.endedAt.add(discardCooldown))
	}
	forget(q.Limiter, e.item)
}

// requeueAfterLocked implements RequeueAfter.
func (q *RateLimitingQueue[T]) requeueAfterLocked(at *attempt[T]) {
	e := at.entry
	if e.dirty {
		return // the next attempt will decide when to run again
	}
	if at.result.requeueAfter <= 0 {
		q.markUnfinishedLocked(e, e.attemptPriority())
		return
	}
	if q.admitLocked(1) {
		due := at.endedAt.add(at.result.requeueAfter)
		q.requeues.insert(e.item, e.group(), scheduledAdd{due: due, priority: e.attemptPriority()})
		q.timer.fireBy(due)
	}
}
