package typedqueue

import (
	"context"
	"log/slog"
	"math/bits"
	"slices"
	"sync"
	"time"
)

// maxLoggedItems limits how many items of a batch a warning names. Errors name
// all of them, because the log may be the only record of a discarded item.
const maxLoggedItems = 10

// A logLine describes one or more attempts that have the same error.
type logLine[T comparable] struct {
	level slog.Level
	msg   string
	first *attempt[T]
	items []T
}

// logCompleted logs the attempts that deserve it. An error that applies to
// a whole batch is logged once, not once per item.
func (w *worker[T]) logCompleted(completed []attempt[T]) {
	var batchLines []logLine[T] // at most one per message
	for i := range completed {
		a := &completed[i]
		level, msg, ok := a.logMessage()
		if !ok || !w.config.logger().Enabled(w.pool.callCtx, level) {
			continue
		}

		line := logLine[T]{level: level, msg: msg, first: a, items: []T{a.item}}
		j := slices.IndexFunc(batchLines, func(l logLine[T]) bool { return l.msg == msg })
		switch {
		case !a.batchWide:
			w.log(line)
		case j >= 0:
			batchLines[j].items = append(batchLines[j].items, a.item)
		default:
			batchLines = append(batchLines, line)
		}
	}
	for _, line := range batchLines {
		w.log(line)
	}
}

// logMessage returns the level and message for a, or false if a is not logged.
func (a *attempt[T]) logMessage() (level slog.Level, msg string, ok bool) {
	if a.succeeded() {
		return 0, "", false
	}
	d := a.decision
	switch {
	case d.action == actionDiscard:
		return slog.LevelError, "typedqueue: item discarded", true
	case a.result.panicked:
		return slog.LevelError, "typedqueue: attempt panicked", true
	case d.action == actionRetry && (isPowerOfTwo(d.streak) || a.stopping):
		return slog.LevelWarn, "typedqueue: attempt failed", true
	case d.action == actionPostpone && isPowerOfTwo(d.streak):
		return slog.LevelWarn, "typedqueue: attempt postponed", true
	case d.action == actionRestore && a.result.failedWhileStopping:
		return slog.LevelWarn, "typedqueue: attempt failed while stopping", true
	}
	return 0, "", false
}

func isPowerOfTwo(n int) bool {
	return bits.OnesCount(uint(n)) == 1
}

func (w *worker[T]) log(line logLine[T]) {
	a := line.first
	args := []any{"item", a.item}
	if count := len(line.items); count > 1 {
		named := line.items
		if line.level < slog.LevelError {
			named = named[:min(count, maxLoggedItems)]
		}
		args = []any{"count", count, "items", named}
	}

	args = append(args, "err", a.result.err)
	if a.decision.streak > 0 {
		args = append(args, "attempt", a.decision.streak)
	}
	if a.retryIn > 0 {
		args = append(args, "retryIn", a.retryIn)
	}
	w.config.logger().Log(w.pool.callCtx, line.level, line.msg, args...)
}

// logStrayErrors logs the errors for items that are not in the batch. They
// suggest that the items they were meant for are being counted as successes.
func (w *worker[T]) logStrayErrors(batch []attempt[T], errs ItemErrors[T]) {
	if len(errs) == 0 {
		return
	}
	items := SetOf(itemsOf(batch)...)
	for item, err := range errs {
		if err != nil && !items.Contains(item) {
			w.config.logger().ErrorContext(w.pool.callCtx, "typedqueue: error for an item that is not in the batch",
				"item", item, "err", err)
		}
	}
}

func (p *pool[T]) logSlowCall(item T) {
	p.config.logger().WarnContext(p.callCtx, "typedqueue: attempt is still running",
		"item", item, "after", slowThreshold)
}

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
