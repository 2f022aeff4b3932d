package typedqueue

import (
	"log/slog"
	"math/bits"
	"slices"
)

// maxLoggedItems limits how many items of a batch a warning names. Errors name
// all of them, because the log may be the only record of a discarded item.
const maxLoggedItems = 10

// report logs the completed attempts and passes them to the callbacks.
func (w *worker[T]) report(completed []attempt[T]) {
	w.logCompleted(completed)
	for i := range completed {
		a := &completed[i]
		if w.config.Queue.OnDone != nil {
			w.config.Queue.OnDone(a.item, a.worked)
		}
		if a.succeeded() {
			continue
		}
		failed := a.decision.action == actionRetry || a.decision.action == actionDiscard
		if failed && w.config.OnFailure != nil {
			w.config.OnFailure(a.failure())
		}
	}
}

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
