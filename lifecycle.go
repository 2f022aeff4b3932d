package typedqueue

import (
	"context"
	"slices"
	"sync"
)

// This file contains the ways to pause, drain and shut down a Queue. Draining
// and the end of a Runner's job are both called finishing: they wait until the
// queue is idle, and meanwhile suspend RequeueAfter and BatchWait.

// lifecycle is the state of a Queue as a whole.
type lifecycle struct {
	phase  phase
	pauses int // nothing is delivered while this is positive

	// shutDownCalls counts the calls to ShutDown itself, not those to Drain or
	// ShutDownWithDrain. ShutDown interrupts only the drains that are already
	// waiting, so each drain notes this count and stops when it changes.
	shutDownCalls int

	// These count the calls to startFinishingLocked that are in effect.
	numFinishing    int // suspends RequeueAfter and BatchWait
	numSkipDebounce int // suspends Debounce

	idleWaiters     waitList // goroutines waiting for the queue to be idle
	shutDownWaiters waitList // goroutines waiting for phaseOpen to end
}

// A phase is a stage in the life of a Queue. It only ever increases.
type phase uint8

const (
	phaseOpen     phase = iota // accepts and delivers items
	phaseShutDown              // rejects additions but delivers ready items
	phaseDrained               // delivers nothing: Drain has returned the rest
)

// WaitIdle blocks until the queue is idle: no item is dirty or processing, and
// the queue is not paused. It thus waits for retries, but not for additions
// scheduled by AddAfter or [RequeueAfter]. After a shutdown it waits only for
// the items that are processing or can still be delivered.
//
// WaitIdle returns ctx.Err() if ctx is done first.
func (q *Queue[T]) WaitIdle(ctx context.Context) error {
	checkContext(ctx)
	q.mu.Lock()
	defer q.mu.Unlock()

	if !q.idleWaiters.waitUntil(ctx, &q.mu, q.idleLocked) {
		return ctx.Err()
	}
	return nil
}

// Pause suspends delivery until resume is called, even across a ShutDown.
// Attempts in flight continue, and items can still be added. If pauses overlap,
// all of them must end. Calling resume again has no effect.
//
// For example, to give an overloaded server ten seconds to recover:
//
//	time.AfterFunc(10*time.Second, q.Pause())
func (q *Queue[T]) Pause() (resume func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.pauses++

	return sync.OnceFunc(func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.pauses--
		q.wakeAllLocked()
	})
}

// Drain blocks until the queue is idle, as defined by WaitIdle, or until ctx is
// done or ShutDown is called. It then shuts the queue down and returns the
// items that are still dirty or processing, in unspecified order. The queue
// delivers nothing afterward.
//
// While Drain waits, Debounce delays nothing and periodic work is not repeated;
// see [RequeueAfter]. Backoff, [RetryAfter] and MinInterval still apply.
// Additions that are still scheduled at the end are dropped and not returned.
//
// Drain processes nothing itself, so workers must keep running while it waits.
// With a Runner, it is simpler to use [Runner.RunWhile].
func (q *Queue[T]) Drain(ctx context.Context) (remaining []T) {
	checkContext(ctx)
	q.mu.Lock()
	defer q.mu.Unlock()

	if ctx.Err() == nil {
		q.startFinishingLocked(skipDebounce)
		q.waitIdleOrShutDownLocked(ctx)
		q.stopFinishingLocked(skipDebounce)
	}
	q.shutDownLocked(phaseDrained)
	return q.remainingLocked()
}

// Remaining returns the items that are dirty or processing, in unspecified
// order. It does not change the queue, and takes O(n) time. Use it to collect
// the unfinished work after the workers have stopped.
func (q *Queue[T]) Remaining() []T {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.remainingLocked()
}

func (q *Queue[T]) remainingLocked() []T {
	items := slices.Grow([]T(nil), q.numRemainingLocked())
	for e := range q.entries.values() {
		if e.state != stateUnqueued {
			items = append(items, e.item)
		}
	}
	return items
}

func (q *Queue[T]) numRemainingLocked() int {
	return q.ready.len + q.numDelayed + q.processing.len
}

