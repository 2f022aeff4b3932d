package typedqueue

import (
	"cmp"
	"context"
)

// A dispatcher is the queue's side of one run: it hands batches to the workers,
// takes their results, and tells the pool when the work is over. It is the
// boundary between the two layers, so neither the pool nor a worker touches the
// queue's mutex or entries.
type dispatcher[T comparable] struct {
	queue  *RateLimitingQueue[T]
	config *Runner[T]

	// dequeueCtx is done when no more attempts may start, because the run is
	// canceled or the queue has nothing more for it.
	dequeueCtx context.Context
	stop       context.CancelFunc

	// The queue's mutex guards the fields below.
	delivered bool            // an attempt has started
	failed    *failedItems[T] // nil if the run does not return its discards
	bisector  bisector[T]
}

// A slot is the dispatcher's record of one worker. The worker sets the results
// of the attempts, and only reads the rest.
type slot[T comparable] struct {
	attempts []attempt[T] // the batch in flight
	waiter   waiter       // the worker's place among the queue's getters

	// numSettled is how many of the attempts have been settled. It lets settling
	// resume if the Limiter calls runtime.Goexit halfway through.
	numSettled int
}

// newDispatcher returns a dispatcher that starts attempts until ctx is done.
func newDispatcher[T comparable](ctx context.Context, config *Runner[T], failed *failedItems[T]) *dispatcher[T] {
	d := &dispatcher[T]{
		queue:    config.Queue,
		config:   config,
		failed:   failed,
		bisector: bisector[T]{batchSize: config.BatchSize, maxAttempts: config.MaxAttempts},
	}
	d.dequeueCtx, d.stop = context.WithCancel(ctx)
	return d
}

// start blocks until it has started a batch in s. It reports false if the run is
// over.
func (d *dispatcher[T]) start(s *slot[T]) bool {
	d.queue.mu.Lock()
	defer d.queue.mu.Unlock()
	return d.waitForWorkLocked(s) && d.tryStartLocked(s)
}

// settle records the results of s in the queue, but leaves its items processing.
func (d *dispatcher[T]) settle(s *slot[T]) {
	d.queue.mu.Lock()
	defer d.queue.mu.Unlock()
	d.settleLocked(s)
}

// release ends the settled attempts in s.
func (d *dispatcher[T]) release(s *slot[T]) {
	d.queue.mu.Lock()
	defer d.queue.mu.Unlock()
	d.releaseLocked(s)
}

// advance is settle, release and start in one critical section, so that a busy
// worker locks the queue only once per call.
func (d *dispatcher[T]) advance(s *slot[T]) bool {
	d.queue.mu.Lock()
	defer d.queue.mu.Unlock()

	d.settleLocked(s)
	d.releaseLocked(s)
	return d.waitForWorkLocked(s) && d.tryStartLocked(s)
}

// tryStart is like start but reports false instead of blocking.
func (d *dispatcher[T]) tryStart(s *slot[T]) bool {
	d.queue.mu.Lock()
	defer d.queue.mu.Unlock()
	return d.dequeueCtx.Err() == nil && d.tryStartLocked(s)
}

// tryStartLocked corresponds to Get. It takes ready items until the batch is as
// large as all of them allow, and reports whether there were any.
func (d *dispatcher[T]) tryStartLocked(s *slot[T]) bool {
	q := d.queue
	size := d.config.BatchSize
	for len(s.attempts) < size && q.canGetLocked() {
		if size > 1 {
			size = min(size, d.bisector.maxBatchSize(q.ready.peek()))
			if len(s.attempts) >= size {
				break // the next item needs a smaller batch
			}
		}
		e, waited := q.getLocked()
		e.runnerOwned = true
		s.attempts = append(s.attempts, attempt[T]{item: e.item, entry: e, waited: waited})
	}
	if len(s.attempts) == 0 {
		return false
	}

	d.delivered = true
	return true
}

// settleLocked corresponds to Forget or AddRateLimited.
func (d *dispatcher[T]) settleLocked(s *slot[T]) {
	d.bisector.observe(s.attempts)

	q := d.queue
	for ; s.numSettled < len(s.attempts); s.numSettled++ {
		a := &s.attempts[s.numSettled]
		a.worked = q.ageLocked(a.entry)
		switch {
		case a.entry.canceled:
			continue
		case a.succeeded():
			q.succeedLocked(a)
		default:
			a.decision = decide(&a.result, a.entry.history(), d.bisector.attemptLimit(a))
			a.retryIn = q.applyLocked(a)
		}
		if d.failed != nil {
			d.failed.update(a)
		}
	}
}

