package typedqueue

import (
	"cmp"
	"context"
)

// A dispatcher is the queue's side of one run: it hands batches to the workers,
// takes their results, and tells the pool when the work is over. It is the
// boundary between the two layers, so neither the pool nor a worker touches the
// queue's mutex or entries.
//
// An attempt ends in two steps. Settling records its result, as Forget or
// AddRateLimited would, and releasing ends its hold on the item, as Done would.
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
	watchdog  *watchdog[T]
}

// newDispatcher returns a dispatcher that starts attempts until ctx is done.
func newDispatcher[T comparable](ctx context.Context, config *Runner[T], discards *discardLog[T]) *dispatcher[T] {
	d := &dispatcher[T]{
		queue:    config.Queue,
		config:   config,
		discards: discards,
		bisector: bisector[T]{batchSize: config.BatchSize, maxAttempts: config.MaxAttempts},
	}
	d.ctx, d.stop = context.WithCancel(ctx)
	for range config.Workers {
		d.batches = append(d.batches, new(batch[T]))
	}
	d.watchdog = newWatchdog(&d.queue.mu, d.batches)
	return d
}

// releaseAndStart is like release, but then blocks until it has started new
// attempts. It reports false if the run is over. Doing both in one
// critical section means that a busy worker locks the queue once per call.
func (d *dispatcher[T]) releaseAndStart(b *batch[T]) bool {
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

// release settles b, unless that has been done, and releases its items.
func (d *dispatcher[T]) release(b *batch[T]) {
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
	b.samples = 0
	d.watchdog.armLocked()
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
		q.getters.waitWith(&b.waiter, &q.mu)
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

// stopWhenIdle blocks until the work is over or the run is canceled, and then
// stops d. synced reports whether the Runner's informers have synced.
func (d *dispatcher[T]) stopWhenIdle(synced func() bool) runEnd {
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
	switch {
	case q.phase == phaseOpen && q.idleLocked():
		return endIdle
	case d.awaitingSyncLocked():
		return endUnsynced
	default:
		return endStopped
	}
}

// A runEnd is the state of the queue when a run stopped taking items.
type runEnd uint8

const (
	endIdle     runEnd = iota // all the work was finished
	endStopped                // canceled or shut down, so items may remain
	endUnsynced               // likewise, before the initial list had even arrived
)

// awaitingSync reports whether the queue is paused and has delivered nothing to
// this run, as is the case until every informer that feeds it has synced.
func (d *dispatcher[T]) awaitingSync() bool {
	d.queue.mu.Lock()
	defer d.queue.mu.Unlock()
	return d.awaitingSyncLocked()
}

func (d *dispatcher[T]) awaitingSyncLocked() bool {
	return d.queue.pauses > 0 && !d.delivered
}

// A discardLog holds the items that were discarded and have not succeeded since.
type discardLog[T comparable] struct {
	byItem  *Heap[T, discard[T]] // oldest first
	lastSeq int
	limit   int // on the size of byItem
	omitted int // failures dropped because of limit
}

type discard[T comparable] struct {
	failure Failure[T]
	seq     int
}

func newDiscardLog[T comparable](limit int) *discardLog[T] {
	bySeq := func(a, b discard[T]) int { return cmp.Compare(a.seq, b.seq) }
	return &discardLog[T]{byItem: NewHeap[T](bySeq), limit: limit}
}

// update records a settled attempt.
func (l *discardLog[T]) update(a *attempt[T]) {
	switch {
	case a.succeeded():
		l.byItem.Delete(a.item)
	case a.discarded():
		l.lastSeq++
		l.byItem.Set(a.item, discard[T]{failure: a.failure(), seq: l.lastSeq})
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
		_, d, _ := l.byItem.Pop()
		failures = append(failures, d.failure)
	}
	return failures
}
