package typedqueue

import (
	"context"
	"errors"
	"math/rand/v2"
)

var errNoTokens = errors.New("typedqueue: Runner.RateLimit no longer grants tokens")

// A worker is one goroutine of a pool. It treats a call to Process as a batch
// of one.
type worker[T comparable] struct {
	pool     *pool[T]
	config   *Runner[T]
	consumer consumer[T]
	watchdog *watchdog[T]
}

func newWorker[T comparable](p *pool[T]) *worker[T] {
	w := &worker[T]{
		pool:   p,
		config: &p.config,
		consumer: consumer[T]{
			queue:       p.config.Queue,
			batchSize:   p.config.BatchSize,
			maxAttempts: p.config.MaxAttempts,
			discards:    p.discards,
		},
	}
	w.watchdog = newWatchdog(w.logSlowCall)
	return w
}

// run processes items until the run ends.
func (w *worker[T]) run() {
	defer w.watchdog.stop()
	catchGoexit(w.loop, w.abandon)
}

func (w *worker[T]) loop() {
	for w.start() {
		w.process()
		w.complete()
		w.report()
	}
}

// start blocks until the worker has attempts in flight. It reports false if the
// worker should exit instead.
func (w *worker[T]) start() bool {
	switch {
	case len(w.consumer.inFlight) > 0:
		return true // complete has already started them
	case w.config.RateLimit != nil:
		return w.startWithToken()
	default:
		return w.consumer.start(w.pool.dequeueCtx)
	}
}

// complete completes the attempts in flight. It may also start the next ones,
// unless they need a token first.
func (w *worker[T]) complete() {
	if w.config.RateLimit != nil {
		w.consumer.complete()
	} else {
		w.consumer.completeAndTryStart(w.pool.dequeueCtx)
	}
}

// abandon aborts the run after a callback has called runtime.Goexit, and
// returns the worker's items to the queue.
func (w *worker[T]) abandon() {
	w.pool.abort(errGoexit)
	w.interrupt()
	w.consumer.complete()
	w.report()
}

// startWithToken is like start but also waits for a token from RateLimit.
//
// It takes the token only once an item is ready, and one worker at a time.
// Otherwise idle workers would each hold a token and later spend them all at
// once. It dequeues last, so that a waiting item can still be deduplicated,
// canceled or overtaken.
func (w *worker[T]) startWithToken() bool {
	w.pool.tokenSem <- struct{}{}
	defer func() { <-w.pool.tokenSem }()

	ctx := w.pool.dequeueCtx
	for w.consumer.waitReady(ctx) && w.waitToken() {
		if w.consumer.tryStart(ctx) {
			return true
		}
		// The item has gone. Forfeit the token rather than block holding it.
	}
	return false
}

// waitToken waits for a token and reports whether it got one. It does not use
// RateLimit.Wait, which gives up early if the context has a deadline.
func (w *worker[T]) waitToken() bool {
	token := w.config.RateLimit.Reserve()
	delay := token.Delay()
	if !token.OK() || w.config.RateLimit.Limit() <= 0 {
		token.Cancel()
		w.pool.abort(errNoTokens)
		return false
	}
	if delay > 0 && !sleep(w.pool.dequeueCtx, delay) {
		token.Cancel()
		return false
	}
	return true
}

// process makes one call and sets the result of each attempt.
func (w *worker[T]) process() {
	if onGet := w.config.Queue.OnGet; onGet != nil {
		for _, a := range w.consumer.inFlight {
			onGet(a.item, a.waited)
		}
	}
	if w.pool.runCtx.Err() != nil {
		w.interrupt()
		return
	}

	ctx := w.pool.callCtx
	if w.config.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, w.config.Timeout, w.pool.errTimeout)
		defer cancel()
	}

	// setResults runs inside catchPanic because the error's methods may panic.
	w.watchdog.begin(w.consumer.inFlight[0].item)
	panicErr := catchPanic(func() {
		if err := w.call(ctx); err != nil {
			w.setResults(ctx, err)
		}
	})
	w.watchdog.end()
	if panicErr != nil {
		w.setResults(ctx, panicErr)
	}
}

func (w *worker[T]) call(ctx context.Context) error {
	if w.config.Process != nil {
		return w.config.Process(ctx, w.consumer.inFlight[0].item)
	}
	return w.config.ProcessBatch(ctx, w.items())
}

// items returns the items of the attempts in flight, in a new slice.
func (w *worker[T]) items() []T {
	items := make([]T, len(w.consumer.inFlight))
	for i := range items {
		items[i] = w.consumer.inFlight[i].item
	}
	return items
}

// interrupt sets the results so that the items are retried without a failure.
func (w *worker[T]) interrupt() {
	for i := range w.consumer.inFlight {
		w.consumer.inFlight[i].result = result{outcome: outcomeInterrupted}
	}
}

// setResults sets the results for a call with context ctx that returned err.
func (w *worker[T]) setResults(ctx context.Context, err error) {
	var itemErrs ItemErrors[T]
	if w.config.ProcessBatch != nil {
		itemErrs = make(ItemErrors[T])
		_, err = extractItemErrors(itemErrs, err)
		w.logStrayErrors(itemErrs)
	}

	endedAt := now()
	stopping := w.pool.runCtx.Err() != nil
	interrupted := stopping && context.Cause(ctx) != w.pool.errTimeout
	batchResult := w.classify(err, interrupted)
	batchJitter := rand.Float64()

	for i := range w.consumer.inFlight {
		a := &w.consumer.inFlight[i]
		a.endedAt = endedAt
		a.stopping = stopping
		if itemErr := itemErrs[a.item]; itemErr != nil {
			a.result = w.classify(joinErrors(itemErr, err), interrupted)
			a.jitter = rand.Float64()
		} else {
			a.result = batchResult
			a.jitter = batchJitter
			a.batchWide = true
		}
	}
}

// classify classifies err. An ordinary error does not count as a failure if the
// call was interrupted, since the item may not be to blame.
func (w *worker[T]) classify(err error, interrupted bool) result {
	r := classify(err)
	if interrupted && r.outcome == outcomeFailure && !r.panicked {
		r.outcome = outcomeInterrupted
		if w.causedByCancellation(err) {
			r.err = nil // not worth logging
		}
	}
	return r
}

// causedByCancellation reports whether err, returned by a call after the run
// was canceled, reflects that cancellation and nothing else.
func (w *worker[T]) causedByCancellation(err error) bool {
	if w.config.GracePeriod > 0 && w.pool.callCtx.Err() == nil {
		return false // the call itself has not been canceled yet
	}

	var join interface{ Unwrap() []error }
	if errors.As(err, &join) {
		for _, part := range join.Unwrap() {
			if !w.causedByCancellation(part) {
				return false
			}
		}
	}
	return errors.Is(err, context.Canceled) || errors.Is(err, context.Cause(w.pool.runCtx))
}
