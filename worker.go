package typedqueue

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"
)

// A worker takes each item through five steps, which correspond to those of a
// hand-written worker loop:
//
//	start    Get
//	process  call Process, and classify its error
//	settle   Forget or AddRateLimited; see attempt.go
//	report   log, and call OnDone and OnFailure
//	release  Done
//
// The worker holds the item throughout, so no other worker can be using it
// during the report. Usually there is nothing to report, and the worker settles,
// releases and starts the next item in one critical section.

// A worker is one goroutine of a pool. It treats a call to Process as a batch
// of one.
type worker[T comparable] struct {
	pool   *pool[T]
	config *Runner[T]
	queue  *RateLimitingQueue[T]
	waiter waiter // the worker's place among the queue's getters

	// batch holds the attempts in flight, of which the first numSettled have
	// been settled. It is resized only with the queue locked, because the
	// watchdog reads it.
	batch      []attempt[T]
	numSettled int

	// slowAfter is when batch becomes slow. It is zero until the watchdog has
	// seen the batch, and never once it has logged it. The queue's mutex
	// guards it.
	slowAfter instant
}

// run processes items until the run ends.
func (w *worker[T]) run() {
	w.waiter.cond.L = &w.queue.mu
	runWithGoexitCleanup(w.loop, w.handleGoexit)
}

func (w *worker[T]) loop() {
	for w.next() {
		w.process(w.batch)
		if w.needsReport() {
			w.settle()
			w.report()
		}
	}
}

// next releases the current batch, if any, and blocks until it has started
// another. It reports false if the run is over.
func (w *worker[T]) next() bool {
	if w.config.BatchWait > 0 || w.config.RateLimit != nil {
		w.release()
		return w.startPaced()
	}

	w.queue.mu.Lock()
	defer w.queue.mu.Unlock()

	w.releaseLocked()
	if !w.waitReadyLocked() {
		return false
	}
	w.startLocked()
	return true
}

// waitReadyLocked blocks until an item is ready, releasing the mutex while it
// waits. It reports false if the run is over.
//
// Unlike Get, it keeps waiting after a shutdown, because an item that is still
// processing elsewhere may become ready again.
func (w *worker[T]) waitReadyLocked() bool {
	q := w.queue
	for w.pool.dequeueCtx.Err() == nil {
		if q.canGetLocked() {
			return true
		}

		// Watching the context on each wait would be costly, so the pool wakes
		// all getters when it is done.
		q.getters.add(&w.waiter)
		w.waiter.cond.Wait()
	}
	return false
}

// startLocked starts attempts on ready items until the batch is full. An item
// that is being bisected lowers the size of any batch that it joins. The caller
// must have checked canGetLocked.
func (w *worker[T]) startLocked() {
	q := w.queue
	size := w.config.BatchSize
	for {
		e, waited := q.getLocked()
		e.runnerOwned = true
		w.batch = append(w.batch, attempt[T]{item: e.item, entry: e, waited: waited})

		size = min(size, w.batchLimitLocked(e))
		n := len(w.batch)
		if n == size || !q.canGetLocked() || w.batchLimitLocked(q.ready.peek()) <= n {
			break
		}
	}

	w.slowAfter = 0
	w.pool.delivered = true
	w.pool.watchdog.armLocked()
}

// batchLimitLocked returns the size of the largest batch that e may be part of.
func (w *worker[T]) batchLimitLocked(e *entry[T]) int {
	maxAttempts := w.config.MaxAttempts
	switch {
	case e.suspects() == 0:
		return w.config.BatchSize
	case maxAttempts != noMaxAttempts && e.history().failures >= maxAttempts-1:
		return 1 // this attempt is the last
	default:
		// An outage bisects every batch down to single items. If suspects then
		// succeed call after call, they were not to blame, so let batches grow.
		return max((e.suspects()+1)/2, w.pool.clearedCalls/2)
	}
}

