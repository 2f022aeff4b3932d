package typedqueue

import (
	"context"
	"sync"
	"time"
)

const (
	// slowThreshold is how long an operation may take before it is logged.
	slowThreshold = time.Minute

	// sampleInterval is how often a watchdog looks at the calls in flight. It
	// notices a slow call up to two intervals late, and never early.
	sampleInterval = 500 * time.Millisecond
)

// A watchdog finds the calls of a run that take longer than slowThreshold. It
// samples them, so a call needs no clock reading, timer or lock of its own. It
// does not tick while the workers are idle.
type watchdog[T comparable] struct {
	consumers []*consumer[T]
	timer     *time.Timer

	mu    *sync.Mutex // the queue's; guards armed and each consumer's slowAfter
	armed bool        // timer is set
}

func newWatchdog[T comparable](q *Queue[T]) *watchdog[T] {
	return &watchdog[T]{mu: &q.mu, timer: time.NewTimer(sampleInterval), armed: true}
}

// run calls onSlow with the first item of each slow call, until ctx is done.
func (w *watchdog[T]) run(ctx context.Context, onSlow func(item T)) {
	for {
		select {
		case <-w.timer.C:
			for _, item := range w.sample() {
				onSlow(item)
			}
		case <-ctx.Done():
			return
		}
	}
}

// sample returns the first item of each call that has become slow.
func (w *watchdog[T]) sample() (slow []T) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.armed = false
	t := now()
	for _, c := range w.consumers {
		switch {
		case len(c.batch) == 0 || c.slowAfter == never:
			continue
		case c.slowAfter == 0:
			c.slowAfter = t.add(slowThreshold)
		case c.slowAfter < t:
			c.slowAfter = never
			slow = append(slow, c.batch[0].item)
		}
		w.armLocked()
	}
	return slow
}

// armLocked ensures that there will be another sample.
func (w *watchdog[T]) armLocked() {
	if !w.armed {
		w.armed = true
		w.timer.Reset(sampleInterval)
	}
}
