package typedqueue

import "context"

// This file is the queue's side of its boundary with Runner. A Runner never
// touches the queue's mutex or entries: each of its workers has a consumer, and
// the run as a whole ends through awaitEndOfRun.

// A consumer is one worker's handle on a queue. Its start method corresponds to
// Get, and its complete method to Forget or AddRateLimited followed by Done.
// It must be used by one goroutine only.
type consumer[T comparable] struct {
	queue       *RateLimitingQueue[T]
	batchSize   int
	maxAttempts int

	// ctx is done when no more attempts may start. The consumer does not watch
	// it while waiting, which would be costly. Instead, the run passes the same
	// context to awaitEndOfRun, which wakes all consumers when it is done.
	ctx context.Context

	// discards, if non-nil, is shared by all consumers of a run. They update it
	// with the queue locked, so that it reflects the order of completion.
	discards *discardLog[T]

	// The consumer lends these slices to its worker and then reuses them.
	batch    []attempt[T] // started but not completed
	toReport []attempt[T] // completed but not reported
}

// start blocks until an item is ready, and then starts and returns a batch of
// attempts. The worker must record their results and call complete. The batch
// is empty if c.ctx is done or the queue has nothing more to deliver.
func (c *consumer[T]) start() (batch []attempt[T]) {
	c.queue.mu.Lock()
	defer c.queue.mu.Unlock()

	if !c.waitReadyLocked() {
		return nil
	}
	return c.tryStartLocked()
}

// waitReady is the first half of start. It waits for a ready item without
// taking it, and reports whether there is one.
func (c *consumer[T]) waitReady() bool {
	c.queue.mu.Lock()
	defer c.queue.mu.Unlock()

	ready := c.waitReadyLocked()
	c.queue.wakeGetterLocked() // pass on the signal that woke us
	return ready
}

// tryStart is the second half of start. It never blocks, and returns an empty
// batch if no item is ready.
func (c *consumer[T]) tryStart() (batch []attempt[T]) {
	c.queue.mu.Lock()
	defer c.queue.mu.Unlock()
	return c.tryStartLocked()
}

// complete completes the current batch according to its results. It returns the
// attempts that have to be logged or passed to a callback. If there are any,
// the worker must do that and then call endReport.
func (c *consumer[T]) complete() (toReport []attempt[T]) {
	c.queue.mu.Lock()
	defer c.queue.mu.Unlock()
	return c.completeLocked()
}

// completeAndTryStart is complete followed, if there is nothing to report, by
// tryStart, in one critical section.
func (c *consumer[T]) completeAndTryStart() (toReport, next []attempt[T]) {
	c.queue.mu.Lock()
	defer c.queue.mu.Unlock()

	if toReport := c.completeLocked(); len(toReport) > 0 {
		return toReport, nil
	}
	return nil, c.tryStartLocked()
}

// endReport records that the attempts returned by complete have been reported.
func (c *consumer[T]) endReport() {
	c.queue.mu.Lock()
	defer c.queue.mu.Unlock()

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
		q.getters.wait(context.Background(), &q.mu) // see consumer.ctx
	}
	return false
}

// tryStartLocked implements tryStart.
func (c *consumer[T]) tryStartLocked() []attempt[T] {
	if c.ctx.Err() != nil {
		return nil
	}
	for len(c.batch) < c.batchSize && c.queue.canGetLocked() {
		e, waited := c.queue.getLocked()
		e.runnerOwned = true
		c.batch = append(c.batch, attempt[T]{item: e.item, entry: e, waited: waited})
	}
	return c.batch
}

// completeLocked implements complete. For each attempt it decides on an action,
// applies that action, and then does what Done would do.
func (c *consumer[T]) completeLocked() []attempt[T] {
	q := c.queue
	for i := range c.batch {
		a := &c.batch[i]
		if a.entry == nil {
			// If the Limiter calls Goexit, handleGoexit runs this loop again.
			// Skip the attempts that were completed the first time.
			continue
		}

		if a.entry.canceled {
			a.decision = decision{action: actionIgnore}
		} else {
			a.decision = decide(&a.result, a.entry.history(), c.maxAttempts)
			a.retryIn = q.applyLocked(a)
		}
		a.worked = q.doneLocked(a.entry)
		a.entry = nil

		if c.discards != nil {
			c.discards.update(a)
		}
		if a.result.kind != resultSuccess || q.OnDone != nil {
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
