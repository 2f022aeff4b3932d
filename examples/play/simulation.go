package main

import (
	"fmt"
	"slices"
	"time"

	"example.com/typedqueue"
)

const (
	initialBackoff = 4 * time.Second // long enough to watch
	maxEvents      = 20
)

var (
	items     = []string{"a", "b", "c", "d"}
	workerIDs = []int{1, 2, 3}
)

// A simulation is a real queue with simulated workers, which act one at a time
// so that they are easy to follow. It is not safe for concurrent use.
type simulation struct {
	queue    typedqueue.RateLimitingQueue[string]
	previous typedqueue.Snapshot[string] // the queue before the current operation
	working  map[int]string              // the item of each busy worker
	stopping bool                        // workers take no more items
	events   []event                     // newest first
}

// An event explains one change to the queue.
type event struct {
	Seq    int // distinguishes consecutive events with the same text
	Text   string
	Method string // the queue's method that is responsible, if any
}

func newSimulation() *simulation {
	s := &simulation{working: make(map[int]string)}
	s.queue.Limiter = typedqueue.NewItemExponentialFailureRateLimiter[string](initialBackoff, time.Minute)
	s.queue.TrackTime = true
	return s
}

// apply performs op and reports whether it could proceed.
func (s *simulation) apply(op operation) bool {
	s.logDueItems()
	ok := op(s)
	s.previous = s.queue.Snapshot()
	return ok
}

// stepWorkers performs the workers' next operation, given that an attempt
// takes workTime. It reports false if they have nothing to do yet.
func (s *simulation) stepWorkers(workTime time.Duration) bool {
	for _, worker := range workerIDs {
		_, busy := s.working[worker]
		if !busy && !s.stopping && s.apply(get(worker)) {
			return true
		}
	}

	switch attempts := s.queue.Snapshot().Processing; {
	case len(attempts) > 0 && attempts[0].Age >= workTime:
		return s.apply(done(s.workerOf(attempts[0].Item)))
	case len(attempts) == 0 && s.stopping && !s.queue.ShuttingDown():
		return s.apply(drain)
	default:
		return false
	}
}

// workerOf returns the worker that is processing item, or 0 if there is none.
func (s *simulation) workerOf(item string) int {
	for worker, current := range s.working {
		if current == item {
			return worker
		}
	}
	return 0
}

// logf records an event caused by the named method of the queue.
func (s *simulation) logf(method, format string, args ...any) {
	e := event{Text: fmt.Sprintf(format, args...), Method: method}
	if len(s.events) > 0 {
		e.Seq = s.events[0].Seq + 1
	}
	s.events = slices.Insert(s.events, 0, e)
	s.events = s.events[:min(len(s.events), maxEvents)]
}

// logAddition explains the effect of adding item, which depends on its previous
// state. The cause is "added" or "due".
func (s *simulation) logAddition(method, item, cause string) {
	var format string
	switch before := statusOf(s.previous, item); {
	case before.addedWhileProcessing:
		format = "Item %s is %s again. It is already dirty, so nothing changes."
	case before.processing:
		format = "Item %s is %s while it is processing. It is marked dirty, but is not ready until Done."
	case before.ready:
		format = "Item %s is %s but is already queued. It keeps its position."
	default:
		format = "Item %s is %s and becomes ready."
	}
	s.logf(method, format, item, cause)
}

// logDueItems logs the items whose deadlines have expired, and reports whether
// there were any. The queue has no callback for this, so it compares snapshots.
func (s *simulation) logDueItems() (found bool) {
	current := s.queue.Snapshot()
	for _, before := range s.previous.Waiting {
		// If an item had two deadlines, it is now waiting for the later one.
		after := statusOf(current, before.Item)
		if !after.waiting || after.dueIn > before.DueIn {
			s.logAddition("", before.Item, "due")
			found = true
		}
	}
	s.previous = current
	return found
}

// A status is what a snapshot says about one item.
type status struct {
	ready                bool
	processing           bool
	addedWhileProcessing bool
	waiting              bool
	dueIn                time.Duration
	failures             int
}

func statusOf(snapshot typedqueue.Snapshot[string], item string) status {
	s := status{ready: slices.Contains(snapshot.Ready, item)}
	for _, p := range snapshot.Processing {
		if p.Item == item {
			s.processing = true
			s.addedWhileProcessing = p.Dirty
		}
	}
	for _, w := range snapshot.Waiting {
		if w.Item == item {
			s.waiting = true
			s.dueIn = w.DueIn
			s.failures = w.Failures
		}
	}
	return s
}

func (s status) inBackoff() bool {
	return s.waiting && s.failures > 0 && !s.ready && !s.processing
}

func (s status) dirty() bool {
	return s.ready || s.addedWhileProcessing || s.inBackoff()
}
