package typedqueue

import (
	"context"
	"time"
)

// A dispatcher is the queue's side of one run: it hands batches to the workers,
// takes their results, and tells the pool when the work is over. It is the
// boundary between the two layers, so neither the pool nor a worker touches the
// queue's mutex or entries.
type dispatcher[T comparable] struct {
	queue  *RateLimitingQueue[T]
	config *Runner[T]

	// ctx is done when no more attempts may start, because the run is canceled
	// or the queue has nothing more for it.
	ctx  context.Context
	stop context.CancelFunc

	// The queue's mutex guards the fields below.
	batches   []*batch[T]    // one per worker
	delivered bool           // an attempt has started
	discards  *discardLog[T] // nil if the run does not return its discards
	bisector  bisector[T]
	sampler   *time.Timer // fires when it is time to call slowItems
	sampling  bool        // sampler is set
}

// A batch holds the attempts that one worker has in flight. The worker sets
// their outcomes, and the dispatcher changes everything else.
type batch[T comparable] struct {
	attempts   []attempt[T]
	numSettled int     // attempts whose results the queue has recorded
	slowAfter  instant // see slowItems
	waiter     waiter  // the worker's place among the queue's getters
}

// newDispatcher returns a dispatcher that starts attempts until ctx is done.
func newDispatcher[T comparable](ctx context.Context, config *Runner[T], discards *discardLog[T]) *dispatcher[T] {
	q := config.Queue
	d := &dispatcher[T]{
		queue:    q,
		config:   config,
		discards: discards,
		bisector: bisector[T]{batchSize: config.BatchSize, maxAttempts: config.MaxAttempts},
		sampler:  time.NewTimer(sampleInterval),
		sampling: true,
	}
	d.ctx, d.stop = context.WithCancel(ctx)
	for range config.Workers {
		b := new(batch[T])
		b.waiter.cond.L = &q.mu
		d.batches = append(d.batches, b)
	}
	return d
}

// completeAndStart completes the attempts in b, if any, and blocks until it has
// started new ones. It reports false if the run is over. Doing both in one
// critical section means that a busy worker locks the queue once per call.
func (d *dispatcher[T]) completeAndStart(b *batch[T]) bool {
	d.queue.mu.Lock()
	defer d.queue.mu.Unlock()

	d.settleLocked(b)
	d.releaseLocked(b)
	if !d.waitReadyLocked(b) {
		return false
	}
	d.startLocked(b)
	return true
}

// settle records the results of b in the queue, but leaves its items processing.
func (d *dispatcher[T]) settle(b *batch[T]) {
	d.queue.mu.Lock()
	defer d.queue.mu.Unlock()
	d.settleLocked(b)
}

// complete settles b, unless that has been done, and releases its items.
func (d *dispatcher[T]) complete(b *batch[T]) {
	d.queue.mu.Lock()
	defer d.queue.mu.Unlock()

	d.settleLocked(b)
	d.releaseLocked(b)
}

// tryStart starts attempts in b if an item is ready, and reports whether it did.
func (d *dispatcher[T]) tryStart(b *batch[T]) bool {
	d.queue.mu.Lock()
	defer d.queue.mu.Unlock()

	if d.ctx.Err() != nil || !d.queue.canGetLocked() {
		return false
	}
	d.startLocked(b)
	return true
}

// startLocked corresponds to Get. It takes ready items until b is as large as
// all of them allow. The caller must have checked canGetLocked.
func (d *dispatcher[T]) startLocked(b *batch[T]) {
	q := d.queue
	size := d.config.BatchSize
	for {
		e, waited := q.getLocked()
		e.runnerOwned = true
		b.attempts = append(b.attempts, attempt[T]{item: e.item, entry: e, waited: waited})

		size = min(size, d.bisector.maxBatchSize(e))
		n := len(b.attempts)
		if n == size || !q.canGetLocked() || d.bisector.maxBatchSize(q.ready.peek()) <= n {
			break
		}
	}

	d.delivered = true
	b.slowAfter = 0
	d.armSamplerLocked()
}

