package typedqueue

import "context"

// This file contains backpressure: the two methods that enforce Queue.Capacity.

// TryAdd is like Add but returns [ErrFull] if the queue is at its Capacity, and
// [ErrShutDown] after a shutdown. There is always room for an item that is
// already dirty or processing. If TryAdd returns nil, the item will be
// attempted, canceled or reported as remaining. It never blocks.
func (q *Queue[T]) TryAdd(item T) error {
	checkKey(item)
	q.mu.Lock()
	defer q.unlockAndWake()
	return q.tryAddLocked(item)
}

// AddContext is like TryAdd but waits for room instead of returning ErrFull.
// Once ctx is done it returns ctx.Err(), even if there is room. Waiting callers
// are woken only as room is freed, in no particular order.
//
// A worker must use Add on its own queue, because the room that it would wait
// for may be taken by the item that it is processing.
func (q *Queue[T]) AddContext(ctx context.Context, item T) error {
	checkContext(ctx)
	checkKey(item)
	q.mu.Lock()
	defer q.unlockAndWake() // which passes any room that is left to the next caller

	q.adders.waitUntil(ctx, &q.mu, func() bool {
		return q.hasRoomLocked(item) || q.phase != phaseOpen
	})
	if err := ctx.Err(); err != nil {
		return err
	}
	return q.tryAddLocked(item)
}

func (q *Queue[T]) tryAddLocked(item T) error {
	if !q.admitLocked(1) {
		return ErrShutDown
	}
	if !q.hasRoomLocked(item) {
		q.stats.Rejected++
		return ErrFull
	}
	q.addLocked(item, q.rankLocked(item, 0))
	return nil
}

// hasRoomLocked reports whether Capacity allows item to be added.
func (q *Queue[T]) hasRoomLocked(item T) bool {
	return !q.fullLocked() || q.dirty.Contains(item) || q.processing.Contains(item)
}

func (q *Queue[T]) fullLocked() bool {
	return q.Capacity > 0 && q.remaining >= q.Capacity
}
