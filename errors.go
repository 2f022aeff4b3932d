package typedqueue

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"strings"
	"sync"
	"time"
)

// ErrShutDown reports that a queue has been shut down, and so rejects an
// addition or has nothing more to deliver.
var ErrShutDown = errors.New("typedqueue: queue is shut down")

// ErrFull is returned by [Queue.TryAdd] when the queue is at its Capacity.
var ErrFull = errors.New("typedqueue: queue is full")

// Terminal marks err as not worth retrying, so that the item is discarded. It
// returns a [*TerminalError], or nil if err is nil.
func Terminal(err error) error {
	if err == nil {
		return nil
	}
	return &TerminalError{Err: err}
}

// A TerminalError is the marker that [Terminal] returns.
type TerminalError struct {
	// Err is the reason for the failure.
	Err error
}

// Error returns the message of e.Err.
func (e *TerminalError) Error() string { return fmt.Sprint(e.Err) }

// Unwrap returns e.Err.
func (e *TerminalError) Unwrap() error { return e.Err }

// RetryAfter reports that the work cannot be done yet for a reason unrelated to
// the item, such as an overloaded server. The item is retried after d, or after
// one second if d is not positive, and adding it does not shorten the wait. The
// attempt is not a failure, so it does not count toward [Runner.MaxAttempts].
//
// RetryAfter returns a [*RetryAfterError], even if err is nil.
func RetryAfter(d time.Duration, err error) error {
	return &RetryAfterError{Delay: d, Err: err}
}

// A RetryAfterError is the marker that [RetryAfter] returns.
type RetryAfterError struct {
	// Delay is the minimum time until the next attempt.
	Delay time.Duration

	// Err is the reason for the delay. It may be nil.
	Err error
}

// Error returns the message of e.Err, or describes the delay if e.Err is nil.
func (e *RetryAfterError) Error() string {
	if e.Err == nil {
		return fmt.Sprintf("typedqueue: retry after %v", e.Delay)
	}
	return e.Err.Error()
}

// Unwrap returns e.Err.
func (e *RetryAfterError) Unwrap() error { return e.Err }

// RequeueAfter reports success and asks a [Runner] to add the item again after
// d, or immediately if d is not positive. Use it for periodic work, and leave
// [Runner.MaxAttempts] at zero, because a discard ends the cycle just as
// returning nil does. The request is dropped if the item was added during the
// attempt or becomes ready sooner. The item is added with priority 0, whatever
// the priority of this attempt.
//
// If d is positive, the item is not unfinished work: nothing waits for it, and
// it is not added during RunUntilIdle, Drain or the end of RunWhile, even if it
// falls due. To wait for something that is not done yet, use [RetryAfter].
//
// RequeueAfter returns a [*RequeueAfterError].
func RequeueAfter(d time.Duration) error {
	return &RequeueAfterError{Delay: d}
}

// A RequeueAfterError is the marker that [RequeueAfter] returns.
type RequeueAfterError struct {
	// Delay is the time until the item is added again.
	Delay time.Duration
}

// Error describes the delay.
func (e *RequeueAfterError) Error() string {
	return fmt.Sprintf("typedqueue: requeue after %v", e.Delay)
}

// An IncompleteError describes the work that [Runner.RunUntilIdle] or
// [Runner.RunWhile] did not finish.
type IncompleteError[T comparable] struct {
	// Failed holds the last failure of each item that was discarded and did not
	// succeed later, in the order of those failures.
	Failed []Failure[T]

	// Omitted is the number of older failures that are missing from Failed.
	// Only RunWhile omits any.
	Omitted int

	// Remaining holds the items that are still dirty or processing, in
	// unspecified order. They are still in the queue.
	Remaining []T

	// Cause is why the run ended early: the cause of its context,
	// [ErrShutDown], the error of RunWhile's producer, or an error as described
	// at [Runner.Run]. It is nil if no work was cut short.
	Cause error
}

