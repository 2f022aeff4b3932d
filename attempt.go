package typedqueue

import (
	"cmp"
	"slices"
	"time"
)

// This file defines what the result of an attempt does to its item. The pure
// function decide, which the FIFOs use too, chooses an action, and applyLocked
// carries it out.

// An attempt is one delivery of an item to a Runner's worker.
type attempt[T comparable] struct {
	item   T
	entry  *entry[T]     // guarded by the queue's mutex
	waited time.Duration // for Queue.OnGet
	worked time.Duration // for Queue.OnDone

	// outcome is nil if the call returned nil, which keeps the usual case cheap.
	*outcome
}

// An outcome says how an attempt ended, and what the queue did about it.
type outcome struct {
	// Set by the worker. Items that fail in one call have the same endedAt and
	// jitter, so with the default backoff they are also retried together.
	result    result
	batchWide bool // the item has no error of its own in an ItemErrors
	stopping  bool // the run had been canceled when the call returned
	suspects  int  // size of the batch, if it had an ordinary failure as a whole
	endedAt   instant
	jitter    float64 // in [0, 1)

	// Set when the attempt is settled.
	decision decision
	retryIn  time.Duration // for Failure.RetryIn
}

// succeeded reports whether the call returned nil or RequeueAfter for the item.
func (a *attempt[T]) succeeded() bool {
	return a.outcome == nil || a.result.kind == resultSuccess
}

// failed reports whether a settled attempt counted as a failure.
func (a *attempt[T]) failed() bool {
	return !a.succeeded() && (a.decision.action == actionRetry || a.decision.action == actionDiscard)
}

// failure describes a settled attempt that has failed.
func (a *attempt[T]) failure() Failure[T] {
	return Failure[T]{
		Item:      a.item,
		Err:       a.result.maskedErr(),
		Attempt:   a.decision.streak,
		RetryIn:   a.retryIn,
		Discarded: a.decision.action == actionDiscard,
	}
}

// itemsOf returns the items of batch in a new slice.
func itemsOf[T comparable](batch []attempt[T]) []T {
	items := make([]T, len(batch))
	for i := range items {
		items[i] = batch[i].item
	}
	return items
}

// markInterrupted makes the items of batch return to the queue without a failure.
func markInterrupted[T comparable](batch []attempt[T]) {
	for i := range batch {
		batch[i].outcome = &outcome{result: result{kind: resultInterrupted}}
	}
}

// settleLocked acts on the result of an attempt that is still in flight.
func (q *RateLimitingQueue[T]) settleLocked(a *attempt[T], maxAttempts int) {
	if a.succeeded() {
		q.stats.Succeeded++
		q.setHistoryLocked(a.entry, history{})
		forget(q.Limiter, a.item)
		if a.outcome != nil && a.result.requeue {
			q.requeueAfterLocked(a)
		}
		return
	}

	limit := maxAttempts
	if a.suspects > 1 && maxAttempts > 1 {
		limit = noMaxAttempts // another item may be to blame
	}
	a.decision = decide(&a.result, a.entry.history(), limit)
	a.retryIn = q.applyLocked(a)
	if a.decision.action == actionRetry {
		a.entry.ensureExtra().suspects = a.suspects
	}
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
	actionIgnore   action = iota // nothing, because the attempt was canceled
	actionPostpone               // try again after the requested delay
	actionRestore                // try again as if the attempt had not started
	actionRetry                  // count a failure and try again after a backoff
	actionDiscard                // give up
)

// A history is what a queue remembers about an item's unsuccessful attempts.
type history struct {
	failures      int   // consecutive failures; RetryAfter does not reset it
	postponements int   // consecutive RetryAfter results
	err           error // error of the last unsuccessful attempt
}

func (h history) empty() bool {
	return h.failures == 0 && h.postponements == 0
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
		q.markUnfinishedLocked(e, 0)
		return
	}
	if q.admitLocked(1) {
		due := a.endedAt.add(a.result.requeueAfter)
		q.deadlines.requeues.insert(e.item, e.group(), scheduledAdd{due: due})
		q.timer.fireBy(due)
	}
}

// A discardLog holds the items that were discarded and have not succeeded since.
// It is guarded by the queue's mutex. The zero value is empty.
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
