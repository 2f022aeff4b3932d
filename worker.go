package typedqueue

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"
)

// A worker is one goroutine of a pool. It treats a call to Process as a batch
// of one.
type worker[T comparable] struct {
	pool       *pool[T]
	config     *Runner[T]
	dispatcher *dispatcher[T]
	slot       *slot[T]
	watchdog   *watchdog[T]
}

func newWorker[T comparable](p *pool[T]) *worker[T] {
	return &worker[T]{
		pool:       p,
		config:     &p.config,
		dispatcher: p.dispatcher,
		slot:       new(slot[T]),
		watchdog:   &watchdog[T]{log: p.log},
	}
}

// run processes items until the run ends. Its steps are those of a hand-written
// worker:
//
//	start    Get
//	process  call Process, and classify its error
//	settle   Forget or AddRateLimited; see attempt.go
//	report   log and call back, while no other worker can have the item
//	release  Done
func (w *worker[T]) run() {
	started := w.start()
	for started {
		w.process(w.slot.attempts)

		if w.needsReport() || w.paced() {
			w.dispatcher.settle(w.slot)
			w.report()
			w.dispatcher.release(w.slot)
			started = w.start()
		} else {
			// With nothing to do in between, the steps can share one lock.
			started = w.dispatcher.advance(w.slot)
		}
	}
}

// start blocks until it has started a batch. It reports false if the run is over.
func (w *worker[T]) start() bool {
	if w.paced() {
		return w.startPaced()
	}
	return w.dispatcher.start(w.slot)
}

// paced reports whether a call must wait for more than a ready item.
func (w *worker[T]) paced() bool {
	return w.config.BatchWait > 0 || w.config.RateLimit != nil
}

// process makes one call for a batch. If the call returns an error or panics,
// process records that in the attempts, whose results are otherwise successes.
func (w *worker[T]) process(attempts []attempt[T]) {
	if onGet := w.config.Queue.OnGet; onGet != nil {
		for _, a := range attempts {
			onGet(a.item, a.waited)
		}
	}
	if w.pool.runCtx.Err() != nil {
		markInterrupted(attempts)
		return
	}

	ctx := w.pool.callCtx
	if w.config.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, w.config.Timeout, w.pool.errTimeout)
		defer cancel()
	}

	w.watchdog.begin(attempts[0].item)
	err := w.call(ctx, attempts)
	w.watchdog.end()
	if err == nil {
		return
	}

	// Inspecting err calls its methods, which panic if it is a nil pointer.
	if panicErr := catchPanic(func() { w.setResults(ctx, attempts, err) }); panicErr != nil {
		w.setResults(ctx, attempts, panicErr)
	}
}

// call returns the result of Process or ProcessBatch, or a *PanicError.
func (w *worker[T]) call(ctx context.Context, attempts []attempt[T]) (err error) {
	defer recoverTo(&err)

	if w.config.Process != nil {
		return w.config.Process(ctx, attempts[0].item)
	}
	return w.config.ProcessBatch(ctx, itemsOf(attempts))
}

// setResults sets the results for a call with context ctx that returned err.
func (w *worker[T]) setResults(ctx context.Context, attempts []attempt[T], err error) {
	batchErr := err // the part of err that applies to every item
	var itemErrs ItemErrors[T]
	if w.config.ProcessBatch != nil {
		itemErrs = make(ItemErrors[T])
		_, batchErr = extractItemErrors(itemErrs, err)
		logStrayErrors(w.pool.log, attempts, itemErrs)
	}

	stopping := w.pool.runCtx.Err() != nil
	timedOut := context.Cause(ctx) == w.pool.errTimeout
	interrupted := stopping && !timedOut
	batchResult := w.classifyCall(batchErr, interrupted)
	endedAt, jitter := now(), rand.Float64()

	for i := range attempts {
		a := &attempts[i]
		a.stopping = stopping
		a.endedAt = endedAt
		a.jitter = jitter
		if batchResult.kind == resultFailure {
			a.failedBatchSize = len(attempts)
		}

		if itemErr := itemErrs[a.item]; itemErr != nil {
			a.result = w.classifyCall(joinErrors(itemErr, batchErr), interrupted)
		} else {
			a.result = batchResult
			a.batchWide = true
		}
	}
}

