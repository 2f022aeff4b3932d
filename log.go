package typedqueue

import (
	"context"
	"fmt"
	"log/slog"
	"math/bits"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

// A runLog is the log of one run. An outage fails every item for the same
// reason, so it limits the rate of each message and summarizes the rest.
type runLog struct {
	ctx    context.Context
	logger *slog.Logger

	// mu guards the fields below. It is held while a summary is written, so
	// that none can follow the flush at the end of the run.
	mu      sync.Mutex
	budgets map[string]*logBudget // by message
	timer   *time.Timer           // calls flush; nil if there is nothing to flush

	// The discarded items whose lines were suppressed, and their errors.
	discarded   []any
	discardErrs Set[string]
}

// A logBudget limits the rate of one message.
type logBudget struct {
	limiter    *rate.Limiter
	level      slog.Level
	suppressed int // lines since the last summary
}

const (
	logBurst    = 20               // lines per message before the limit applies
	logInterval = 10 * time.Second // between further lines, and between summaries

	slowThreshold = time.Minute // how long an operation may take before it is logged

	maxItemsPerWarning = 10
	maxItemsPerSummary = 100

	msgDiscarded = "typedqueue: item discarded"
)

func newRunLog(ctx context.Context, logger *slog.Logger) *runLog {
	return &runLog{
		ctx:         ctx,
		logger:      logger,
		budgets:     make(map[string]*logBudget),
		discardErrs: make(Set[string]),
	}
}

// log writes a line, or suppresses it if msg is over its budget.
func (l *runLog) log(level slog.Level, msg string, args ...any) {
	if l.allow(level, msg) {
		l.logger.Log(l.ctx, level, msg, args...)
	} else {
		l.suppress(msg)
	}
}

// allow reports whether the budget of msg has room for another line.
func (l *runLog) allow(level slog.Level, msg string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	b := l.budgets[msg]
	if b == nil {
		b = &logBudget{limiter: rate.NewLimiter(rate.Every(logInterval), logBurst), level: level}
		l.budgets[msg] = b
	}
	return b.limiter.Allow()
}

// suppress counts a line that allow has refused, for a later summary.
func (l *runLog) suppress(msg string) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.budgets[msg].suppressed++
	l.scheduleFlushLocked()
}

// deferDiscard names a discarded item in a later summary. Counting it would not
// do, because the log may be the only record of that item.
func (l *runLog) deferDiscard(item any, err string) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.discarded = append(l.discarded, item)
	l.discardErrs.Insert(err)
	if len(l.discarded) == maxItemsPerSummary {
		l.flushDiscardsLocked()
	}
	l.scheduleFlushLocked()
}

func (l *runLog) scheduleFlushLocked() {
	if l.timer == nil {
		l.timer = time.AfterFunc(logInterval, l.flush)
	}
}

// flush summarizes what has been suppressed since the last flush.
func (l *runLog) flush() {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.timer == nil {
		return
	}
	l.timer.Stop()
	l.timer = nil

	for msg, b := range l.budgets {
		if b.suppressed > 0 {
			l.logger.Log(l.ctx, b.level, "typedqueue: log lines suppressed", "count", b.suppressed, "like", msg)
			b.suppressed = 0
		}
	}
	if len(l.discarded) > 0 {
		l.flushDiscardsLocked()
	}
}

func (l *runLog) flushDiscardsLocked() {
	l.logger.ErrorContext(l.ctx, msgDiscarded,
		"count", len(l.discarded), "items", l.discarded, "errs", slices.Sorted(l.discardErrs.All()))
	l.discarded = nil
	clear(l.discardErrs)
}