// Error returns a summary whose length does not depend on the number of items.
func (e *IncompleteError[T]) Error() string {
	msg := fmt.Sprintf("typedqueue: %d failed, %d remaining", len(e.Failed)+e.Omitted, len(e.Remaining))
	if len(e.Failed) > 0 {
		first := e.Failed[0]
		msg += fmt.Sprintf(" (first failure: %s: %s)", summarize(describeShared(first.Item)), summarize(first.Err))
	}
	if e.Cause != nil {
		msg += ": " + e.Cause.Error()
	}
	return msg
}

// Unwrap returns e.Cause, if any, and the error of each failure.
func (e *IncompleteError[T]) Unwrap() []error {
	var errs []error
	if e.Cause != nil {
		errs = append(errs, e.Cause)
	}
	for _, f := range e.Failed {
		errs = append(errs, f.Err)
	}
	return errs
}

// masksMarkers implements markerMask.
func (*IncompleteError[T]) masksMarkers() {}

// summarize formats v as one short line.
func summarize(v any) string {
	const maxRunes = 120
	line, _, _ := strings.Cut(formatValue(slog.AnyValue(v)), "\n")
	if runes := []rune(line); len(runes) > maxRunes {
		return string(runes[:maxRunes]) + "..."
	}
	return line
}

// joinErrors is like errors.Join but returns a sole error unchanged.
func joinErrors(a, b error) error {
	if a == nil || b == nil {
		return cmp.Or(a, b)
	}
	return errors.Join(a, b)
}

// mask returns err in a form that another queue treats as an ordinary failure.
func mask(err error) error {
	return classify(err).maskedErr()
}

// A markerMask is an error that counts as an ordinary failure whatever it
// wraps, because another queue has already obeyed the markers inside it.
type markerMask interface {
	masksMarkers()
}

// A maskedError wraps an error whose markers a queue has already obeyed.
// errors.Is and errors.As see through it, but classify does not.
type maskedError struct{ error }

func (e *maskedError) Unwrap() error { return e.error }
func (e *maskedError) masksMarkers() {}

// A PanicError reports that a callback panicked. It is always an ordinary
// failure, even if its value is a marker such as [Terminal].
type PanicError struct {
	// Value is the value that was passed to panic.
	Value any

	// Stack is the goroutine's stack trace, as formatted by [runtime/debug.Stack].
	Stack []byte
}

// Error returns the panic value followed by the stack trace.
func (e *PanicError) Error() string {
	return fmt.Sprintf("panic: %v\n\n%s", e.Value, e.Stack)
}

// Unwrap returns e.Value if it is an error, and nil otherwise.
func (e *PanicError) Unwrap() error {
	err, _ := e.Value.(error)
	return err
}

// catchPanic calls f. It returns a *PanicError if f panics, and nil otherwise.
func catchPanic(f func()) (err error) {
	defer recoverTo(&err)
	f()
	return nil
}

// recoverTo, when deferred, turns a panic into a *PanicError in *err.
func recoverTo(err *error) {
	if v := recover(); v != nil {
		*err = &PanicError{Value: v, Stack: debug.Stack()}
	}
}

// errGoexit reports that a callback ended one of our goroutines, as t.Fatal
// does in a test.
var errGoexit = errors.New("typedqueue: a callback called runtime.Goexit")

// callIsolated calls f in a new goroutine and waits for its result. It returns
// a *PanicError if f panics, and errGoexit if f calls runtime.Goexit.
func callIsolated(f func() error) error {
	err := errGoexit // unless f returns or panics
	var wg sync.WaitGroup
	wg.Go(func() {
		defer recoverTo(&err)
		err = f()
	})
	wg.Wait()
	return err
}

// runWithGoexitCleanup calls f. If f calls runtime.Goexit, cleanup runs before
// the goroutine exits. If f panics, the panic continues and cleanup does not
// run.
func runWithGoexitCleanup(f, cleanup func()) {
	returned := false
	defer func() {
		// Recovering is the only way to tell a panic from Goexit.
		if v := recover(); v != nil {
			panic(v)
		}
		if !returned {
			cleanup()
		}
	}()
	f()
	returned = true
}
