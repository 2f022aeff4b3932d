package typedqueue

import (
	"reflect"
	"slices"
	"time"
)

// This file defines what an attempt's error does to its item, in three steps:
// classify turns the error into a result, decide combines that with the item's
// history to choose an action, and applyLocked carries the action out. The first
// two are pure functions, which the FIFOs use too.

// An attempt is one delivery of an item to a Runner's worker.
type attempt[T comparable] struct {
	// Set by the dispatcher at the start.
	item   T
	entry  *entry[T]     // guarded by the queue's mutex
	waited time.Duration // for Queue.OnGet

	// Set by the worker, unless the call returned nil. Items that fail in one
	// call have the same endedAt and jitter, so with the default backoff they
	// are also retried together.
	result          result
	batchWide       bool // the item has no error of its own in an ItemErrors
	stopping        bool // the run had been canceled when the call returned
	failedBatchSize int  // zero unless the batch failed as a whole
	endedAt         instant
	jitter          float64 // in [0, 1)

	// Set by the dispatcher when it settles the attempt.
	decision decision
	retryIn  time.Duration // for Failure.RetryIn
	worked   time.Duration // for Queue.OnDone
}

// succeeded reports whether the call returned nil or RequeueAfter for the item.
func (a *attempt[T]) succeeded() bool {
	return a.result.kind == resultSuccess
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

// A result is a classified error. The zero value is a plain success.
type result struct {
	err           error
	kind          resultKind
	panicked      bool          // err contains a PanicError
	unexpected    bool          // for resultInterrupted: err is more than the cancellation
	hasItemErrors bool          // err contains an ItemErrors
	requeue       bool          // err contains a RequeueAfter
	requeueAfter  time.Duration // the shortest RequeueAfter, if requeue is set
	retryAfter    time.Duration // the longest RetryAfter, or zero
}

// A resultKind is the way an attempt ended. The constants are in order of
// precedence: among joined errors, the greatest kind wins.
type resultKind uint8

const (
	resultSuccess     resultKind = iota // nil or RequeueAfter
	resultPostponed                     // RetryAfter
	resultInterrupted                   // cut short because a Runner is stopping
	resultFailure                       // an ordinary error or a panic
	resultTerminal                      // Terminal
)

// defaultRetryAfter replaces a RetryAfter delay that is not positive, so that a
// missing Retry-After header does not cause a busy loop.
const defaultRetryAfter = time.Second

// classify interprets the markers (Terminal, RetryAfter and RequeueAfter) in
// err. It walks the error tree itself, because errors.As would look beneath the
// outermost marker and would depend on the order of a join. It may panic if err
// is a nil pointer.
func classify(err error) result {
	r := result{kind: resultFailure}
	switch err := err.(type) {
	case nil:
		r.kind = resultSuccess
	case *TerminalError:
		r.kind = resultTerminal
	case *RetryAfterError:
		r = result{kind: resultPostponed, retryAfter: err.Delay}
		if err.Delay <= 0 {
			r.retryAfter = defaultRetryAfter
		}
	case *RequeueAfterError:
		r = result{kind: resultSuccess, requeue: true, requeueAfter: err.Delay}
	case *PanicError:
		r.panicked = true
	case anyItemErrors:
		r.hasItemErrors = true

		// An empty ItemErrors is a success. A struct that embeds one matches
		// this case too, but is an error in its own right.
		if reflect.TypeOf(err).Kind() == reflect.Map && err.numErrors() == 0 {
			r.kind = resultSuccess
		}
	default:
		if wrapped := unwrapPlain(err); len(wrapped) > 0 {
			r = classify(wrapped[0])
			for _, other := range wrapped[1:] {
				r = r.join(classify(other))
			}
		}
	}
	r.err = err
	return r
}

// unwrapPlain returns the errors that err wraps if it is a plain wrapper or
// join. It returns nil if err has a meaning of its own, which hides theirs.
func unwrapPlain(err error) []error {
	var wrapped []error
	switch err := err.(type) {
	case *TerminalError, *RetryAfterError, *PanicError, anyItemErrors, markerMask:
		return nil
	case interface{ Unwrap() error }:
		wrapped = []error{err.Unwrap()}
	case interface{ Unwrap() []error }:
		wrapped = slices.Clone(err.Unwrap())
	}
	return slices.DeleteFunc(wrapped, func(err error) bool { return err == nil })
}

// join combines two results that apply to the same attempt. It keeps r.err.
func (r result) join(other result) result {
	r.kind = max(r.kind, other.kind)
	r.panicked = r.panicked || other.panicked
	r.hasItemErrors = r.hasItemErrors || other.hasItemErrors
	r.retryAfter = max(r.retryAfter, other.retryAfter)
	if other.requeue && (!r.requeue || other.requeueAfter < r.requeueAfter) {
		r.requeue = true
		r.requeueAfter = other.requeueAfter
	}
	return r
}

// maskedErr returns r.err in a form that another queue treats as an
// ordinary failure. An error that already is one is returned unchanged.
func (r result) maskedErr() error {
	if r.kind == resultTerminal || r.retryAfter > 0 || r.requeue || r.hasItemErrors {
		return &maskedError{r.err}
	}
	return r.err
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
