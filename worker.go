package typedqueue

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"
)

// This file follows an item through a Runner, from Get to Done.

// A worker is one goroutine of a pool. It treats a call to Process as a batch
// of one.
type worker[T comparable] struct {
	pool   *pool[T]
	config *Runner[T]
	queue  *RateLimitingQueue[T]

	batch    []attempt[T] // the attempts in flight; empty between calls
	watchdog *watchdog[T]
}

func newWorker[T comparable](p *pool[T]) *worker[T] {
	return &worker[T]{
		pool:     p,
		config:   &p.config,
		queue:    p.config.Queue,
		watchdog: &watchdog[T]{log: p.log},
	}
}

// run processes items until the run is over. It takes the same steps as a
// hand-written worker, but holds the queue's mutex from the end of one call to
// the start of the next, so that a success costs one lock instead of three.
func (w *worker[T]) run() {
	w.queue.mu.Lock()
	defer w.queue.mu.Unlock()

	for w.waitLocked() {
		w.getLocked()
		w.withoutLock(w.process)
		w.recordLocked()
		if w.needsReport() {
			w.withoutLock(w.report)
		}
		w.doneLocked()
	}
}

// withoutLock releases the queue's mutex for the duration of f.
func (w *worker[T]) withoutLock(f func()) {
	w.queue.mu.Unlock()
	defer w.queue.mu.Lock()
	f()
}

// waitLocked blocks until a batch may start, releasing the mutex while it
// waits. It reports false if the run is over.
func (w *worker[T]) waitLocked() bool {
	if w.config.BatchWait > 0 || w.config.RateLimit != nil {
		return w.waitPacedLocked()
	}
	return w.waitReadyLocked()
}

// waitReadyLocked is like waitLocked but waits only for a ready item.
func (w *worker[T]) waitReadyLocked() bool {
	// Unlike Get, keep waiting after a shutdown: another consumer may still
	// release a dirty item, and the pool would wait for it.
	for !w.pool.stopped() {
		if w.queue.canGetLocked() {
			return true
		}

		// The pool wakes us when it stops, which is much cheaper than watching
		// its context during each wait.
		w.queue.getters.wait(context.Background(), &w.queue.mu)
	}
	w.queue.wakeGetterLocked() // we may have been woken for an item
	return false
}

// getLocked corresponds to Get. It fills the batch with ready items.
func (w *worker[T]) getLocked() {
	q := w.queue
	limit := w.config.BatchSize
	for len(w.batch) < limit && q.canGetLocked() {
		// An item from a failed batch may only join a smaller one.
		if limit > 1 {
			limit = min(limit, w.pool.bisector.maxBatchSize(q.ready.peek()))
			if len(w.batch) >= limit {
				break
			}
		}

		e, waited := q.getLocked()
		e.runnerOwned = true
		w.batch = append(w.batch, attempt[T]{item: e.item, entry: e, waited: waited})
	}
	w.pool.delivered = true
}

// process makes one call for the batch. If the call returns an error or panics,
// process sets the results of the attempts, which are otherwise successes.
func (w *worker[T]) process() {
	if w.queue.OnGet != nil {
		for _, a := range w.batch {
			w.queue.OnGet(a.item, a.waited)
		}
	}
	if w.pool.runCtx.Err() != nil {
		w.markInterrupted()
		return
	}

	ctx := w.pool.callCtx
	if w.config.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, w.config.Timeout, w.pool.errTimeout)
		defer cancel()
	}
	err := w.call(ctx)
	if err == nil {
		return
	}

	// Inspecting err calls its methods, which panic if it is a nil pointer.
	if panicErr := catchPanic(func() { w.setResults(ctx, err) }); panicErr != nil {
		w.setResults(ctx, panicErr)
	}
}

