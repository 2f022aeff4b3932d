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
	*pool[T]
	dequeueCtx context.Context // done when no more attempts may start
	callCtx    context.Context // passed to Process and ProcessBatch
	work       assignment[T]
	watchdog   *watchdog[T]
}

func newWorker[T comparable](dequeueCtx, callCtx context.Context, p *pool[T]) *worker[T] {
	w := &worker[T]{
		pool:       p,
		dequeueCtx: dequeueCtx,
		callCtx:    callCtx,
		work:       assignment[T]{maxAttempts: p.MaxAttempts, discarded: p.discarded},
	}
	w.watchdog = newWatchdog(w.logSlowCall)
	return w
}

// run processes items until the run ends.
func (w *worker[T]) run() {
	defer w.watchdog.stop()

	catchGoexit(w.loop, func() {
		// After the abort, run only returns the unfinished items to the queue.
		// That calls OnDone, which may call Goexit again.
		w.abort(errGoexit)
		w.interrupt()
		w.run()
	})
}

func (w *worker[T]) loop() {
	limit := w.BatchSize
	if w.RateLimit != nil {
		limit = 0 // only acquireWithToken may start attempts
	}

	for {
		w.Queue.advance(w.dequeueCtx, &w.work, limit)
		if len(w.work.completed) > 0 {
			w.report()
			continue
		}
		if len(w.work.inFlight) == 0 && !w.acquire() {
			return
		}
		w.process()
	}
}

// acquire blocks until it has started at least one attempt. It reports false if
// the worker should exit instead.
func (w *worker[T]) acquire() bool {
	if w.RateLimit != nil {
		return w.acquireWithToken()
	}
	return w.Queue.acquire(w.dequeueCtx, &w.work, w.BatchSize)
}

// acquireWithToken is like acquire but also waits for a token from RateLimit.
//
// It takes the token only once an item is ready, and one worker at a time.
// Otherwise idle workers would each hold a token and later spend them all at
// once. It dequeues last, so that a waiting item can still be deduplicated,
// canceled or overtaken.
func (w *worker[T]) acquireWithToken() bool {
	w.tokenWaiter <- struct{}{}
	defer func() { <-w.tokenWaiter }()

	for len(w.work.inFlight) == 0 {
		if !w.Queue.acquire(w.dequeueCtx, &w.work, 0) || !w.waitToken() {
			return false
		}
		// If the item has gone, forfeit the token rather than block holding it.
		w.Queue.advance(w.dequeueCtx, &w.work, w.BatchSize)
	}
	return true
}

// waitToken waits for a token and reports whether it got one. It does not use
// RateLimit.Wait, which gives up early if the context has a deadline.
func (w *worker[T]) waitToken() bool {
	token := w.RateLimit.Reserve()
	delay := token.Delay()
	if !token.OK() || w.RateLimit.Limit() <= 0 {
		token.Cancel()
		w.abort(errNoTokens)
		return false
	}
	if delay > 0 && !sleep(w.dequeueCtx, delay) {
		token.Cancel()
		return false
	}
	return true
}

// process makes one call and sets the result of each attempt.
func (w *worker[T]) process() {
	if onGet := w.Queue.OnGet; onGet != nil {
		for _, at := range w.work.inFlight {
			onGet(at.item, at.waited)
		}
	}
	if w.ctx.Err() != nil {
		w.interrupt()
		return
	}

	ctx := w.callCtx
	if w.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, w.Timeout, w.errTimeout)
		defer cancel()
	}

	// setResults is covered too, because it calls the methods of the error.
	w.watchdog.begin(w.work.inFlight[0].item)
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
	if w.Process != nil {
		return w.Process(ctx, w.work.inFlight[0].item)
	}
	return w.ProcessBatch(ctx, w.items())
}

// items returns the items of the attempts in flight, in a new slice.
func (w *worker[T]) items() []T {
	items := make([]T, len(w.work.inFlight))
	for i := range items {
		items[i] = w.work.inFlight[i].item
	}
	return items
}

// interrupt sets the results so that the items are requeued without a failure.
func (w *worker[T]) interrupt() {
	for i := range w.work.inFlight {
		w.work.inFlight[i].result = result{outcome: outcomeInterrupted}
	}
}

// setResults sets the results for a call with context ctx that returned err.
func (w *worker[T]) setResults(ctx context.Context, err error) {
	shared, itemErrs := w.splitError(err)
	w.logStrayErrors(itemErrs)
	endedAt := now()
	jitter := rand.Float64()
	stopping := w.ctx.Err() != nil && context.Cause(ctx) != w.errTimeout

	for i := range w.work.inFlight {
		at := &w.work.inFlight[i]
		at.endedAt = endedAt
		if itemErr := itemErrs[at.item]; itemErr != nil {
			at.result = itemResult(shared, itemErr)
			at.jitter = rand.Float64()
		} else {
			at.result = shared
			at.jitter = jitter
			at.batchWide = true
		}

		if stopping && at.result.outcome == outcomeFailure && !at.result.panicked {
			at.result.outcome = outcomeInterrupted
			if w.causedByCancellation(at.result.err) {
				at.result.err = nil // not worth logging
			}
		}
	}
}

// splitError separates err into the result that applies to the whole batch and
// the errors of individual items.
func (w *worker[T]) splitError(err error) (shared result, itemErrs ItemErrors[T]) {
	if w.ProcessBatch == nil {
		return classify(err), nil
	}

	// A join may contain several ItemErrors, so merge them.
	itemErrs = make(ItemErrors[T])
	shared = classifyExcept(err, func(found anyItemErrors) bool {
		errs, ok := found.(ItemErrors[T])
		for item, err := range errs {
			if earlier := itemErrs[item]; earlier != nil {
				err = errors.Join(earlier, err)
			}
			itemErrs[item] = err
		}
		return ok
	})
	return shared, itemErrs
}

// itemResult combines the result of a whole batch with the error of one item.
func itemResult(shared result, itemErr error) result {
	if shared.outcome == outcomeSuccess && !shared.requeue {
		return classify(itemErr)
	}
	r := classify(itemErr).join(shared)
	r.err = errors.Join(itemErr, shared.err)
	return r
}

// causedByCancellation reports whether err, returned by a call after the run
// was canceled, merely reflects that cancellation.
func (w *worker[T]) causedByCancellation(err error) bool {
	if w.GracePeriod > 0 && w.callCtx.Err() == nil {
		return false // the call itself has not been canceled yet
	}
	return errors.Is(err, context.Canceled) || errors.Is(err, context.Cause(w.ctx))
}
