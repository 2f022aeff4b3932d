package main

import (
	"context"
	"errors"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"example.com/typedqueue/examples/foreach/internal/command"
)

const (
	// noticeDelay is how long stopping may take before the user is told why.
	noticeDelay = 200 * time.Millisecond

	// exitDelay is how long after an abort foreach exits regardless. All commands
	// are dead by then, but a worker may be stuck writing to a full pipe.
	exitDelay = command.KillDelay + 5*time.Second
)

// handleSignals returns contexts for the two ways in which foreach ends early.
//
// The first SIGINT or SIGTERM cancels stopCtx: no more commands should start.
// A second one, any other termination signal, or a call to abort cancels
// abortCtx as well: running commands should be terminated without waiting for
// the grace period. The process then exits within exitDelay.
func handleSignals(grace time.Duration) (stopCtx, abortCtx context.Context, abort func()) {
	stopCtx, stop := context.WithCancel(context.Background())
	abortCtx, cancelCommands := context.WithCancel(context.Background())
	abort = func() {
		stop() // first, or the Runner could count a terminated command as failed
		cancelCommands()
	}
	context.AfterFunc(abortCtx, func() {
		time.Sleep(exitDelay)
		os.Exit(exitFailure)
	})

	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM, syscall.SIGQUIT, syscall.SIGABRT)
	if !signal.Ignored(syscall.SIGHUP) { // respect nohup
		signal.Notify(signals, syscall.SIGHUP)
	}

	// Make a write to a closed pipe fail instead of killing foreach. Unlike
	// signal.Ignore, this is not inherited by the commands.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)

	go func() {
		if sig := <-signals; sig == os.Interrupt || sig == syscall.SIGTERM {
			stop()
			time.AfterFunc(noticeDelay, func() {
				log.Printf("waiting up to %v for commands; interrupt again to terminate them", grace)
			})
			<-signals
		}
		abort()
	}()
	return stopCtx, abortCtx, abort
}

// logIfInterrupted logs the error of a command that ended after a signal. A
// Runner that is stopping does not count such an error as a failure, so
// onFailure never sees it. The exception is a timeout, which always counts.
func (j *job) logIfInterrupted(path string, err error) {
	if j.stopping() && !errors.Is(err, command.ErrTimedOut) {
		log.Printf("%q: %v", path, err)
	}
}