// releaseLocked corresponds to Done. It leaves s empty.
func (d *dispatcher[T]) releaseLocked(s *slot[T]) {
	for i := range s.attempts {
		d.queue.doneLocked(s.attempts[i].entry)
	}
	s.attempts = resetSlice(s.attempts)
	s.numSettled = 0
}

// waitForWorkLocked blocks until an item is ready, releasing the mutex while it
// waits. It reports false if the run is over.
func (d *dispatcher[T]) waitForWorkLocked(s *slot[T]) bool {
	q := d.queue

	// Unlike Get, keep waiting after a shutdown: another consumer may still
	// release a dirty item, and stopWhenIdle would wait for it.
	for d.dequeueCtx.Err() == nil {
		if q.canGetLocked() {
			return true
		}
		q.getters.waitWith(&s.waiter, &q.mu)
	}
	return false
}

// wakeWorkersAtEnd interrupts waitForWorkLocked once d.dequeueCtx is done. That is much
// cheaper than watching the context during each wait.
func (d *dispatcher[T]) wakeWorkersAtEnd() {
	<-d.dequeueCtx.Done()

	d.queue.mu.Lock()
	defer d.queue.mu.Unlock()
	d.queue.getters.broadcast()
}

// stopWhenIdle blocks until the work is over or the run is canceled, and then
// stops d. synced reports whether the Runner's informers have synced.
func (d *dispatcher[T]) stopWhenIdle(synced func() bool) runEnd {
	q := d.queue
	q.mu.Lock()
	defer q.mu.Unlock()

	q.idleWaiters.waitUntil(d.dequeueCtx, &q.mu, func() bool {
		workIsOver := q.idleLocked() || q.phase == phaseDrained

		// An informer whose source is down keeps the queue paused indefinitely.
		// That must not keep the run alive after an explicit ShutDown.
		gaveUpOnSync := q.shutDownCalls > 0 && !synced()
		return workIsOver || gaveUpOnSync
	})

	// The queue is still locked, so no worker can take an item that is added
	// after it became idle.
	d.stop()
	switch {
	case q.phase == phaseOpen && q.idleLocked():
		return endIdle
	case d.pausedSinceStartLocked():
		return endPaused
	default:
		return endStopped
	}
}

// A runEnd is the state of the queue when a run stopped taking items.
type runEnd uint8

const (
	endIdle    runEnd = iota // all the work was finished
	endStopped               // canceled or shut down, so items may remain
	endPaused                // stopped while still paused, with nothing delivered
)

// pausedSinceStart reports whether the queue is paused and has delivered nothing to
// this run, as is the case until every informer that feeds it has synced.
func (d *dispatcher[T]) pausedSinceStart() bool {
	d.queue.mu.Lock()
	defer d.queue.mu.Unlock()
	return d.pausedSinceStartLocked()
}

func (d *dispatcher[T]) pausedSinceStartLocked() bool {
	return d.queue.pauses > 0 && !d.delivered
}

// takeFailures returns [IncompleteError.Failed] and [IncompleteError.Omitted].
func (d *dispatcher[T]) takeFailures() (failures []Failure[T], omitted int) {
	d.queue.mu.Lock()
	defer d.queue.mu.Unlock()

	for d.failed.byItem.Len() > 0 {
		_, oldest, _ := d.failed.byItem.Pop()
		failures = append(failures, oldest.failure)
	}
	return failures, d.failed.omitted
}

// failedItems collects [IncompleteError.Failed]: the items that were discarded
// and have not succeeded since.
type failedItems[T comparable] struct {
	byItem  *Heap[T, discard[T]] // oldest first
	lastSeq int
	limit   int // on the size of byItem
	omitted int // failures dropped because of limit
}

type discard[T comparable] struct {
	failure Failure[T]
	seq     int
}

func newFailedItems[T comparable](limit int) *failedItems[T] {
	bySeq := func(a, b discard[T]) int { return cmp.Compare(a.seq, b.seq) }
	return &failedItems[T]{byItem: NewHeap[T](bySeq), limit: limit}
}

// update records a settled attempt.
func (f *failedItems[T]) update(a *attempt[T]) {
	switch {
	case a.succeeded():
		f.byItem.Delete(a.item)
	case a.decision.action == actionDiscard:
		f.lastSeq++
		f.byItem.Set(a.item, discard[T]{failure: a.failure(), seq: f.lastSeq})
		if f.byItem.Len() > f.limit {
			f.byItem.Pop()
			f.omitted++
		}
	}
}
