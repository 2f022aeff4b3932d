package typedqueue

import "time"

// This file defines what the error returned by an attempt means. Runner and Pop
// both call classify and then decide, which are pure functions.

// An outcome is the way an attempt ended. The constants are in order of
// precedence: among joined errors, the greatest outcome wins.
type outcome uint8

const (
	outcomeSuccess     outcome = iota // nil or RequeueAfter
	outcomePostponed                  // RetryAfter
	outcomeInterrupted                // cut short because a Runner is stopping
	outcomeFailure                    // an ordinary error or a panic
	outcomeTerminal                   // Terminal, or too many failures
)

// defaultRetryAfter replaces a RetryAfter delay that is not positive, so that a
// missing Retry-After header does not cause a busy loop.
const defaultRetryAfter = time.Second

// A result is a classified error. The zero value is a plain success.
type result struct {
	err          error
	outcome      outcome
	panicked     bool          // err contains a PanicError
	perItem      bool          // err contains an ItemErrors
	requeue      bool          // err contains a RequeueAfter
	requeueAfter time.Duration // the shortest RequeueAfter, if requeue is set
	retryAfter   time.Duration // the longest RetryAfter, or zero
}

// anyItemErrors matches every instantiation of ItemErrors.
type anyItemErrors interface {
	error
	numErrors() int
}

// classify interprets the markers (Terminal, RetryAfter and RequeueAfter) in
// err. It calls err's Unwrap method, so it may panic if err is a nil pointer.
func classify(err error) result {
	return classifyExcept(err, func(anyItemErrors) bool { return false })
}

// classifyExcept is like classify but leaves out each ItemErrors for which skip
// returns true. It walks the error tree itself, because errors.As would look
// beneath the outermost marker and would depend on the order of a join.
func classifyExcept(err error, skip func(anyItemErrors) bool) result {
	r := result{outcome: outcomeFailure}
	switch err := err.(type) {
	case nil:
		r.outcome = outcomeSuccess
	case *TerminalError:
		r.outcome = outcomeTerminal
	case *RetryAfterError:
		r = result{outcome: outcomePostponed, retryAfter: err.Delay}
		if err.Delay <= 0 {
			r.retryAfter = defaultRetryAfter
		}
	case *RequeueAfterError:
		r = result{outcome: outcomeSuccess, requeue: true, requeueAfter: err.Delay}
	case *PanicError:
		r.panicked = true
	case anyItemErrors:
		r.perItem = true
		if skip(err) || err.numErrors() == 0 {
			r.outcome = outcomeSuccess
		}
	case interface{ hidesMarkers() }:
		// An ordinary failure, whatever it wraps.
	case interface{ Unwrap() error }:
		r = classifyWrapper([]error{err.Unwrap()}, skip)
	case interface{ Unwrap() []error }:
		r = classifyWrapper(err.Unwrap(), skip)
	}
	r.err = err
	return r
}

// classifyWrapper classifies an error by the errors that it wraps.
func classifyWrapper(wrapped []error, skip func(anyItemErrors) bool) result {
	var r result
	wrapsNothing := true
	for _, err := range wrapped {
		if err != nil {
			r = r.join(classifyExcept(err, skip))
			wrapsNothing = false
		}
	}
	if wrapsNothing {
		return result{outcome: outcomeFailure}
	}
	return r
}

// join combines two results that apply to the same attempt. It keeps r.err.
func (r result) join(other result) result {
	r.outcome = max(r.outcome, other.outcome)
	r.panicked = r.panicked || other.panicked
	r.perItem = r.perItem || other.perItem
	r.retryAfter = max(r.retryAfter, other.retryAfter)
	if other.requeue && (!r.requeue || other.requeueAfter < r.requeueAfter) {
		r.requeue = true
		r.requeueAfter = other.requeueAfter
	}
	return r
}

// handledErr returns r.err in a form that another queue treats as an ordinary
// failure. An error that already is one is returned unchanged.
func (r result) handledErr() error {
	if r.outcome == outcomeTerminal || r.retryAfter > 0 || r.requeue || r.perItem {
		return &handledError{r.err}
	}
	return r.err
}

// A handledError wraps an error whose markers a queue has already obeyed.
// errors.Is and errors.As see through it, but classify does not.
type handledError struct{ error }

func (e *handledError) Unwrap() error { return e.error }
func (e *handledError) hidesMarkers() {}

// A history is what a queue remembers about an item's unsuccessful attempts.
type history struct {
	failures      int   // consecutive failures; RetryAfter does not reset it
	postponements int   // consecutive RetryAfter results
	err           error // the latest of either, if known
}

func (h history) empty() bool {
	return h.failures == 0 && h.postponements == 0
}

// A decision says how a queue must complete an attempt.
type decision struct {
	outcome outcome // the result's outcome, with maxAttempts taken into account
	streak  int     // consecutive failures or postponements, including this one
	history history // replaces the item's history
}

// decide returns the decision for an attempt with result r on an item with
// history h. A maxAttempts of zero means no limit.
func decide(r *result, h history, maxAttempts int) decision {
	switch r.outcome {
	case outcomeSuccess:
		return decision{outcome: outcomeSuccess}
	case outcomeInterrupted:
		return decision{outcome: outcomeInterrupted, history: h}
	case outcomePostponed:
		h.postponements++
		h.err = r.handledErr()
		return decision{outcome: outcomePostponed, streak: h.postponements, history: h}
	}

	failures := h.failures + 1
	outOfAttempts := maxAttempts > 0 && failures >= maxAttempts
	if r.outcome == outcomeTerminal || outOfAttempts {
		return decision{outcome: outcomeTerminal, streak: failures}
	}
	h = history{failures: failures, err: r.handledErr()}
	return decision{outcome: outcomeFailure, streak: failures, history: h}
}