// settleLocked corresponds to Forget or AddRateLimited.
func (d *dispatcher[T]) settleLocked(b *batch[T]) {
	if b.numSettled == len(b.attempts) {
		return
	}
	d.bisector.observe(b.attempts)

	q := d.queue
	for ; b.numSettled < len(b.attempts); b.numSettled++ {
		a := &b.attempts[b.numSettled]
		a.worked = q.ageLocked(a.entry)
		switch o := a.outcome; {
		case a.entry.canceled:
			continue
		case a.succeeded():
			q.succeedLocked(a)
		default:
			o.decision = decide(&o.result, a.entry.history(), d.bisector.attemptLimit(o))
			o.retryIn = q.applyLocked(a.entry, o)
		}
		if d.discards != nil {
			d.discards.update(a)
		}
	}
}

// releaseLocked corresponds to Done. It leaves b empty.
func (d *dispatcher[T]) releaseLocked(b *batch[T]) {
	for i := range b.attempts {
		d.queue.doneLocked(b.attempts[i].entry)
	}
	b.attempts = resetSlice(b.attempts)
	b.numSettled = 0
}

// waitReadyLocked blocks until an item is ready, releasing the mutex while it
// waits. It reports false if the run is over.
func (d *dispatcher[T]) waitReadyLocked(b *batch[T]) bool {
	q := d.queue

	// Unlike Get, keep waiting after a shutdown: another consumer may still
	// release a dirty item, and stopWhenIdle would wait for it.
	for d.ctx.Err() == nil {
		if q.canGetLocked() {
			return true
		}
		q.getters.add(&b.waiter)
		b.waiter.cond.Wait()
	}
	return false
}

// wakeWorkersAtEnd interrupts waitReadyLocked once d.ctx is done. That is much
// cheaper than watching the context during each wait.
func (d *dispatcher[T]) wakeWorkersAtEnd() {
	<-d.ctx.Done()

	d.queue.mu.Lock()
	defer d.queue.mu.Unlock()
	d.queue.getters.broadcast()
}

// waitBatch blocks until an item is ready and BatchWait allows a batch to
// start. It reports false if the run is over.
func (d *dispatcher[T]) waitBatch(b *batch[T]) bool {
	q := d.queue
	q.mu.Lock()
	defer q.mu.Unlock()

	if d.config.BatchWait > 0 {
		q.ready.startTiming()
	}
	cannotGrow := func() bool {
		finishing := q.finishers > 0 || q.phase != phaseOpen
		producersBlocked := q.fullLocked() && q.processing.len == 0
		return q.ready.len >= d.config.BatchSize || finishing || producersBlocked
	}

	for d.waitReadyLocked(b) {
		q.wakeGetterLocked() // we take no item yet, so pass the signal on

		wait := now().until(q.ready.nonEmptySince.add(d.config.BatchWait))
		if wait == 0 || cannotGrow() {
			return true
		}
		ctx, cancel := context.WithTimeout(d.ctx, wait)
		q.batchWaiters.waitUntil(ctx, &q.mu, cannotGrow)
		cancel()
	}
	return false
}

// stopWhenIdle blocks until the work is over or the run is canceled, and then
// stops d. It reports whether the queue was open and idle at that point. synced
// reports whether the Runner's informers have synced.
func (d *dispatcher[T]) stopWhenIdle(synced func() bool) (idle bool) {
	q := d.queue
	q.mu.Lock()
	defer q.mu.Unlock()

	q.idleWaiters.waitUntil(d.ctx, &q.mu, func() bool {
		// ShutDown ends the wait for a sync, which may never come. In contrast,
		// the caller of ShutDownWithDrain needs the workers to stay.
		abandoned := q.shutDownCalls > 0 && !synced()
		return q.idleLocked() || q.phase == phaseDrained || abandoned
	})

	// The queue is still locked, so no worker can take an item that is added
	// after it became idle.
	d.stop()
	return q.phase == phaseOpen && q.idleLocked()
}

