package typedqueue

import "time"

// An attempt is one delivery of an item to a Runner's worker.
type attempt[T comparable] struct {
	item   T
	entry  *entry[T]     // nil once the attempt is completed
	waited time.Duration // for Queue.OnGet
	worked time.Duration // for Queue.OnDone

	// outcome is nil if the call returned nil, which keeps the usual case cheap.
	*outcome
}

// An outcome says how an attempt ended, and what the queue did about it.
type outcome struct {
	// Set by the worker. Items that fail together have the same endedAt and
	// jitter, so with the default backoff they are also retried together.
	result    result
	batchWide bool // the item has no error of its own in an ItemErrors
	stopping  bool // the run had been canceled when the call returned
	endedAt   instant
	jitter    float64 // in [0, 1)

	// Set by the queue on completion.
	decision decision
	retryIn  time.Duration // for Failure.RetryIn
}

// succeeded reports whether the call returned nil or RequeueAfter for the item.
func (a *attempt[T]) succeeded() bool {
	return a.outcome == nil || a.result.kind == resultSuccess
}

// failure describes a completed attempt that has failed.
func (a *attempt[T]) failure() Failure[T] {
	return Failure[T]{
		Item:      a.item,
		Err:       a.result.maskedErr(),
		Attempt:   a.decision.streak,
		RetryIn:   a.retryIn,
		Discarded: a.decision.action == actionDiscard,
	}
}

// succeedLocked records the success of an attempt that is still in flight.
func (q *RateLimitingQueue[T]) succeedLocked(a *attempt[T]) {
	q.stats.Succeeded++
	q.setHistoryLocked(a.entry, history{})
	forget(q.Limiter, a.item)
	if a.outcome != nil && a.result.requeue {
		q.requeueAfterLocked(a)
	}
}

// applyLocked carries out the decision for any other attempt in flight. It
// returns the time until the item is retried, or zero if it will not be.
func (q *RateLimitingQueue[T]) applyLocked(a *attempt[T]) (retryIn time.Duration) {
	e := a.entry
	q.setHistoryLocked(e, a.decision.history)

	switch a.decision.action {
	case actionPostpone:
		q.stats.Postponed++
		q.markUnfinishedLocked(e, e.attemptPriority())
	case actionRestore:
		q.markUnfinishedLocked(e, e.attemptPriority())
	case actionRetry:
		delay := q.chargeLimiterLocked(e.item, a.decision.streak, a.jitter)
		q.retryLocked(e, e.attemptPriority(), a.endedAt.add(delay))
	case actionDiscard:
		q.discardLocked(a)
	}

	if a.result.retryAfter > 0 {
		e.extendHardBackoff(a.endedAt.add(a.result.retryAfter))
	}
	if !e.dirty || q.phase != phaseOpen {
		return 0
	}
	return a.endedAt.until(e.delays().notBefore())
}

// discardCooldown is the minimum time between discarding an item and attempting
// it again. A discard resets the backoff, so without a cooldown an item that is
// added whenever it fails would be attempted in a busy loop.
const discardCooldown = time.Second

// discardLocked gives up on the item of a failed attempt.
func (q *RateLimitingQueue[T]) discardLocked(a *attempt[T]) {
	e := a.entry
	q.stats.Discarded++

	// An Add during the attempt is new work, so it survives the discard, and
	// backs off as it would after any other failure.
	if e.dirty && !q.RetryOnAdd {
		delay := q.chargeLimiterLocked(e.item, a.decision.streak, a.jitter)
		e.extendHardBackoff(a.endedAt.add(delay))
	}
	if q.phase == phaseOpen {
		e.extendHardBackoff(a.endedAt.add(discardCooldown))
	}
	forget(q.Limiter, e.item)
}

// requeueAfterLocked implements RequeueAfter.
func (q *RateLimitingQueue[T]) requeueAfterLocked(a *attempt[T]) {
	e := a.entry
	if e.dirty {
		return // the next attempt will decide when to run again
	}
	if a.result.requeueAfter <= 0 {
		q.markUnfinishedLocked(e, e.attemptPriority())
		return
	}
	if q.admitLocked(1) {
		due := a.endedAt.add(a.result.requeueAfter)
		q.deadlines.requeues.insert(e.item, e.group(), scheduledAdd{due: due, priority: e.attemptPriority()})
		q.timer.fireBy(due)
	}
}
