package typedqueue

import (
	"errors"
	"runtime/debug"
)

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
