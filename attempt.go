package typedqueue

import "time"

// This file defines what the result of an attempt does to its item: decide
// chooses an action from that result and the item's history, and
// retries.record carries the action out. decide is a pure function, which the
// FIFOs use too.

// A history is what a queue remembers about an item's unsuccessful attempts.
type history struct {
	failures      int    // consecutive failures; RetryAfter does not reset it
	postponements int    // consecutive RetryAfter results
	err           error  // error of the last unsuccessful attempt
	group         string // of the item, for Snapshot
}

func (h history) empty() bool {
	return h.failures == 0 && h.postponements == 0
}

// A decision says how a queue must complete an attempt.
type decision struct {
	action action
	streak int // consecutive failures or postponements, including this one
}

// An action is what a queue does with an item after an attempt.
type action uint8

const (
	actionNone     action = iota // nothing, because the result is ignored
	actionForget                 // forget its failures, because it has succeeded
	actionPostpone               // try again after the requested delay
	actionRestore                // try again as if the attempt had not started
	actionRetry                  // count a failure and try again after a backoff
	actionDiscard                // give up
)

// noMaxAttempts is the value of maxAttempts that means no limit.
const noMaxAttempts = 0

// decide returns the decision for an unsuccessful attempt with result r on an
// item with history h, and the item's new history.
func decide(r *result, h history, maxAttempts int) (decision, history) {
	switch r.kind {
	case resultInterrupted:
		return decision{action: actionRestore}, h
	case resultPostponed:
		h.postponements++
		h.err = r.maskedErr()
		return decision{action: actionPostpone, streak: h.postponements}, h
	}

	failures := h.failures + 1
	if r.kind == resultTerminal || outOfAttempts(failures, maxAttempts) {
		return decision{action: actionDiscard, streak: failures}, history{}
	}
	return decision{action: actionRetry, streak: failures}, history{failures: failures, err: r.maskedErr()}
}

func outOfAttempts(failures, maxAttempts int) bool {
	return maxAttempts != noMaxAttempts && failures >= maxAttempts
}

// An attempt is one delivery of an item to a consumer.
type attempt[T comparable] struct {
	// Set when the item is dequeued.
	item   T
	waited time.Duration // for Queue.OnGet

	// result is nil for a plain success. Items that have failed together share it.
	result *result

	// Set when the result is recorded.
	recorded bool
	decision decision
	retryIn  time.Duration // until the item is ready again, if it will be
	worked   time.Duration // for Queue.OnDone
}

// succeeded reports whether the result is nil or RequeueAfter.
func (a *attempt[T]) succeeded() bool {
	return a.result == nil || a.result.kind == resultSuccess
}

// A retryPolicy says how to treat the failures of a consumer's attempts.
type retryPolicy struct {
	maxAttempts int
	retryOnAdd  bool // an Add ends the backoff
}

// A backoffSeed holds the inputs of a backoff that the items of a batch share,
// so that with the default backoff they are also retried together.
type backoffSeed struct {
	start  instant
	jitter float64 // in [0, 1)
}

// record acts on the result of a, whose item stays processing.
func (r *retries[T]) record(a *attempt[T], policy retryPolicy, seed backoffSeed) {
	info := r.q.attempts.get(a.item)
	switch {
	case info.canceled:
		// The result is ignored.
	case !a.succeeded():
		r.recordUnsuccessful(a, info.rank, policy, seed)
	case info.requeued:
		// The worker has called AddRateLimited and returned nil. Counting that
		// as a success would reset the backoff at every attempt.
	default:
		a.decision = decision{action: actionForget}
		r.stats.Succeeded++
		r.forget(a.item)
		if a.result != nil && a.result.requeue {
			r.requeueAfter(a.item, rank{group: info.rank.group}, a.result.requeueAfter)
		}
	}
}

// requeueAfter implements RequeueAfter.
func (r *retries[T]) requeueAfter(item T, rk rank, delay time.Duration) {
	switch {
	case r.q.dirty.Contains(item):
		// The next attempt will decide when to run again.
	case delay <= 0:
		// Unlike no hold at all, this one ends the item's cycle after a
		// shutdown; see setHold.
		r.markDirtyAndHold(item, rk, hold{end: now()})
	case r.q.admitLocked(1):
		r.q.periodicLocked().insert(item, rk, now().add(delay))
	}
}

// recordUnsuccessful implements record for an attempt that did not succeed.
func (r *retries[T]) recordUnsuccessful(a *attempt[T], rk rank, policy retryPolicy, seed backoffSeed) {
	d, h := decide(a.result, r.histories.get(a.item), policy.maxAttempts)
	h.group = rk.group

	// An Add during a discarded attempt is new work, so it survives the discard,
	// and backs off as it would after any other failure.
	addSurvives := d.action == actionDiscard && r.q.dirty.Contains(a.item)
	needsBackoff := d.action == actionRetry || (addSurvives && !policy.retryOnAdd)

	until := firmHold(seed.start.add(a.result.retryAfter))
	if needsBackoff {
		delay := r.chargeLimiter(a.item, d.streak, seed.jitter)
		until.end = max(until.end, seed.start.add(delay))
		if !policy.retryOnAdd {
			until.endIfAdd = until.end
		}
	}

	r.setHistory(a.item, h)
	switch d.action {
	case actionDiscard:
		r.discard(a.item, until.end)
	case actionRetry:
		r.countRetry()
		r.markDirtyAndHold(a.item, rk, until)
	case actionPostpone:
		r.stats.Postponed++
		r.markDirtyAndHold(a.item, rk, until)
	case actionRestore:
		r.markDirtyAndHold(a.item, rk, until)
	}

	a.decision = d
	if r.q.dirty.Contains(a.item) {
		a.retryIn = seed.start.until(r.holdOf(a.item).end)
	}
}

// discardCooldown is the minimum time between discarding an item and attempting
// it again. A discard resets the backoff, so without a cooldown an item that is
// added whenever it fails would be attempted in a busy loop.
const discardCooldown = time.Second

// discard gives up on item. If it is added again, it is held until at least
// notBefore.
func (r *retries[T]) discard(item T, notBefore instant) {
	r.stats.Discarded++
	if r.q.phase == phaseOpen {
		h := firmHold(max(notBefore, now().add(discardCooldown)))
		h.end = max(h.end, r.holdOf(item).end) // the worker may have called AddRateLimited
		r.setHold(item, h)
	}
	r.forget(item)
}
