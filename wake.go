package typedqueue

import "context"

// This file decides when the goroutines that wait for a Queue may proceed.

// waitToGetLocked blocks until getLocked may be called, releasing q.mu while it
// waits. It returns ctx.Err() or ErrShutDown if there will be no item.
func (q *Queue[T]) waitToGetLocked(ctx context.Context) error {
	for {
		if err := ctx.Err(); err != nil {
			// We may have been woken for an item. Pass the signal on, or the
			// item could stay ready while other getters sleep.
			q.wakeGetterLocked()
			return err
		}
		if q.canGetLocked() {
			return nil
		}
		if q.exhaustedLocked() {
			return ErrShutDown
		}
		q.getters.wait(ctx, &q.mu)
	}
}

// deliveringLocked reports whether the queue delivers its ready items.
func (q *Queue[T]) deliveringLocked() bool {
	return q.pauses == 0 && q.phase != phaseDrained
}

// canGetLocked reports whether Get can return an item now.
func (q *Queue[T]) canGetLocked() bool {
	return q.ready.available > 0 && q.deliveringLocked()
}

// exhaustedLocked reports whether Get should report shutdown.
func (q *Queue[T]) exhaustedLocked() bool {
	return q.phase == phaseDrained || (q.phase == phaseShutDown && q.ready.len == 0)
}

// idleLocked reports whether all the work that can finish has finished.
func (q *Queue[T]) idleLocked() bool {
	if q.phase != phaseOpen {
		return q.exhaustedLocked() && q.processing.Len() == 0
	}
	return q.remaining == 0 && q.pauses == 0
}

// wakeGetterLocked wakes one waiting getter, if there is an item for it.
func (q *Queue[T]) wakeGetterLocked() {
	if !q.getters.empty() && q.canGetLocked() {
		q.getters.signal()
	}
}

// unlockAndWake releases q.mu after a change.
func (q *Queue[T]) unlockAndWake() {
	q.wakeLocked()
	q.mu.Unlock()
}

// wakeLocked wakes the goroutines that may now proceed. It does not wake
// getters for ready items; enqueueLocked wakes one per item.
func (q *Queue[T]) wakeLocked() {
	if q.exhaustedLocked() {
		q.getters.broadcast()
	}
	if !q.adders.empty() && !q.fullLocked() {
		q.adders.signal()
	}
	if !q.idleWaiters.empty() && q.idleLocked() {
		q.idleWaiters.broadcast()
	}
	if !q.changeWaiters.empty() {
		q.changeWaiters.broadcast()
	}
}
