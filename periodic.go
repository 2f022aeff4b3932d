package typedqueue

// A periodicSchedule is the layer that holds the additions of RequeueAfter. None
// of its items is dirty.
type periodicSchedule[T comparable] struct {
	*schedule[T]
}

// periodicLocked returns q.periodic, which it creates if necessary.
func (q *RateLimitingQueue[T]) periodicLocked() *periodicSchedule[T] {
	if q.periodic == nil {
		q.periodic = &periodicSchedule[T]{schedule: newSchedule(&q.Queue)}
		q.layers = append(q.layers, q.periodic)
	}
	return q.periodic
}

// onAdd unschedules item, because its coming attempt decides when to run next.
func (p *periodicSchedule[T]) onAdd(item T) {
	p.delete(item)
}

// catchUp waits while the queue is finishing, or it might never finish.
func (p *periodicSchedule[T]) catchUp() {
	if p.q.finishers == 0 {
		p.schedule.catchUp()
	}
}
