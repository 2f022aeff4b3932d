package etcd

import (
	"log/slog"
	"sync"
	"time"

	"example.com/typedqueue"
)

// A series of errors says which of them to log.
type series struct {
	mu    sync.Mutex // guards everything below
	since time.Time  // when it began; zero if there is no error
	next  time.Time  // no error is logged before
}

// add adds an error, and reports whether to log it. Fewer and fewer are, down to one per minute.
func (s *series) add() (since time.Time, log bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	if s.since.IsZero() {
		s.since = now
	}
	if now.Before(s.next) {
		return s.since, false
	}
	s.next = now.Add(min(max(now.Sub(s.since), time.Second), time.Minute))
	return s.since, true
}

// end says that the cause is gone.
func (s *series) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.since, s.next = time.Time{}, time.Time{}
}

// logError is what OnError does if it is nil.
func (c *Controller[V]) logError(err error) {
	if since, log := c.replica.errors.add(); log {
		slog.Warn("typedqueue: trouble with etcd, trying again", "queue", c.prefixes.Source, "since", since, "err", err)
	}
}

// logFailure is what Queue.OnFailure does unless it is changed.
func (c *Controller[V]) logFailure(f typedqueue.Failure[string]) {
	log := slog.Warn
	if f.GaveUp {
		log = slog.Error
	} else if f.Attempt > 1 {
		if _, ok := c.retries.add(); !ok {
			return
		}
	}
	log("typedqueue: run failed", "queue", c.prefixes.Source, "item", f.Item, "err", f.Err, "attempt", f.Attempt,
		"retryIn", f.RetryIn, "gaveUp", f.GaveUp, "failing", c.Queue.Stats().Failing)
}
