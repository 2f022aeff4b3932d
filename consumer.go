package typedqueue

import "context"

// This file is the queue's side of its boundary with Runner. A Runner never
// touches the queue's mutex or entries: each of its workers has a consumer, and
// the run as a whole ends through stopWhenFinished.

// A consumer is one worker's handle on a queue. Its start method corresponds to
// Get, and its complete method to Forget or AddRateLimited followed by Done.
// It must be used by one goroutine only.
type consumer[T comparable] struct {
	queue       *RateLimitingQueue[T]
	batchSize   int
	maxAttempts int

	// discards, if non-nil, is shared by all consumers of a run. They update it
	// with the queue locked, so that it reflects the order of completion.
	discards *discardLog[T]

	// inFlight holds the attempts that have started. The worker must set their
	// results and then complete them.
	inFlight []attempt[T]

	// toReport holds the completed attempts that have to be logged or passed to
	// a callback. The worker must do that and then call endReport.
	toReport []attempt[T]
}

// start blocks until an item is ready, and then starts a batch of attempts. It
// reports false if ctx is done or the queue has nothing more to deliver.
func (c *consumer[T]) start(ctx context.Context) bool {
	c.queue.mu.Lock()
	defer c.queue.mu.Unlock()
	return c.waitReadyLocked(ctx) && c.tryStartLocked(ctx)
}

// waitReady is the first half of start: it waits but takes no item.
func (c *consumer[T]) waitReady(ctx context.Context) bool {
	c.queue.mu.Lock()
	defer c.queue.mu.Unlock()

	ready := c.waitReadyLocked(ctx)
	c.queue.wakeGetterLocked() // pass on the signal that woke us
	return ready
}

// tryStart is the second half of start: it never blocks, and reports whether it
// started any attempt.
func (c *consumer[T]) tryStart(ctx context.Context) bool {
	c.queue.mu.Lock()
	defer c.queue.mu.Unlock()
	return c.tryStartLocked(ctx)
}

// complete completes the attempts in flight according to their results.
func (c *consumer[T]) complete() {
	c.queue.mu.Lock()
	defer c.queue.mu.Unlock()
	c.completeLocked()
}

// completeAndTryStart is complete followed, if there is nothing to report, by
// tryStart. It lets a busy worker lock the queue only once per batch.
func (c *consumer[T]) completeAndTryStart(ctx context.Context) {
	c.queue.mu.Lock()
	defer c.queue.mu.Unlock()

	c.completeLocked()
	if len(c.toReport) == 0 {
		c.tryStartLocked(ctx)
	}
}

// endReport records that the attempts in c.toReport have been reported.
func (c *consumer[T]) endReport() {
	c.queue.mu.Lock()
	defer c.queue.mu.Unlock()

	c.queue.unreported -= len(c.toReport)
	c.queue.wakeIfFinishedLocked()
	c.toReport = emptySlice(c.toReport)
}

func (c *consumer[T]) waitReadyLocked(ctx context.Context) bool {
	q := c.queue
	for ctx.Err() == nil && !q.exhaustedLocked() {
		if q.canGetLocked() {
			return true
		}
		// stopWhenFinished wakes us when ctx is done, which is much cheaper
		// than subscribing to ctx every time a worker goes idle.
		q.getters.wait(context.Background(), &q.mu)
	}
	return false
}

func (c *consumer[T]) tryStartLocked(ctx context.Context) bool {
	if ctx.Err() != nil {
		return false
	}
	for len(c.inFlight) < c.batchSize && c.queue.canGetLocked() {
		e, waited := c.queue.getLocked()
		e.runnerOwned = true
		c.inFlight = append(c.inFlight, attempt[T]{item: e.item, entry: e, waited: waited})
	}
	return len(c.inFlight) > 0
}

func (c *consumer[T]) completeLocked() {
	q := c.queue
	for i := range c.inFlight {
		a := &c.inFlight[i]
		if a.entry == nil {
			continue // completed by a call that the Limiter ended with Goexit
		}

		if !a.entry.canceled {
			a.decision = decide(&a.result, a.entry.history(), c.maxAttempts)
			a.retryIn = q.applyLocked(a)
		}
		a.worked = q.doneLocked(a.entry)
		a.entry = nil

		if c.discards != nil {
			c.discards.update(a)
		}
		if a.result.outcome != outcomeSuccess || q.OnDone != nil {
			c.toReport = append(c.toReport, *a)
			q.unreported++
		}
	}
	c.inFlight = emptySlice(c.inFlight)
}

// stopWhenFinished blocks until a run has nothing left to wait for or ctx is
// done. It then calls stop, which must cancel ctx, and wakes the idle workers.
// It reports whether the queue was open and idle at that point.
//
// stop is called with the queue locked, so that no worker takes an item that is
// added after the queue became idle.
func (q *Queue[T]) stopWhenFinished(ctx context.Context, untilIdle bool, stop func()) (idle bool) {
	q.mu.Lock()
	defer q.mu.Unlock()

	if !untilIdle {
		q.shutDownWaiters.waitUntil(ctx, &q.mu, func() bool { return q.phase != phaseOpen })
	}
	q.idleWaiters.waitUntil(ctx, &q.mu, func() bool {
		return q.idleLocked() || q.phase == phaseDrained || q.abandonedLocked()
	})
	stop()
	q.getters.broadcast()
	return q.phase == phaseOpen && q.idleLocked()
}

// A discardLog holds the items that were discarded and have not succeeded since.
type discardLog[T comparable] struct {
	// failures treats all values as equal, so it pops them in the order in
	// which they were set.
	failures *Heap[T, Failure[T]]
}

func newDiscardLog[T comparable]() *discardLog[T] {
	allEqual := func(a, b Failure[T]) int { return 0 }
	return &discardLog[T]{failures: NewHeap[T](allEqual)}
}

// update records a completed attempt.
func (l *discardLog[T]) update(a *attempt[T]) {
	switch a.decision.action {
	case actionDiscard:
		l.failures.Set(a.item, a.failure())
	case actionFinish:
		l.failures.Delete(a.item)
	}
}

// takeAll removes and returns the last failure of each item, oldest first.
func (l *discardLog[T]) takeAll() []Failure[T] {
	var failures []Failure[T]
	for l.failures.Len() > 0 {
		_, failure, _ := l.failures.Pop()
		failures = append(failures, failure)
	}
	return failures
}
