package typedqueue

import (
	"context"
	"slices"
	"sync"
)

// This file defines the conditions that goroutines wait for. Get waits until it
// can get an item or the queue is exhausted, which can only happen after a
// shutdown. WaitIdle and the drains wait until the queue is idle.

// lifecycle is the state of a Queue as a whole.
type lifecycle struct {
	phase phase

	// shutDownCalls counts the calls to ShutDown itself, not those to Drain or
	// ShutDownWithDrain. ShutDown interrupts only the drains that are already
	// waiting, so each drain notes this count and stops when it changes.
	shutDownCalls int

	// Nothing is delivered while either of these is positive.
	pauses        int
	prerequisites int

	// unreported is the number of completed attempts whose callbacks a Runner
	// has yet to finish. Those may add items, so the queue is not idle yet.
	unreported int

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

// WaitIdle blocks until the queue is idle: no item is dirty or processing, no
// Runner is still reporting an attempt to its log, OnFailure or OnDone, and the
// queue is not paused. It thus waits for retries, but not for additions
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
// delivers nothing afterward. Additions scheduled by AddAfter or [RequeueAfter]
// that are not due by then are dropped and not returned.
//
// Drain processes nothing itself, so workers must keep running while it waits.
// To collect the remaining items after [Runner.Run] was canceled, pass the same
// canceled context.
func (q *Queue[T]) Drain(ctx context.Context) (remaining []T) {
	checkContext(ctx)
	q.mu.Lock()
	defer q.mu.Unlock()

	q.waitIdleOrShutDownLocked(ctx)
	q.shutDownLocked(phaseDrained)
	return q.remainingLocked()
}

// remaining returns the items that are dirty or processing.
func (q *Queue[T]) remaining() []T {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.remainingLocked()
}

func (q *Queue[T]) remainingLocked() []T {
	items := slices.Grow([]T(nil), q.ready.len+q.processing.len+q.numDelayed)
	for e := range q.entries.values() {
		if e.state != stateUnqueued {
			items = append(items, e.item)
		}
	}
	return items
}

// ShutDown makes the queue reject additions and drops the scheduled ones. Items
// that are ready, or become ready at Done, are still delivered, and then Get
// reports shutdown. Delayed items are not delivered, but [Queue.Drain] returns
// them.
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

// shutDownLocked advances the queue to at least phase p.
func (q *Queue[T]) shutDownLocked(p phase) {
	q.phase = max(q.phase, p)
	q.dropDeadlinesLocked()
	q.wakeAllLocked()
}

// waitIdleOrShutDownLocked blocks until the queue is idle, ShutDown is called
// or ctx is done. It releases q.mu while it waits.
func (q *Queue[T]) waitIdleOrShutDownLocked(ctx context.Context) {
	calls := q.shutDownCalls
	q.idleWaiters.waitUntil(ctx, &q.mu, func() bool {
		return q.idleLocked() || q.shutDownCalls > calls
	})
}

// addPrerequisite suspends delivery until release is called. It differs from
// Pause in one respect: a pause is expected to end, whereas a prerequisite, such
// as a cache that has to be filled first, may never be met. After ShutDown, a
// Runner therefore waits for a pause but not for a prerequisite.
func (q *Queue[T]) addPrerequisite() (release func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.prerequisites++
	q.idleWaiters.broadcast() // ShutDown may already have been called

	return sync.OnceFunc(func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.prerequisites--
		q.wakeAllLocked()
	})
}

// hasPrerequisites reports whether the queue is waiting for a prerequisite.
func (q *Queue[T]) hasPrerequisites() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.prerequisites > 0
}

// canGetLocked reports whether Get can return an item now.
func (q *Queue[T]) canGetLocked() bool {
	return q.ready.canPop() && !q.pausedLocked() && q.phase != phaseDrained
}

// exhaustedLocked reports whether Get should report shutdown.
func (q *Queue[T]) exhaustedLocked() bool {
	return q.phase == phaseDrained || (q.phase == phaseShutDown && q.ready.len == 0)
}

// idleLocked reports whether all the work that can finish has finished.
func (q *Queue[T]) idleLocked() bool {
	if q.processing.len > 0 || q.unreported > 0 {
		return false
	}
	if q.phase != phaseOpen {
		return q.exhaustedLocked()
	}
	return q.ready.len == 0 && q.numDelayed == 0 && !q.pausedLocked()
}

// runMayEndLocked reports whether a Runner that is waiting for the end of the
// work should stop waiting.
func (q *Queue[T]) runMayEndLocked() bool {
	// ShutDown ends the wait for a prerequisite, which may never be met.
	// ShutDownWithDrain does not, because its caller needs the workers to stay.
	if q.prerequisites > 0 && q.shutDownCalls > 0 {
		return true
	}
	return q.idleLocked() || q.phase == phaseDrained
}

// pausedLocked reports whether delivery is suspended, for either reason.
func (q *Queue[T]) pausedLocked() bool {
	return q.pauses > 0 || q.prerequisites > 0
}

// wakeIfIdleOrExhaustedLocked wakes the goroutines that have nothing left to
// wait for.
func (q *Queue[T]) wakeIfIdleOrExhaustedLocked() {
	if !q.idleWaiters.empty() && q.idleLocked() {
		q.idleWaiters.broadcast()
	}
	if q.exhaustedLocked() {
		q.getters.broadcast()
	}
}

// wakeAllLocked makes every waiting goroutine recheck its condition.
func (q *Queue[T]) wakeAllLocked() {
	q.getters.broadcast()
	q.idleWaiters.broadcast()
	q.shutDownWaiters.broadcast()
}
