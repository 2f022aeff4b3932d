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
func (w *worker[T]) report() {
	w.logCompleted()

	for _, at := range w.work.completed {
		if w.Queue.OnDone != nil {
			w.Queue.OnDone(at.item, at.worked)
		}
		failed := at.decision.outcome == outcomeFailure || at.decision.outcome == outcomeTerminal
		if failed && w.OnFailure != nil {
			w.OnFailure(at.failure())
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
func (w *worker[T]) logCompleted() {
	var batchLines []logLine[T] // at most one per message
	for i := range w.work.completed {
		at := &w.work.completed[i]
		level, msg, ok := at.logMessage()
		if !ok || !w.logger().Enabled(w.callCtx, level) {
			continue
		}

		line := logLine[T]{level: level, msg: msg, first: at, items: []T{at.item}}
		same := slices.IndexFunc(batchLines, func(l logLine[T]) bool { return l.msg == msg })
		switch {
		case !at.batchWide:
			w.log(line)
		case same >= 0:
			batchLines[same].items = append(batchLines[same].items, at.item)
		default:
			batchLines = append(batchLines, line)
		}
	}
	for _, line := range batchLines {
		w.log(line)
	}
}

// logMessage returns the level and message for at, or false if at is not logged.
func (at *attempt[T]) logMessage() (level slog.Level, msg string, ok bool) {
	d := at.decision
	switch {
	case d.outcome == outcomeTerminal:
		return slog.LevelError, "typedqueue: item discarded", true
	case at.result.panicked:
		return slog.LevelError, "typedqueue: attempt panicked", true
	case d.outcome == outcomeFailure && isPowerOfTwo(d.streak):
		return slog.LevelWarn, "typedqueue: attempt failed", true
	case d.outcome == outcomePostponed && isPowerOfTwo(d.streak):
		return slog.LevelWarn, "typedqueue: attempt postponed", true
	case d.outcome == outcomeInterrupted && at.result.err != nil:
		return slog.LevelWarn, "typedqueue: attempt failed while stopping", true
	}
	return 0, "", false
}

func isPowerOfTwo(n int) bool {
	return bits.OnesCount(uint(n)) == 1
}

func (w *worker[T]) log(line logLine[T]) {
	at := line.first
	args := []any{"item", at.item}
	if count := len(line.items); count > 1 {
		named := line.items
		if line.level < slog.LevelError {
			named = named[:min(count, maxLoggedItems)]
		}
		args = []any{"count", count, "items", named}
	}

	args = append(args, "err", at.result.err)
	if at.decision.streak > 0 {
		args = append(args, "attempt", at.decision.streak)
	}
	if at.retryIn > 0 {
		args = append(args, "retryIn", at.retryIn)
	}
	w.logger().Log(w.callCtx, line.level, line.msg, args...)
}

// logStrayErrors logs the errors for items that are not in the batch. They
// suggest that the items they were meant for are being counted as successes.
func (w *worker[T]) logStrayErrors(errs ItemErrors[T]) {
	if len(errs) == 0 {
		return
	}
	batch := SetOf(w.items()...)
	for item, err := range errs {
		if err != nil && !batch.Contains(item) {
			w.logger().ErrorContext(w.callCtx, "typedqueue: error for an item that is not in the batch",
				"item", item, "err", err)
		}
	}
}

func (w *worker[T]) logSlowCall(item T) {
	w.logger().WarnContext(w.callCtx, "typedqueue: attempt is still running",
		"item", item, "after", slowThreshold)
}