// awaitingSync reports whether the queue is paused and has delivered nothing to
// this run, as is the case until every informer that feeds it has synced.
func (d *dispatcher[T]) awaitingSync() bool {
	d.queue.mu.Lock()
	defer d.queue.mu.Unlock()
	return d.queue.pauses > 0 && !d.delivered
}

// sampleInterval is how often slowItems is called while attempts are in flight.
// A slow call is noticed up to two intervals late, and never early.
const sampleInterval = 500 * time.Millisecond

// slowItems returns the first item of each batch that has newly exceeded
// slowThreshold. Sampling spares each call a clock reading and a timer.
func (d *dispatcher[T]) slowItems() (slow []T) {
	d.queue.mu.Lock()
	defer d.queue.mu.Unlock()

	d.sampling = false
	t := now()
	for _, b := range d.batches {
		switch {
		case len(b.attempts) == 0 || b.slowAfter == never:
			continue
		case b.slowAfter == 0: // seen for the first time
			b.slowAfter = t.add(slowThreshold)
		case b.slowAfter < t:
			b.slowAfter = never // report it only once
			slow = append(slow, b.attempts[0].item)
		}
		d.armSamplerLocked()
	}
	return slow
}

func (d *dispatcher[T]) armSamplerLocked() {
	if !d.sampling {
		d.sampling = true
		d.sampler.Reset(sampleInterval)
	}
}

// A bisector finds the bad item of a batch that fails as a whole. Every item of
// such a batch is a suspect, and remembers how many suspects there were. It is
// retried in a batch of half that size, until it succeeds or fails alone.
type bisector[T comparable] struct {
	batchSize   int
	maxAttempts int
	successes   int // successful calls with suspects since a batch last failed
}

// observe records the result of one call, before it is settled.
func (b *bisector[T]) observe(attempts []attempt[T]) {
	switch first := &attempts[0]; {
	case first.succeeded() && first.entry.suspects() > 0:
		b.successes++
	case !first.succeeded() && first.outcome.suspects > 0:
		b.successes = 0
	}
}

// maxBatchSize returns the size of the largest batch that e may be part of.
func (b *bisector[T]) maxBatchSize(e *entry[T]) int {
	switch {
	case e.suspects() == 0:
		return b.batchSize
	case b.maxAttempts != noMaxAttempts && e.history().failures >= b.maxAttempts-1:
		return 1 // this attempt is the last
	default:
		// An outage bisects every batch down to single items. If suspects then
		// succeed call after call, they were not to blame, so let batches grow.
		return max((e.suspects()+1)/2, b.successes/2)
	}
}

// attemptLimit returns the limit on attempts that applies to a failure. An item
// is not discarded while another may be to blame, unless retries are disabled.
func (b *bisector[T]) attemptLimit(o *outcome) int {
	if o.suspects > 1 && b.maxAttempts > 1 {
		return noMaxAttempts
	}
	return b.maxAttempts
}

// A discardLog holds the items that were discarded and have not succeeded since.
type discardLog[T comparable] struct {
	// Failures compare as equal, so the heap keeps them in order of arrival.
	byItem *Heap[T, Failure[T]]

	limit   int // on the size of byItem
	omitted int // failures dropped because of limit, oldest first
}

func newDiscardLog[T comparable](limit int) *discardLog[T] {
	equal := func(a, b Failure[T]) int { return 0 }
	return &discardLog[T]{byItem: NewHeap[T](equal), limit: limit}
}

// update records a settled attempt.
func (l *discardLog[T]) update(a *attempt[T]) {
	switch {
	case a.succeeded():
		l.byItem.Delete(a.item)
	case a.outcome.decision.action == actionDiscard:
		l.byItem.Set(a.item, a.failure())
		if l.byItem.Len() > l.limit {
			l.byItem.Pop()
			l.omitted++
		}
	}
}

// takeAll removes and returns the last failure of each item, oldest first.
func (l *discardLog[T]) takeAll() []Failure[T] {
	var failures []Failure[T]
	for l.byItem.Len() > 0 {
		_, f, _ := l.byItem.Pop()
		failures = append(failures, f)
	}
	return failures
}