// ShutDown makes the queue reject additions and drops the scheduled ones. Items
// that are ready, or become ready at Done, are still delivered, and then Get
// reports shutdown. Delayed items are not delivered, but [Queue.Remaining]
// returns them.
//
// ShutDown does not block and may be called more than once. It ends the wait of
// any Drain or ShutDownWithDrain in progress.
func (q *Queue[T]) ShutDown() {
	q.mu.Lock()
	defer q.mu.Unlock()

	q.shutDownCalls++
	q.shutDownLocked(phaseShutDown)
}

// ShutDownWithDrain shuts the queue down as ShutDown does, and then blocks
// until no item is ready or processing, or until ShutDown is called. Workers
// must keep running in the meantime.
//
// ShutDownWithDrain exists for compatibility with client-go. Most programs want
// [Queue.Drain], which also waits for retries and accepts a deadline.
func (q *Queue[T]) ShutDownWithDrain() {
	q.mu.Lock()
	defer q.mu.Unlock()

	q.shutDownLocked(phaseShutDown)
	q.waitIdleOrShutDownLocked(context.Background())
}

// ShuttingDown reports whether the queue has been shut down.
func (q *Queue[T]) ShuttingDown() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.phase != phaseOpen
}

// waitShutDown blocks until the queue is shut down or ctx is done.
func (q *Queue[T]) waitShutDown(ctx context.Context) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.shutDownWaiters.waitUntil(ctx, &q.mu, func() bool { return q.phase != phaseOpen })
}

// shutDownLocked advances the queue to at least phase p.
func (q *Queue[T]) shutDownLocked(p phase) {
	q.phase = max(q.phase, p)
	q.dropDeadlinesLocked()
	q.wakeAllLocked()
}

// A debouncePolicy says what finishing does with debounced items.
type debouncePolicy uint8

const (
	awaitDebounce debouncePolicy = iota
	skipDebounce                 // the input has ended, so there is no quiet period to wait for
)

// startFinishingLocked declares that the caller is waiting for the end of the
// work. Until stopFinishingLocked, RequeueAfter is suspended, since it could
// keep the queue busy forever, and batches do not wait to fill.
func (q *Queue[T]) startFinishingLocked(policy debouncePolicy) {
	q.numFinishing++
	q.batchWaiters.broadcast()
	if policy == skipDebounce {
		q.numSkipDebounce++
		q.endDebouncesLocked()
	}
}

func (q *Queue[T]) stopFinishingLocked(policy debouncePolicy) {
	q.numFinishing--
	if policy == skipDebounce {
		q.numSkipDebounce--
	}
	if q.initialized {
		q.timer.fireBy(q.nextRequeueLocked())
	}
}

// startFinishing is startFinishingLocked for a caller that does not hold q.mu.
func (q *Queue[T]) startFinishing(policy debouncePolicy) (stop func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.startFinishingLocked(policy)

	return func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.stopFinishingLocked(policy)
	}
}

// waitIdleOrShutDownLocked blocks until the queue is idle, ShutDown is called
// or ctx is done. It releases q.mu while it waits.
func (q *Queue[T]) waitIdleOrShutDownLocked(ctx context.Context) {
	calls := q.shutDownCalls
	q.idleWaiters.waitUntil(ctx, &q.mu, func() bool {
		return q.idleLocked() || q.shutDownCalls > calls
	})
}

// idleLocked reports whether all the work that can finish has finished.
func (q *Queue[T]) idleLocked() bool {
	if q.processing.len > 0 {
		return false
	}
	if q.phase != phaseOpen {
		return q.exhaustedLocked()
	}
	return q.ready.len == 0 && q.numDelayed == 0 && q.pauses == 0
}

// wakeAfterProgressLocked wakes the goroutines that the end of an attempt or
// the removal of an item may have unblocked.
func (q *Queue[T]) wakeAfterProgressLocked() {
	if !q.idleWaiters.empty() && q.idleLocked() {
		q.idleWaiters.broadcast()
	}
	if q.exhaustedLocked() {
		q.getters.broadcast()
	}
	if q.Capacity > 0 {
		q.wakeAdderLocked()
	}
	q.batchWaiters.broadcast()
}

// wakeAllLocked makes every waiting goroutine recheck its condition.
func (q *Queue[T]) wakeAllLocked() {
	q.getters.broadcast()
	q.idleWaiters.broadcast()
	q.shutDownWaiters.broadcast()
	q.adders.broadcast()
	q.batchWaiters.broadcast()
}
