package typedqueue

// Cancel removes item from the queue, and reports whether there was any work to
// cancel. An attempt in flight counts as work: it continues, but its result is
// ignored, even if item is added again.
//
// In an enclosing queue, Cancel also removes the item's scheduled additions,
// backoff and failure count. Cancel followed by Add thus retries it immediately.
func (q *Queue[T]) Cancel(item T) bool {
	checkKey(item)
	q.mu.Lock()
	defer q.unlockAndWake()

	hadWork := q.clearDirtyLocked(item)
	if q.cancelAttemptLocked(item) {
		hadWork = true
	}
	for _, l := range q.layers {
		if l.onCancel(item) {
			hadWork = true
		}
	}
	return hadWork
}

// clearDirtyLocked undoes markDirtyLocked, and reports whether item was dirty.
func (q *Queue[T]) clearDirtyLocked(item T) bool {
	wasReady := q.isReadyLocked(item)
	if !q.dirty.Delete(item) {
		return false
	}

	r := q.ranks.take(item)
	if wasReady {
		q.ready.remove(item, r)
		q.stopwatch.stop(item)
	}
	if !q.processing.Contains(item) {
		q.remaining--
		q.shrinkLocked()
	}
	return true
}

// cancelAttemptLocked marks item's attempt as canceled, and reports whether it
// had one in flight that was not canceled yet.
func (q *Queue[T]) cancelAttemptLocked(item T) bool {
	info := q.attempts.get(item)
	if !q.processing.Contains(item) || info.canceled {
		return false
	}
	info.canceled = true
	q.attempts.set(item, info)
	return true
}