// process makes one call for batch. If the call returns an error or panics,
// process records that in the attempts, whose results are otherwise successes.
func (w *worker[T]) process(batch []attempt[T]) {
	if onGet := w.queue.OnGet; onGet != nil {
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

// setResults sets the results for a call with context ctx that returned err.
func (w *worker[T]) setResults(ctx context.Context, batch []attempt[T], err error) {
	batchErr := err // the part of err that applies to every item
	var itemErrs ItemErrors[T]
	if w.config.ProcessBatch != nil {
		itemErrs = make(ItemErrors[T])
		_, batchErr = extractItemErrors(itemErrs, err)
		logStrayErrors(w.pool.log, batch, itemErrs)
	}

	endedAt := now()
	stopping := w.pool.runCtx.Err() != nil
	timedOut := context.Cause(ctx) == w.pool.errTimeout
	interrupted := stopping && !timedOut
	batchResult := w.classifyCall(batchErr, interrupted)
	jitter := rand.Float64()

	for i := range batch {
		a := &batch[i]
		a.outcome = &outcome{endedAt: endedAt, jitter: jitter, stopping: stopping}
		if batchResult.kind == resultFailure {
			a.suspects = len(batch)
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

// settle records the results of the batch in the queue.
func (w *worker[T]) settle() {
	w.queue.mu.Lock()
	defer w.queue.mu.Unlock()
	w.settleLocked()
}

func (w *worker[T]) settleLocked() {
	if w.numSettled == len(w.batch) {
		return
	}
	switch first := &w.batch[0]; {
	case !first.succeeded() && first.suspects > 0:
		w.pool.clearedCalls = 0
	case first.succeeded() && first.entry.suspects() > 0:
		w.pool.clearedCalls++
	}

	for ; w.numSettled < len(w.batch); w.numSettled++ {
		a := &w.batch[w.numSettled]
		a.worked = w.queue.ageLocked(a.entry)
		if a.entry.canceled {
			continue
		}

		w.queue.settleLocked(a, w.config.MaxAttempts)
		if w.pool.discards != nil {
			w.pool.discards.update(a)
		}
	}
}

// needsReport reports whether the batch concerns the log or a callback.
func (w *worker[T]) needsReport() bool {
	for i := range w.batch {
		if !w.batch[i].succeeded() {
			return true
		}
	}
	return w.queue.OnDone != nil
}

// report logs the settled batch and passes it to the callbacks.
func (w *worker[T]) report() {
	logAttempts(w.pool.log, w.batch)
	for i := range w.batch {
		a := &w.batch[i]
		if w.queue.OnDone != nil {
			w.queue.OnDone(a.item, a.worked)
		}
		if a.failed() && w.config.OnFailure != nil {
			w.config.OnFailure(a.failure())
		}
	}
}

// release settles the batch, unless that has been done, and ends its attempts.
func (w *worker[T]) release() {
	w.queue.mu.Lock()
	defer w.queue.mu.Unlock()
	w.releaseLocked()
}

func (w *worker[T]) releaseLocked() {
	w.settleLocked()
	for i := range w.batch {
		w.queue.doneLocked(w.batch[i].entry)
	}
	w.batch = resetSlice(w.batch)
	w.numSettled = 0
}

// handleGoexit aborts the run after a callback has called runtime.Goexit, and
// returns the worker's unsettled items to the queue.
func (w *worker[T]) handleGoexit() {
	w.pool.abort(errGoexit)
	defer w.release()

	if unsettled := w.batch[w.numSettled:]; len(unsettled) > 0 {
		markInterrupted(unsettled)
		w.settle()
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

	for w.waitBatch() && w.waitToken() {
		if w.tryStart() {
			return true
		}
		// The items have gone. Forfeit the token rather than block holding it.
	}
	return false
}

// waitBatch blocks until a batch is due. It reports false if the run is over.
func (w *worker[T]) waitBatch() bool {
	q := w.queue
	q.mu.Lock()
	defer q.mu.Unlock()

	if w.config.BatchWait > 0 {
		q.ready.startTiming()
	}
	for w.waitReadyLocked() {
		q.wakeGetterLocked() // we take no item yet, so pass the signal on

		wait := now().until(q.ready.nonEmptySince.add(w.config.BatchWait))
		if wait == 0 || w.batchCompleteLocked() {
			return true
		}
		ctx, cancel := context.WithTimeout(w.pool.dequeueCtx, wait)
		q.batchWaiters.waitUntil(ctx, &q.mu, w.batchCompleteLocked)
		cancel()
	}
	return false
}

// batchCompleteLocked reports whether there is no point in waiting for more
// items to become ready.
func (w *worker[T]) batchCompleteLocked() bool {
	q := w.queue
	finishing := q.finishers > 0 || q.phase != phaseOpen
	producersBlocked := q.fullLocked() && q.processing.len == 0
	return q.ready.len >= w.config.BatchSize || finishing || producersBlocked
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
		if !sleep(w.pool.dequeueCtx, min(delay, limitCheckInterval)) {
			token.Cancel()
			return false
		}
	}
	token.Cancel()
	w.pool.abort(errNoTokens)
	return false
}

// tryStart starts a batch if an item is ready, and reports whether it did.
func (w *worker[T]) tryStart() bool {
	w.queue.mu.Lock()
	defer w.queue.mu.Unlock()

	if w.pool.dequeueCtx.Err() != nil || !w.queue.canGetLocked() {
		return false
	}
	w.startLocked()
	return true
}