// classifyCall classifies err. An ordinary error does not count as a failure if
// the call was interrupted, since the item may not be to blame.
func (w *worker[T]) classifyCall(err error, interrupted bool) result {
	r := classify(err)
	if interrupted && r.kind == resultFailure && !r.panicked {
		r.kind = resultInterrupted
		r.unexpected = !w.causedByCancellation(err)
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

// itemsOf returns the items of attempts in a new slice.
func itemsOf[T comparable](attempts []attempt[T]) []T {
	items := make([]T, len(attempts))
	for i := range items {
		items[i] = attempts[i].item
	}
	return items
}

// markInterrupted makes the items return to the queue without a failure.
func markInterrupted[T comparable](attempts []attempt[T]) {
	for i := range attempts {
		attempts[i].result = result{kind: resultInterrupted}
	}
}

// needsReport reports whether the batch concerns the log or a callback.
func (w *worker[T]) needsReport() bool {
	for i := range w.slot.attempts {
		if !w.slot.attempts[i].succeeded() {
			return true
		}
	}
	return w.config.Queue.OnDone != nil
}

// report logs the settled batch and passes it to the callbacks.
func (w *worker[T]) report() {
	logAttempts(w.pool.log, w.slot.attempts)
	for i := range w.slot.attempts {
		a := &w.slot.attempts[i]
		if w.config.Queue.OnDone != nil {
			w.config.Queue.OnDone(a.item, a.worked)
		}
		failed := a.decision.action == actionRetry || a.decision.action == actionDiscard
		if failed && w.config.OnFailure != nil {
			w.config.OnFailure(a.failure())
		}
	}
}

// handleGoexit aborts the run after a callback has called runtime.Goexit, and
// returns the worker's unsettled items to the queue.
func (w *worker[T]) handleGoexit() {
	w.watchdog.end()
	w.pool.abort(errGoexit)
	defer w.dispatcher.release(w.slot)

	if unsettled := w.slot.attempts[w.slot.numSettled:]; len(unsettled) > 0 {
		markInterrupted(unsettled)
		w.dispatcher.settle(w.slot)
		w.report()
	}
}

// startPaced starts a batch as soon as BatchWait and RateLimit allow. It reports
// false if the run is over.
//
// Only one worker waits at a time. Otherwise idle workers would split a batch,
// or each hold a token and later spend them all at once. It dequeues last, so
// that a waiting item can still be deduplicated, canceled or overtaken.
func (w *worker[T]) startPaced() bool {
	w.pool.paceSem <- struct{}{}
	defer func() { <-w.pool.paceSem }()

	for w.dispatcher.waitBatch(w.slot) && w.waitToken() {
		if w.dispatcher.tryStart(w.slot) {
			return true
		}
		// The items have gone. Forfeit the token rather than block holding it.
	}
	return false
}

var errNoTokens = errors.New("typedqueue: Runner.RateLimit no longer grants tokens")

// limitCheckInterval is how often a worker that is waiting for a token looks
// for a change to the limit.
const limitCheckInterval = time.Second

// waitToken waits for a token, if there is a RateLimit. It reports false if the
// run is over. It does not use RateLimit.Wait, which ignores changes to the
// limit and gives up early if the context has a deadline.
func (w *worker[T]) waitToken() bool {
	limiter := w.config.RateLimit
	if limiter == nil {
		return true
	}
	reservedLimit := limiter.Limit()
	token := limiter.Reserve()

	for token.OK() && limiter.Limit() > 0 {
		delay := token.Delay()
		if limit := limiter.Limit(); limit > reservedLimit {
			// A reservation is a debt of tokens, which is now repaid sooner.
			seconds := -limiter.Tokens() / float64(limit)
			delay = min(delay, time.Duration(seconds*float64(time.Second)))
		}
		if delay <= 0 {
			return true
		}
		if !sleep(w.dispatcher.dequeueCtx, min(delay, limitCheckInterval)) {
			token.Cancel()
			return false
		}
	}
	token.Cancel()
	w.pool.abort(errNoTokens)
	return false
}
