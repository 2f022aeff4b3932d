package typedqueue

import (
	"errors"
	"sync"
)

// This file protects a run from callbacks that end their goroutine.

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
