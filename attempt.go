package typedqueue

import (
	"context"
	"time"
)

// This file is the queue's side of its boundary with Runner. A Runner never
// touches the queue's mutex or entries: each of its workers has a consumer, and
// the run as a whole ends through awaitEndOfRun.

// A consumer is one worker's handle on a queue. Starting an attempt corresponds
// to Get, and completing it to Forget or AddRateLimited followed by Done.
// It must be used by one goroutine only.
type consumer[T comparable] struct {
	queue       *RateLimitingQueue[T]
	batchSize   int
	maxAttempts int

	// ctx is done when no more attempts may start. The consumer does not watch
	// it while waiting, which would be costly. Instead, the run passes the same
	// context to awaitEndOfRun, which wakes all consumers when it is done.
	ctx context.Context

	// waiter is the consumer's place in the queue's list of getters.
	waiter waiter

	// discards, if non-nil, is shared by all consumers of a run. They update it
	// with the queue locked, so that it reflects the order of completion.
	discards *discardLog[T]

	// slowAfter is when the current batch becomes slow. It is zero until the
	// run's watchdog has seen the batch, and never once it has reported it.
	slowAfter instant
	watchdog  *watchdog[T]

	// The consumer lends these slices to its worker and then reuses them.
	batch    []attempt[T] // started but not completed
	toReport []attempt[T] // completed but not reported
}

// newConsumer returns a consumer for one worker of p. It must be called before
// p's watchdog runs.
func newConsumer[T comparable](p *pool[T]) *consumer[T] {
	c := &consumer[T]{
		queue:       p.config.Queue,
		batchSize:   p.config.BatchSize,
		maxAttempts: p.config.MaxAttempts,
		ctx:         p.dequeueCtx,
		discards:    p.discards,
		watchdog:    p.watchdog,
	}
	c.waiter.cond.L = &c.queue.mu
	p.watchdog.consumers = append(p.watchdog.consumers, c)
	return c
}

// next completes the current batch, if any, and blocks until the worker has
// something to do: attempts to report, or else a new batch to process. It
// returns neither if c.ctx is done or the queue has nothing more to deliver.
//
// It combines the four methods below in one critical section, so that a worker
// locks the queue once per call, and once more if there is a report.
func (c *consumer[T]) next() (toReport, batch []attempt[T]) {
	c.queue.mu.Lock()
	defer c.queue.mu.Unlock()

	toReport = c.completeLocked()
	if len(toReport) == 0 && c.waitReadyLocked() {
		batch = c.startLocked()
	}
	return toReport, batch
}

// waitReady waits for a ready item without taking it, and reports whether there
// is one.
func (c *consumer[T]) waitReady() bool {
	c.queue.mu.Lock()
	defer c.queue.mu.Unlock()

	ready := c.waitReadyLocked()
	c.queue.wakeGetterLocked() // pass on the signal that woke us
	return ready
}

// tryStart starts and returns a batch of attempts, which is empty if no item is
// ready. The worker must record their results and call complete.
func (c *consumer[T]) tryStart() (batch []attempt[T]) {
	c.queue.mu.Lock()
	defer c.queue.mu.Unlock()

	if c.ctx.Err() != nil {
		return nil
	}
	return c.startLocked()
}

// complete completes the current batch according to its results. It returns the
// attempts that have to be logged or passed to a callback. If there are any,
// the worker must do that and then call endReport.
func (c *consumer[T]) complete() (toReport []attempt[T]) {
	c.queue.mu.Lock()
	defer c.queue.mu.Unlock()
	return c.completeLocked()
}

// endReport records that the attempts returned by complete have been reported.
func (c *consumer[T]) endReport() {
	c.queue.mu.Lock()
	defer c.queue.mu.Unlock()
	c.endReportLocked()
}

func (c *consumer[T]) endReportLocked() {
	c.queue.unreported -= len(c.toReport)
	c.queue.wakeIfIdleOrExhaustedLocked()
	c.toReport = resetSlice(c.toReport)
}

// waitReadyLocked implements waitReady. It releases the mutex while it waits.
func (c *consumer[T]) waitReadyLocked() bool {
	q := c.queue
	for c.ctx.Err() == nil && !q.exhaustedLocked() {
		if q.canGetLocked() {
			return true
		}
		q.getters.add(&c.waiter)
		c.waiter.cond.Wait() // see consumer.ctx
	}
	return false
}

// startLocked starts an attempt on each ready item, up to the batch size.
func (c *consumer[T]) startLocked() []attempt[T] {
	for len(c.batch) < c.batchSize && c.queue.canGetLocked() {
		e, waited := c.queue.getLocked()
		e.runnerOwned = true
		c.batch = append(c.batch, attempt[T]{item: e.item, entry: e, waited: waited})
	}
	c.slowAfter = 0
	c.watchdog.armLocked()
	return c.batch
}

