package typedqueue

import "time"

// This file defines what the result of an attempt does to its item: decide
// chooses an action from that result and the item's history, and applyLocked
// carries the action out. decide is a pure function, which the FIFOs use too.

// An attempt is one delivery of an item to a Runner's worker.
type attempt[T comparable] struct {
	// Set when the item is dequeued.
	item   T
	entry  *entry[T]     // guarded by the queue's mutex
	waited time.Duration // for Queue.OnGet

	// Set after the call, unless it returned nil. Items that fail in one
	// call have the same endedAt and jitter, so with the default backoff they
	// are also retried together.
	result          result
	batchWide       bool // the item has no error of its own in an ItemErrors
	stopping        bool // the run had been canceled when the call returned
	failedBatchSize int  // zero unless the batch failed as a whole
	endedAt         instant
	jitter          float64 // in [0, 1)

	// Set when the result is recorded in the queue.
	recorded bool
	decision decision
	retryIn  time.Duration // for Failure.RetryIn
	worked   time.Duration // for Queue.OnDone
}

// succeeded reports whether the call returned nil or RequeueAfter for the item.
func (a *attempt[T]) succeeded() bool {
	return a.result.kind == resultSuccess
}

// failed reports whether the queue has counted the attempt as a failure.
func (a *attempt[T]) failed() bool {
	return a.decision.action == actionRetry || a.decision.action == actionDiscard
}

// failure describes an attempt that has failed.
func (a *attempt[T]) failure() Failure[T] {
	return Failure[T]{
		Item:      a.item,
		Err:       a.result.maskedErr(),
		Attempt:   a.decision.streak,
		RetryIn:   a.retryIn,
		Discarded: a.decision.action == actionDiscard,
	}
}

// recordAttemptLocked acts on the result of a, whose item stays processing.
func (q *RateLimitingQueue[T]) recordAttemptLocked(a *attempt[T], maxAttempts int) {
	if a.succeeded() {
		q.succeedLocked(a)
		return
	}
	a.decision = decide(&a.result, a.entry.history(), maxAttempts)
	a.retryIn = q.applyLocked(a)
}

// noMaxAttempts is the value of maxAttempts that means no limit.
const noMaxAttempts = 0

// decide returns the decision for an unsuccessful attempt with result r on an
// item with history h.
func decide(r *result, h history, maxAttempts int) decision {
	switch r.kind {
	case resultInterrupted:
		return decision{action: actionRestore, history: h}
	case resultPostponed:
		h.postponements++
		h.err = r.maskedErr()
		return decision{action: actionPostpone, streak: h.postponements, history: h}
	}

	failures := h.failures + 1
	outOfAttempts := maxAttempts != noMaxAttempts && failures >= maxAttempts
	if r.kind == resultTerminal || outOfAttempts {
		return decision{action: actionDiscard, streak: failures}
	}
	h = history{failures: failures, err: r.maskedErr()}
	return decision{action: actionRetry, streak: failures, history: h}
}

// A decision says how a queue must complete an attempt.
type decision struct {
	action  action
	streak  int     // consecutive failures or postponements, including this one
	history history // replaces the item's history
}

// An action is what a queue does with an item after an unsuccessful attempt.
type action uint8

const (
	actionNone     action = iota // nothing, because the attempt succeeded or was canceled
	actionPostpone               // try again after the requested delay
	actionRestore                // try again as if the attempt had not started
	actionRetry                  // count a failure and try again after a backoff
	actionDiscard                // give up
)

// succeedLocked records the success of an attempt.
func (q *RateLimitingQueue[T]) succeedLocked(a *attempt[T]) {
	q.stats.Succeeded++
	q.setHistoryLocked(a.entry, history{})
	forget(q.Limiter, a.item)
	if a.result.requeue {
		q.requeueAfterLocked(a)
	}
}

// requeueAfterLocked implements RequeueAfter.
func (q *RateLimitingQueue[T]) requeueAfterLocked(a *attempt[T]) {
	e := a.entry
	if e.dirty {
		return // the next attempt will decide when to run again
	}
	if a.result.requeueAfter <= 0 {
		q.markUnfinishedLocked(e, 0)
		return
	}
	if q.admitLocked(1) {
		due := a.endedAt.add(a.result.requeueAfter)
		q.deadlines.requeues.insert(e.item, e.group(), scheduledAdd{due: due})
		q.timer.fireBy(due)
	}
}

// applyLocked carries out the decision for an unsuccessful attempt. It returns
// the time until the item is retried, or zero if it will not be.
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
		e.ensureExtra().lastFailedBatchSize = a.failedBatchSize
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
