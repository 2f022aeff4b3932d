package informer

import (
	"context"
	"errors"
	"time"

	"example.com/typedqueue"
)

// The backoff of a failing Source. With jitter it reaches one minute.
const (
	sourceBaseBackoff = time.Second
	sourceMaxBackoff  = 40 * time.Second
	sourceJitter      = 0.5
)

// A retrier spaces out the calls to a Source according to their errors.
//
// Each call is an attempt on the only key of a FIFO. Pop waits out the backoff
// and obeys Terminal and RetryAfter, however they are wrapped or joined, so a
// Source's errors follow the same rules as those of any queue.
type retrier struct {
	fifo    *typedqueue.FIFO[unit, unit]
	limiter *recordingLimiter
}

// A unit is a key or an object that carries no information.
type unit struct{}

func newSingleKeyFIFO() *typedqueue.FIFO[unit, unit] {
	return typedqueue.NewFIFO(func(unit) unit { return unit{} })
}

// newRetrier returns a retrier, which the caller must stop.
func newRetrier() *retrier {
	exponential := typedqueue.NewItemExponentialFailureRateLimiter[unit](sourceBaseBackoff, sourceMaxBackoff)
	limiter := &recordingLimiter{RateLimiter: typedqueue.NewWithJitterRateLimiter(exponential, sourceJitter)}

	fifo := newSingleKeyFIFO()
	fifo.Limiter = limiter
	return &retrier{fifo: fifo, limiter: limiter}
}

// An outcome describes how a call ended.
type outcome struct {
	err      error // nil for a success; an ordinary error to any queue
	panicked bool
	terminal bool
	retryIn  time.Duration // for the log
}

// call waits as long as the previous outcome requires, and then calls f. If ctx
// is done first, the outcome is ctx.Err().
func (r *retrier) call(ctx context.Context, f func() error) outcome {
	r.limiter.last = 0
	r.fifo.Add(unit{})
	err := catchPanic(func() error {
		return r.fifo.Pop(ctx, func(_, _ unit, _ bool) error { return f() })
	})

	o := outcome{err: err, terminal: r.fifo.Stats().Discarded > 0}
	_, o.panicked = err.(*typedqueue.PanicError)
	o.retryIn = r.limiter.last
	if !o.terminal && !o.panicked {
		o.retryIn = max(o.retryIn, requestedDelay(err))
	}
	return o
}

// requestedDelay returns the delay of the first RetryAfter in err, or zero if
// there is none. It serves only the log: the FIFO decides how long to wait.
func requestedDelay(err error) time.Duration {
	var retryAfter *typedqueue.RetryAfterError
	if !errors.As(err, &retryAfter) {
		return 0
	}
	if retryAfter.Delay <= 0 {
		return time.Second // as documented at RetryAfter
	}
	return retryAfter.Delay
}

// resetBackoff makes the next failure count as the first.
func (r *retrier) resetBackoff() {
	r.fifo.Forget(unit{})
}

// stop releases the timer of a backoff.
func (r *retrier) stop() {
	r.fifo.ShutDown()
}

// A recordingLimiter remembers the last backoff that it has returned. Only the
// goroutine that calls Pop uses it.
type recordingLimiter struct {
	typedqueue.RateLimiter[unit]
	last time.Duration
}

func (l *recordingLimiter) When(key unit) time.Duration {
	l.last = l.RateLimiter.When(key)
	return l.last
}
