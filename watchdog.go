package typedqueue

import (
	"sync"
	"time"
)

// slowThreshold is how long an operation may take before it is logged.
const slowThreshold = time.Minute

// A watchdog observes one operation at a time and reports those that take
// longer than slowThreshold. It is cheaper than a timer per operation, because
// it resets its timer only when that fires.
type watchdog[T any] struct {
	onSlow func(subject T)

	mu       sync.Mutex // guards the fields below; held while onSlow runs
	timer    *deadlineTimer
	subject  T
	deadline instant // never if there is nothing to report
}

func newWatchdog[T any](onSlow func(subject T)) *watchdog[T] {
	w := &watchdog[T]{onSlow: onSlow, deadline: never}
	w.timer = newDeadlineTimer(w.check)
	return w
}

// begin marks the start of an operation on subject.
func (w *watchdog[T]) begin(subject T) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.subject = subject
	w.deadline = now().add(slowThreshold + time.Nanosecond) // strictly longer
	w.timer.fireBy(w.deadline)
}

// end marks the end of the operation.
func (w *watchdog[T]) end() {
	w.mu.Lock()
	defer w.mu.Unlock()

	var zero T
	w.subject = zero
	w.deadline = never
}

// stop releases the timer. Once it returns, onSlow is no longer called.
func (w *watchdog[T]) stop() {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.deadline = never
	w.timer.reset(never)
}

// check is called when the timer fires, usually for an earlier operation.
func (w *watchdog[T]) check() {
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.deadline <= now() {
		w.deadline = never
		w.onSlow(w.subject)
	}
	w.timer.reset(w.deadline)
}
