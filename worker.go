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
	consumer *consumer[T]
}

func newWorker[T comparable](p *pool[T]) *worker[T] {
	return &worker[T]{pool: p, config: &p.config, consumer: newConsumer(p)}
}

// run processes items until the run ends.
func (w *worker[T]) run() {
	loop := w.loop
	if w.config.RateLimit != nil {
		loop = w.loopWithRateLimit
	}
	runWithGoexitCleanup(loop, w.handleGoexit)
}

// loop processes batches as fast as they become ready.
func (w *worker[T]) loop() {
	for {
		switch toReport, batch := w.consumer.next(); {
		case len(toReport) > 0:
			w.report(toReport)
		case len(batch) > 0:
			w.process(batch)
		default:
			return
		}
	}
}

// loopWithRateLimit is like loop but takes a token before each batch.
func (w *worker[T]) loopWithRateLimit() {
	for {
		batch := w.startWithToken()
		if len(batch) == 0 {
			return
		}
		w.process(batch)
		w.completeAndReport()
	}
}

// completeAndReport ends the current batch without starting another.
func (w *worker[T]) completeAndReport() {
	if toReport := w.consumer.complete(); len(toReport) > 0 {
		defer w.consumer.endReport()
		w.report(toReport)
	}
}

// handleGoexit aborts the run after a callback has called runtime.Goexit, and
// returns the worker's items to the queue.
func (w *worker[T]) handleGoexit() {
	w.pool.abort(errGoexit)
	markInterrupted(w.consumer.batch)
	w.completeAndReport()
}

// startWithToken waits for a ready item and a token, and starts a batch.
//
// It takes the token only once an item is ready, and one worker at a time.
// Otherwise waiting workers would each hold a token and later spend them all at
// once. It dequeues last, so that a waiting item can still be deduplicated,
// canceled or overtaken.
func (w *worker[T]) startWithToken() []attempt[T] {
	w.pool.tokenSem <- struct{}{}
	defer func() { <-w.pool.tokenSem }()

	for w.consumer.waitReady() && w.waitToken() {
		if batch := w.consumer.tryStart(); len(batch) > 0 {
			return batch
		}
		// The item has gone. Forfeit the token rather than block holding it.
	}
	return nil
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

// process makes one call for batch. If the call returns an error or panics,
// process records that in the attempts, whose results are otherwise successes.
func (w *worker[T]) process(batch []attempt[T]) {
	if onGet := w.config.Queue.OnGet; onGet != nil {
		for _, a := range batch {
			onGet(a.item, a.waited)
		}
	}
	if w.pool.runCtx.Err() != nil {
		markInterrupted(batch)
		return
	}

	ctx := w.pool.callCtx
	if w.config.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, w.config.Timeout, w.pool.errTimeout)
		defer cancel()
	}

	if panicErr := w.call(ctx, batch); panicErr != nil {
		w.setResults(ctx, batch, panicErr)
	}
}

// call calls Process or ProcessBatch and records its error, if any. It returns
// a *PanicError if either step panics, as the error's methods may.
func (w *worker[T]) call(ctx context.Context, batch []attempt[T]) (panicErr error) {
	defer recoverTo(&panicErr)

	var err error
	if w.config.Process != nil {
		err = w.config.Process(ctx, batch[0].item)
	} else {
		err = w.config.ProcessBatch(ctx, itemsOf(batch))
	}
	if err != nil {
		w.setResults(ctx, batch, err)
	}
	return nil
}

// report logs the completed attempts and passes them to the callbacks.
func (w *worker[T]) report(completed []attempt[T]) {
	w.logCompleted(completed)
	for i := range completed {
		a := &completed[i]
		if w.config.Queue.OnDone != nil {
			w.config.Queue.OnDone(a.item, a.worked)
		}
		if a.succeeded() {
			continue
		}
		failed := a.decision.action == actionRetry || a.decision.action == actionDiscard
		if failed && w.config.OnFailure != nil {
			w.config.OnFailure(a.failure())
		}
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

// setResults sets the results for a call with context ctx that returned err.
func (w *worker[T]) setResults(ctx context.Context, batch []attempt[T], err error) {
	batchErr := err // the part of err that applies to every item
	var itemErrs ItemErrors[T]
	if w.config.ProcessBatch != nil {
		itemErrs = make(ItemErrors[T])
		_, batchErr = extractItemErrors(itemErrs, err)
		w.logStrayErrors(batch, itemErrs)
	}

	endedAt := now()
	stopping := w.pool.runCtx.Err() != nil
	timedOut := context.Cause(ctx) == w.pool.errTimeout
	interrupted := stopping && !timedOut
	batchResult := w.classifyCall(batchErr, interrupted)
	batchJitter := rand.Float64()

	for i := range batch {
		a := &batch[i]
		a.outcome = &outcome{endedAt: endedAt, stopping: stopping}
		if itemErr := itemErrs[a.item]; itemErr != nil {
			a.result = w.classifyCall(joinErrors(itemErr, batchErr), interrupted)
			a.jitter = rand.Float64()
		} else {
			a.result = batchResult
			a.jitter = batchJitter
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
		r.failedWhileStopping = !w.causedByCancellation(err)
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