// logAttempts logs the recorded attempts that deserve it. An error that applies
// to a whole batch is logged once per message, not once per item.
func logAttempts[T comparable](l *runLog, attempts []attempt[T]) {
	var batchLines []logLine[T]
	for i := range attempts {
		a := &attempts[i]
		level, msg, ok := a.logMessage()
		if !ok || !l.logger.Enabled(l.ctx, level) {
			continue
		}

		line := logLine[T]{level: level, msg: msg, first: a, items: []T{a.item}}
		j := slices.IndexFunc(batchLines, func(other logLine[T]) bool { return other.msg == msg })
		switch {
		case !a.batchWide:
			line.writeTo(l)
		case j >= 0:
			batchLines[j].items = append(batchLines[j].items, a.item)
		default:
			batchLines = append(batchLines, line)
		}
	}
	for _, line := range batchLines {
		line.writeTo(l)
	}
}

// logMessage returns the level and message for a, or false if a is not logged.
func (a *attempt[T]) logMessage() (level slog.Level, msg string, ok bool) {
	switch {
	case a.decision.action == actionDiscard:
		return slog.LevelError, msgDiscarded, true
	case a.result.panicked:
		return slog.LevelError, "typedqueue: attempt panicked", true
	case a.decision.action == actionRetry && (isPowerOfTwo(a.decision.streak) || a.stopping):
		return slog.LevelWarn, "typedqueue: attempt failed", true
	case a.decision.action == actionPostpone && isPowerOfTwo(a.decision.streak):
		return slog.LevelWarn, "typedqueue: attempt postponed", true
	case a.decision.action == actionRestore && a.result.unexpected:
		return slog.LevelWarn, "typedqueue: attempt failed while stopping", true
	}
	return 0, "", false
}

func isPowerOfTwo(n int) bool {
	return bits.OnesCount(uint(n)) == 1
}

// A logLine describes one or more attempts that have the same error.
type logLine[T comparable] struct {
	level slog.Level
	msg   string
	first *attempt[T]
	items []T
}

func (line logLine[T]) writeTo(l *runLog) {
	switch {
	case l.allow(line.level, line.msg):
		l.logger.Log(l.ctx, line.level, line.msg, line.args()...)
	case line.first.decision.action == actionDiscard:
		err := summarize(line.first.result.err)
		for _, item := range line.items {
			l.deferDiscard(describeHeld(item), err)
		}
	default:
		l.suppress(line.msg)
	}
}

// args returns the attributes of line.
func (line logLine[T]) args() []any {
	var names []any
	for i, item := range line.items {
		if line.level < slog.LevelError && i == maxItemsPerWarning {
			break
		}
		names = append(names, describeHeld(item))
	}
	args := []any{"item", names[0]}
	if len(names) > 1 {
		args = []any{"count", len(line.items), "items", names}
	}

	a := line.first
	args = append(args, "err", a.result.err)
	if a.decision.streak > 0 {
		args = append(args, "attempt", a.decision.streak)
	}
	if a.retryIn > 0 {
		args = append(args, "retryIn", a.retryIn)
	}
	return args
}

// logStrayErrors logs the errors for items that are not in the batch. They
// suggest that the items they were meant for are being counted as successes.
func logStrayErrors[T comparable](l *runLog, attempts []attempt[T], errs ItemErrors[T]) {
	if len(errs) == 0 {
		return
	}
	items := SetOf(itemsOf(attempts)...)
	for item, err := range errs {
		if err != nil && !items.Contains(item) {
			l.log(slog.LevelError, "typedqueue: error for an item that is not in the batch",
				"item", describeShared(item), "err", err)
		}
	}
}

// A watchdog logs each call of one worker that takes longer than slowThreshold.
// It samples the call in flight, which spares each call a clock reading and a
// timer.
type watchdog[T comparable] struct {
	log *runLog

	mu     sync.Mutex  // guards the fields below; held while logging
	timer  *time.Timer // calls sample; nil until the next call needs it
	inCall bool
	item   T
	minAge time.Duration // of the call, by the time of the next sample
}

// sampleInterval is how often a watchdog looks at its worker. It notices a slow
// call up to two intervals late, and never early.
const sampleInterval = 500 * time.Millisecond

// begin marks the start of a call for item.
func (w *watchdog[T]) begin(item T) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.inCall = true
	w.item = item
	w.minAge = 0
	if w.timer == nil {
		w.timer = time.AfterFunc(sampleInterval, w.sample)
	}
}

