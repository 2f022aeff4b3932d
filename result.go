package typedqueue

import (
	"cmp"
	"errors"
	"reflect"
	"slices"
	"time"
)

// This file defines what the error returned by an attempt means. Runner and Pop
// share two pure functions: classify turns the error into a result and, unless
// that is a success, decide combines it with the item's history to choose an
// action.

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

// A result is a classified error. The zero value is a plain success.
type result struct {
	err                 error
	kind                resultKind
	panicked            bool          // err contains a PanicError
	failedWhileStopping bool          // for resultInterrupted: err is more than a cancellation
	hasItemErrors       bool          // err contains an ItemErrors
	requeue             bool          // err contains a RequeueAfter
	requeueAfter        time.Duration // the shortest RequeueAfter, if requeue is set
	retryAfter          time.Duration // the longest RetryAfter, or zero
}

// anyItemErrors matches every instantiation of ItemErrors.
type anyItemErrors interface {
	error
	numErrors() int
}

// A markerMask is an error that counts as an ordinary failure whatever it
// wraps, because another queue has already obeyed the markers inside it.
type markerMask interface {
	masksMarkers()
}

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

// joinErrors is like errors.Join but returns a sole error unchanged.
func joinErrors(a, b error) error {
	if a == nil || b == nil {
		return cmp.Or(a, b)
	}
	return errors.Join(a, b)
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

// A maskedError wraps an error whose markers a queue has already obeyed.
// errors.Is and errors.As see through it, but classify does not.
type maskedError struct{ error }

func (e *maskedError) Unwrap() error { return e.error }
func (e *maskedError) masksMarkers() {}

// A history is what a queue remembers about an item's unsuccessful attempts.
type history struct {
	failures      int   // consecutive failures; RetryAfter does not reset it
	postponements int   // consecutive RetryAfter results
	err           error // error of the last unsuccessful attempt
}

func (h history) empty() bool {
	return h.failures == 0 && h.postponements == 0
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

// A decision says how a queue must complete an attempt.
type decision struct {
	action  action
	streak  int     // consecutive failures or postponements, including this one
	history history // replaces the item's history
}

// decide returns the decision for an unsuccessful attempt with result r on an
// item with history h. A maxAttempts of zero means no limit.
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
	outOfAttempts := maxAttempts > 0 && failures >= maxAttempts
	if r.kind == resultTerminal || outOfAttempts {
		return decision{action: actionDiscard, streak: failures}
	}
	h = history{failures: failures, err: r.maskedErr()}
	return decision{action: actionRetry, streak: failures, history: h}
}
