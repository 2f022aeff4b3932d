package typedqueue

import "sync"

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
