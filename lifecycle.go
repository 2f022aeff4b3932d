package typedqueue

// This file defines the conditions that goroutines wait for. Get waits until it
// can get an item or the queue is exhausted, which can only happen after a
// shutdown. WaitIdle and the drains wait until the queue is idle.

// A phase is a stage in the life of a Queue. It only ever increases.
type phase uint8

const (
	phaseOpen     phase = iota // accepts and delivers items
	phaseShutDown              // rejects additions but delivers ready items
	phaseDrained               // delivers nothing: Drain has returned the rest
)

// lifecycle is the state of a Queue as a whole.
type lifecycle struct {
	phase phase

	// shutDownCalls counts the calls to ShutDown itself, not those to Drain or
	// ShutDownWithDrain. ShutDown interrupts only the drains that are already
	// waiting, so each drain notes this count and stops when it changes.
	shutDownCalls int

	// Nothing is delivered while either of these is positive; see pause.go.
	pauses        int
	prerequisites int

	// unreported is the number of completed attempts whose callbacks a Runner
	// has yet to finish. Those may add items, so the queue is not idle yet.
	unreported int

	idleWaiters     waitList // goroutines waiting for the queue to be idle
	shutDownWaiters waitList // goroutines waiting for phaseOpen to end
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