// completeLocked implements complete. For each attempt it decides on an action,
// applies that action, and then does what Done would do.
func (c *consumer[T]) completeLocked() []attempt[T] {
	if len(c.batch) == 0 {
		c.endReportLocked() // the worker has come back from reporting
		return nil
	}

	q := c.queue
	for i := range c.batch {
		a := &c.batch[i]
		if a.entry == nil {
			// If the Limiter calls Goexit, handleGoexit runs this loop again.
			// Skip the attempts that were completed the first time.
			continue
		}

		switch {
		case a.entry.canceled:
			// The decision remains actionIgnore.
		case a.succeeded():
			q.succeedLocked(a)
		default:
			a.decision = decide(&a.result, a.entry.history(), c.maxAttempts)
			a.retryIn = q.applyLocked(a)
		}
		if c.discards != nil && !a.entry.canceled {
			c.discards.update(a)
		}
		a.worked = q.doneLocked(a.entry)
		a.entry = nil

		if !a.succeeded() || q.OnDone != nil {
			c.toReport = append(c.toReport, *a)
			q.unreported++
		}
	}
	c.batch = resetSlice(c.batch)
	return c.toReport
}

// awaitEndOfRun blocks until a run has nothing left to wait for or ctx is
// done. It then calls stop, which must cancel ctx, and wakes the waiting workers.
// It reports whether the queue was open and idle at that point.
//
// stop is called with the queue locked, so that no worker takes an item that is
// added after the queue became idle.
func (q *Queue[T]) awaitEndOfRun(ctx context.Context, untilIdle bool, stop func()) (idle bool) {
	q.mu.Lock()
	defer q.mu.Unlock()

	if !untilIdle {
		q.shutDownWaiters.waitUntil(ctx, &q.mu, func() bool { return q.phase != phaseOpen })
	}
	q.idleWaiters.waitUntil(ctx, &q.mu, q.runMayEndLocked)
	stop()
	q.getters.broadcast()
	return q.phase == phaseOpen && q.idleLocked()
}

// An attempt is one delivery of an item to a Runner's worker.
type attempt[T comparable] struct {
	item   T
	entry  *entry[T]     // nil once the attempt is completed
	waited time.Duration // for Queue.OnGet
	worked time.Duration // for Queue.OnDone

	// outcome is nil if the call returned nil, which keeps the usual case cheap.
	*outcome
}

// An outcome says how an attempt ended, and what the queue did about it.
type outcome struct {
	// Set by the worker. Items that fail together have the same endedAt and
	// jitter, so with the default backoff they are also retried together.
	result    result
	batchWide bool // the item has no error of its own in an ItemErrors
	stopping  bool // the run had been canceled when the call returned
	endedAt   instant
	jitter    float64 // in [0, 1)

	// Set by the queue on completion.
	decision decision
	retryIn  time.Duration // for Failure.RetryIn
}

// succeeded reports whether the call returned nil or RequeueAfter for the item.
func (a *attempt[T]) succeeded() bool {
	return a.outcome == nil || a.result.kind == resultSuccess
}

// failure describes a completed attempt that has failed.
func (a *attempt[T]) failure() Failure[T] {
	return Failure[T]{
		Item:      a.item,
		Err:       a.result.maskedErr(),
		Attempt:   a.decision.streak,
		RetryIn:   a.retryIn,
		Discarded: a.decision.action == actionDiscard,
	}
}

// succeedLocked records the success of an attempt that is still in flight.
func (q *RateLimitingQueue[T]) succeedLocked(a *attempt[T]) {
	q.stats.Succeeded++
	q.setHistoryLocked(a.entry, history{})
	forget(q.Limiter, a.item)
	if a.outcome != nil && a.result.requeue {
		q.requeueAfterLocked(a)
	}
}

// applyLocked carries out the decision for any other attempt in flight. It
// returns the time until the item is retried, or zero if it will not be.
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

// requeueAfterLocked implements RequeueAfter.
func (q *RateLimitingQueue[T]) requeueAfterLocked(a *attempt[T]) {
	e := a.entry
	if e.dirty {
		return // the next attempt will decide when to run again
	}
	if a.result.requeueAfter <= 0 {
		q.markUnfinishedLocked(e, e.attemptPriority())
		return
	}
	if q.admitLocked(1) {
		due := a.endedAt.add(a.result.requeueAfter)
		q.deadlines.requeues.insert(e.item, e.group(), scheduledAdd{due: due, priority: e.attemptPriority()})
		q.timer.fireBy(due)
	}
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

// A decision says how a queue must complete an attempt.
type decision struct {
	action  action
	streak  int     // consecutive failures or postponements, including this one
	history history // replaces the item's history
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

// A history is what a queue remembers about an item's unsuccessful attempts.
type history struct {
	failures      int   // consecutive failures; RetryAfter does not reset it
	postponements int   // consecutive RetryAfter results
	err           error // error of the last unsuccessful attempt
}

func (h history) empty() bool {
	return h.failures == 0 && h.postponements == 0
}
