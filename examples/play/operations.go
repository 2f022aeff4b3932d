package main

import (
	"context"
	"slices"
	"strings"
	"time"
)

// addAfterDelay is the delay of the button that calls AddAfter.
const addAfterDelay = 5 * time.Second

// An operation calls the queue and logs what happened. It reports false if it
// cannot proceed yet.
type operation func(*simulation) bool

// add returns an operation that adds item.
func add(item string) operation {
	return func(s *simulation) bool {
		s.queue.Add(item)

		switch {
		case s.queue.ShuttingDown():
			s.logf("Add", "Item %s is rejected because the queue has shut down.", item)
		case statusOf(s.previous, item).inBackoff():
			s.logf("Add",
				"Item %s is added during its backoff. The retry covers this change too.", item)
		default:
			s.logAddition("Add", item, "added")
		}
		return true
	}
}

// addAfter returns an operation that schedules item.
func addAfter(item string) operation {
	return func(s *simulation) bool {
		s.queue.AddAfter(item, addAfterDelay)

		switch before := statusOf(s.previous, item); {
		case s.queue.ShuttingDown():
			s.logf("AddAfter", "Item %s is rejected because the queue has shut down.", item)
		case before.waiting && !before.inBackoff():
			s.logf("AddAfter", "Item %s is already scheduled. The earlier deadline wins.", item)
		default:
			s.logf("AddAfter", "Item %s is scheduled to be added in %v.", item, addAfterDelay)
		}
		return true
	}
}

// get returns an operation in which a worker dequeues the next item.
func get(worker int) operation {
	return func(s *simulation) bool {
		item, ok := s.queue.TryGet()
		if !ok {
			return false
		}
		s.working[worker] = item
		s.logf("TryGet", "Worker %d gets item %s, which moves from dirty to processing.", worker, item)
		return true
	}
}

// done returns an operation in which a worker's attempt succeeds.
func done(worker int) operation {
	return endAttempt(worker, func(s *simulation, item string) {
		s.queue.Forget(item)
		s.queue.Done(item)

		consequence := "It is not dirty, so it leaves the queue."
		switch after := statusOf(s.queue.Snapshot(), item); {
		case after.ready:
			consequence = "It is dirty, so it becomes ready again."
		case after.waiting:
			consequence = "It is still scheduled for later."
		}
		s.logf("Done", "Worker %d is done with item %s. %s", worker, item, consequence)
	})
}

// fail returns an operation in which a worker's attempt fails.
func fail(worker int) operation {
	return endAttempt(worker, func(s *simulation, item string) {
		s.queue.AddRateLimited(item)
		s.queue.Done(item)

		backoff := statusOf(s.queue.Snapshot(), item).dueIn.Round(time.Second)
		s.logf("AddRateLimited", "Worker %d fails. Item %s backs off for %v.", worker, item, backoff)
	})
}

// endAttempt returns an operation that frees a worker and calls finish with the
// item that it was processing.
func endAttempt(worker int, finish func(s *simulation, item string)) operation {
	return func(s *simulation) bool {
		item, ok := s.working[worker]
		if !ok {
			s.logf("", "Worker %d is idle.", worker)
			return true
		}
		delete(s.working, worker)
		finish(s, item)
		return true
	}
}

// stop keeps the workers from starting new attempts, as canceling the context of
// a Runner does.
func stop(s *simulation) bool {
	s.stopping = true
	s.logf("", "The program is stopping. Workers finish their items and take no more.")
	return true
}

// drain shuts the queue down after the workers have stopped.
func drain(s *simulation) bool {
	// With a canceled context, Drain does not wait for the remaining items.
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	remaining := s.queue.Drain(ctx)

	if len(remaining) == 0 {
		s.logf("Drain", "Drain shuts the queue down. No work remains.")
		return true
	}
	slices.Sort(remaining)
	s.logf("Drain", "Drain shuts the queue down and returns what remains: %s.",
		strings.Join(remaining, ", "))
	return true
}
