package typedqueue

// This file defines the conditions that goroutines wait for. They depend on the
// queue's phase:
//
//	          Get returns an item  Get reports shutdown  the queue is idle*
//	          (canGetLocked)       (exhaustedLocked)     (idleLocked)
//	open      if ready, unpaused   never                 if none dirty, unpaused
//	shut down if ready, unpaused   if none is ready      if none is ready
//	drained   never                always                always
//
// * provided that no attempt is in flight or still being reported.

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

	// shutDownCalls counts the calls to ShutDown itself, as opposed to the
	// draining methods. Such a call ends the drains in progress, which watch
	// for the count to change, and any wait for a prerequisite.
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

// pausedLocked reports whether delivery is suspended, for either reason.
func (q *Queue[T]) pausedLocked() bool {
	return q.pauses > 0 || q.prerequisites > 0
}

// shutDownWhileBlockedLocked reports whether ShutDown has been called on a
// queue that is waiting for a prerequisite. ShutDownWithDrain does not count,
// because its caller relies on the workers to stay.
func (q *Queue[T]) shutDownWhileBlockedLocked() bool {
	return q.prerequisites > 0 && q.shutDownCalls > 0
}

// wakeIfFinishedLocked wakes the goroutines that have nothing left to wait for.
func (q *Queue[T]) wakeIfFinishedLocked() {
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
