package typedqueue

// This file contains the means by which DelayingQueue and RateLimitingQueue
// extend Queue: they are told about its changes, and they can hold its items.

// A layer is state that an enclosing queue keeps about the items of a Queue.
//
// Go has no virtual methods, so if an enclosing queue redefined Cancel,
// q.Queue.Cancel would bypass it. Instead, it adds a layer to Queue.layers when
// it first needs one. The Queue calls these methods with its mutex held, after
// it has done its own part.
type layer[T comparable] interface {
	onAdd(item T)
	onCancel(item T) (hadWork bool)
	onShutDown()

	// catchUp does whatever has become due.
	catchUp()

	// These add what the layer knows to the results of Stats and Snapshot.
	addStats(s *Stats)
	addSnapshot(s *Snapshot[T], n int)
}

// onTimer is called by the timers of the layers. It serves all layers at once,
// so that no worker can run between two events that are due together, unless
// there are more than maxExpirations.
func (q *Queue[T]) onTimer() {
	// Each layer with a backlog fires again at once. If all of those calls
	// waited for the mutex, they would multiply and crowd out the workers.
	if q.catchUpPending.Swap(true) {
		return
	}

	q.mu.Lock()
	defer q.unlockAndWake()
	q.catchUpPending.Store(false)
	q.catchUpLocked()
}

func (q *Queue[T]) catchUpLocked() {
	for _, l := range q.layers {
		l.catchUp()
	}
}

// holdLocked keeps item from becoming ready until releaseLocked is called. The
// item must not be ready. If it is not dirty either, the hold has no effect
// until it is added.
func (q *Queue[T]) holdLocked(item T) {
	q.held.Insert(item)
}

// releaseLocked ends the hold on item, if there is one.
func (q *Queue[T]) releaseLocked(item T) {
	if !q.held.Delete(item) {
		return
	}
	if q.isReadyLocked(item) {
		q.enqueueLocked(item)
	}
	q.shrinkLocked()
}