// recordLocked corresponds to Forget or AddRateLimited. It records the result
// of each attempt in the queue, but leaves the items processing.
func (w *worker[T]) recordLocked() {
	w.pool.bisector.observe(w.batch)

	for i := range w.batch {
		a := &w.batch[i]
		if a.recorded {
			continue // see handleGoexit
		}
		a.worked = w.queue.ageLocked(a.entry)
		if !a.entry.canceled {
			w.queue.recordAttemptLocked(a, w.pool.bisector.attemptLimit(a))
			w.pool.discards.update(a)
		}
		a.recorded = true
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

// report logs the batch and passes it to the callbacks. Its items are still
// processing, so no other worker can be using them.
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

// doneLocked corresponds to Done. It leaves the batch empty.
func (w *worker[T]) doneLocked() {
	for i := range w.batch {
		w.queue.doneLocked(w.batch[i].entry)
	}
	w.batch = resetSlice(w.batch)
}

// handleGoexit aborts the run after a callback has ended the worker's goroutine,
// as t.Fatal does, and returns the unfinished items to the queue.
func (w *worker[T]) handleGoexit() {
	w.pool.abort(errGoexit)

	w.queue.mu.Lock()
	defer w.queue.mu.Unlock()
	defer w.doneLocked()

	if slices.ContainsFunc(w.batch, func(a attempt[T]) bool { return !a.recorded }) {
		w.markInterrupted()
		w.recordLocked()
		w.withoutLock(w.report)
	}
}

// markInterrupted makes the items return to the queue without a failure, unless
// their results have already been recorded.
func (w *worker[T]) markInterrupted() {
	for i := range w.batch {
		if a := &w.batch[i]; !a.recorded {
			a.result = result{kind: resultInterrupted}
		}
	}
}

// call returns the result of Process or ProcessBatch, or a *PanicError.
func (w *worker[T]) call(ctx context.Context) (err error) {
	w.watchdog.begin(w.batch[0].item)
	defer w.watchdog.end()
	defer recoverTo(&err)

	if w.config.Process != nil {
		return w.config.Process(ctx, w.batch[0].item)
	}
	return w.config.ProcessBatch(ctx, itemsOf(w.batch))
}

// setResults sets the results for a call with context ctx that returned err.
func (w *worker[T]) setResults(ctx context.Context, err error) {
	batchErr := err // the part of err that applies to every item
	var itemErrs ItemErrors[T]
	if w.config.ProcessBatch != nil {
		itemErrs = make(ItemErrors[T])
		_, batchErr = extractItemErrors(itemErrs, err)
		logStrayErrors(w.pool.log, w.batch, itemErrs)
	}

	stopping := w.pool.runCtx.Err() != nil
	timedOut := context.Cause(ctx) == w.pool.errTimeout
	interrupted := stopping && !timedOut
	batchResult := w.classifyCall(batchErr, interrupted)
	endedAt, jitter := now(), rand.Float64()

	for i := range w.batch {
		a := &w.batch[i]
		a.stopping = stopping
		a.endedAt = endedAt
		a.jitter = jitter
		if batchResult.kind == resultFailure {
			a.failedBatchSize = len(w.batch)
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

// waitPacedLocked implements waitLocked if there is a BatchWait or RateLimit.
// The items stay in the queue meanwhile, where they can still be deduplicated,
// canceled or overtaken.
func (w *worker[T]) waitPacedLocked() bool {
	// Only one worker waits at a time. Otherwise idle workers would split a
	// batch, or each hold a token and later spend them all at once.
	w.withoutLock(func() { w.pool.paceSem <- struct{}{} })
	defer func() { <-w.pool.paceSem }()

	q := w.queue
	for w.waitReadyLocked() {
		q.wakeGetterLocked() // we take no item yet, so pass the signal on

		if !q.batchDueLocked(w.config.BatchSize, w.config.BatchWait) {
			q.waitBatchLocked(w.pool.dequeueCtx, w.config.BatchSize, w.config.BatchWait)
			continue
		}
		if w.config.RateLimit != nil {
			w.withoutLock(w.waitToken)
		}

		// If the items have gone, forfeit the token rather than block holding it.
		if q.canGetLocked() && !w.pool.stopped() {
			return true
		}
	}
	return false
}

var errNoTokens = errors.New("typedqueue: Runner.RateLimit no longer grants tokens")

// limitCheckInterval is how often a worker that is waiting for a token looks
// for a change to the limit.
const limitCheckInterval = time.Second

// waitToken blocks until it has a token or the run is over. It does not use
// RateLimit.Wait, which ignores changes to the limit and gives up early if the
// context has a deadline.
func (w *worker[T]) waitToken() {
	limiter := w.config.RateLimit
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
			return
		}
		if !sleep(w.pool.dequeueCtx, min(delay, limitCheckInterval)) {
			token.Cancel()
			return
		}
	}
	token.Cancel()
	w.pool.abort(errNoTokens)
}