// end marks the end of the call. Nothing is logged until the next begin.
func (w *watchdog[T]) end() {
	w.mu.Lock()
	defer w.mu.Unlock()

	var zero T
	w.inCall = false
	w.item = zero
}

func (w *watchdog[T]) sample() {
	w.mu.Lock()
	defer w.mu.Unlock()

	switch {
	case !w.inCall:
		w.timer = nil
	case w.minAge > slowThreshold:
		w.timer = nil
		w.log.log(slog.LevelWarn, "typedqueue: attempt is still running",
			"item", describeShared(w.item), "after", slowThreshold)
	default:
		w.minAge += sampleInterval
		w.timer.Reset(sampleInterval)
	}
}

// describeShared returns a stand-in for an item that another worker may hold.
// Formatting item itself could follow a pointer to a map that a worker is
// writing, which would crash the process.
func describeShared(item any) any {
	if v := reflect.ValueOf(item); hasPointers(v) {
		return formatShallow(v)
	}
	return item
}

// describeHeld is like describeShared for an item that the calling worker holds,
// and whose methods it may therefore call.
func describeHeld(item any) any {
	if formatsItself(reflect.TypeOf(item)) {
		return formatValue(slog.AnyValue(item))
	}
	return describeShared(item)
}

func formatsItself(t reflect.Type) bool {
	return t != nil && (t.Implements(reflect.TypeFor[slog.LogValuer]()) || t.Implements(reflect.TypeFor[fmt.Stringer]()))
}

// formatValue is like v.String but calls the LogValue methods within v.
func formatValue(v slog.Value) string {
	v = v.Resolve()
	if v.Kind() != slog.KindGroup {
		return v.String()
	}
	var attrs []string
	for _, a := range v.Group() {
		attrs = append(attrs, a.Key+"="+formatValue(a.Value))
	}
	return fmt.Sprint(attrs)
}

// formatShallow formats v without following a pointer or passing one to a
// method.
func formatShallow(v reflect.Value) string {
	switch {
	case !hasPointers(v):
		return fmt.Sprint(v)
	case v.Kind() == reflect.Interface:
		return formatShallow(v.Elem())
	case v.Kind() != reflect.Struct && v.Kind() != reflect.Array:
		return fmt.Sprintf("(%v)(%#x)", v.Type(), v.Pointer())
	case formatsItself(v.Type()):
		return v.Type().String() // its method may exist to hide secrets
	}

	var texts []string
	for _, part := range partsOf(v) {
		texts = append(texts, formatShallow(part))
	}
	return "{" + strings.Join(texts, " ") + "}"
}

// hasPointers reports whether the comparable value v refers to memory that may
// change.
func hasPointers(v reflect.Value) bool {
	switch v.Kind() {
	case reflect.Pointer, reflect.UnsafePointer, reflect.Chan:
		return !v.IsNil()
	case reflect.Interface:
		return hasPointers(v.Elem())
	case reflect.Struct, reflect.Array:
		pkg := v.Type().PkgPath()
		immutable := pkg == "time" || pkg == "net/netip"
		return !immutable && slices.ContainsFunc(partsOf(v), hasPointers)
	}
	return false
}

// partsOf returns the fields of a struct or the elements of an array.
func partsOf(v reflect.Value) []reflect.Value {
	var parts []reflect.Value
	if v.Kind() == reflect.Struct {
		for i := range v.NumField() {
			parts = append(parts, v.Field(i))
		}
	} else {
		for i := range v.Len() {
			parts = append(parts, v.Index(i))
		}
	}
	return parts
}

// summarize formats v as one short line.
func summarize(v any) string {
	const maxRunes = 120
	line, _, _ := strings.Cut(formatValue(slog.AnyValue(v)), "\n")
	if runes := []rune(line); len(runes) > maxRunes {
		return string(runes[:maxRunes]) + "..."
	}
	return line
}
