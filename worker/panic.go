package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime/debug"

	"example.com/typedqueue/internal/show"
)

// A PanicError reports that a callback panicked. It is always an ordinary
// failure, even if its value is a marker such as [Terminal].
type PanicError struct {
	// Value is the value that was passed to panic.
	Value any

	// Stack is the goroutine's stack trace, as formatted by [runtime/debug.Stack].
	Stack []byte
}

// Error returns the panic value followed by the stack trace. It obeys a LogValue
// method. Unless the value is an error, it reads nothing through a pointer, since
// the value may be an item that a worker is using.
func (e *PanicError) Error() string {
	var text string
	if err := e.Unwrap(); err != nil {
		text = show.Error(err)
	} else {
		text = show.Text(e.Value)
	}
	return fmt.Sprintf("panic: %s\n\n%s", text, e.Stack)
}

// Unwrap returns e.Value if it is an error, and nil otherwise.
func (e *PanicError) Unwrap() error {
	err, _ := e.Value.(error)
	return err
}

// catchPanic returns the result of f, or a *PanicError if f panics.
func catchPanic(f func() error) (err error) {
	defer func() {
		if v := recover(); v != nil {
			err = &PanicError{Value: v, Stack: debug.Stack()}
		}
	}()
	return f()
}

// safeToUnwrap returns err, or a *PanicError if unwrapping err panics, as it may if
// err is or wraps a nil pointer.
func safeToUnwrap(err error) error {
	panicErr := catchPanic(func() error {
		_ = errors.Is(err, errUnmatched) // visits the whole tree
		return nil
	})
	return cmp.Or(panicErr, err)
}

var errUnmatched = errors.New("no other error is this one")

// causeOf is like [context.Cause], but its result is safe to unwrap.
func causeOf(ctx context.Context) error {
	return safeToUnwrap(context.Cause(ctx))
}
