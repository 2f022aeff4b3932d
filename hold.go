package typedqueue

// This file decides how long a RateLimitingQueue holds an item.

// A hold says how long an item is held. The zero value is no hold. That of
// AddRateLimited has a zero endIfAdd, so an Add ends it at once.
type hold struct {
	end      instant
	endIfAdd instant // an Add brings the end forward to this time
}

// firmHold returns a hold that an Add does not shorten.
func firmHold(end instant) hold {
	return hold{end: end, endIfAdd: end}
}

// combine returns the hold of a dirty item that has the hold h and is asked to
// wait for other too. The earlier end wins, as if the later had been cut short by
// an Add, so the result never ends before either endIfAdd:
//
//	h                     other                 result
//	none, after an Add    AddRateLimited, 10s   none
//	AddRateLimited, 5s    AddRateLimited, 10s   5s
//	none, after an Add    RetryAfter, 10s       10s
func (h hold) combine(other hold) hold {
	endIfAdd := max(h.endIfAdd, other.endIfAdd)
	return hold{end: max(min(h.end, other.end), endIfAdd), endIfAdd: endIfAdd}
}

// markDirtyAndHold arranges another attempt on item, after h.
func (r *retries[T]) markDirtyAndHold(item T, rk rank, h hold) {
	old := r.holdOf(item)
	if r.q.dirty.Contains(item) {
		h = old.combine(h)
	} else {
		// The item can only have the cooldown of a discard, which is firm.
		h = hold{end: max(h.end, old.end), endIfAdd: max(h.endIfAdd, old.end)}
	}

	r.setHold(item, h)
	r.q.markDirtyLocked(item, rk)
	if r.q.periodic != nil {
		r.q.periodic.delete(item)
	}
}

func (r *retries[T]) holdOf(item T) hold {
	end, _ := r.ends.get(item)
	if endIfAdd, ok := r.endsIfAdd.lookup(item); ok {
		return hold{end: end, endIfAdd: endIfAdd}
	}
	return firmHold(end)
}

// setHold replaces the hold on item.
func (r *retries[T]) setHold(item T, h hold) {
	switch {
	case r.q.phase != phaseOpen:
		// No hold ends after a shutdown, however short. Workers can then exit
		// even if the item would keep failing.
		if h.end != 0 {
			r.q.holdLocked(item)
		}
	case h.end > now():
		r.q.holdLocked(item)
		r.ends.set(item, h.end)
		if h.endIfAdd < h.end {
			r.endsIfAdd.set(item, h.endIfAdd)
		} else {
			r.endsIfAdd.delete(item)
		}
	default:
		r.release(item)
	}
}

// release ends the hold on item, if there is one.
func (r *retries[T]) release(item T) {
	r.ends.delete(item)
	r.endsIfAdd.delete(item)
	r.q.releaseLocked(item)
}
