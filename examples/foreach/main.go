// Foreach runs a command for each file under a directory, and again whenever a
// file changes.
//
// Usage:
//
//	foreach [flags] DIR COMMAND [ARG...]
//
// It is also a tutorial for [typedqueue.Runner], in three steps:
//
//  1. main.go uses a Runner for a finite job: process each file once.
//  2. watch.go adds an Informer, which turns the job into a service.
//  3. tree.go implements the Source from which the Informer learns of files.
package main

import (
	"context"
	"errors"
	"log"
	"log/slog"
	"os"

	"example.com/typedqueue"
	"example.com/typedqueue/examples/foreach/internal/command"
	"example.com/typedqueue/examples/foreach/internal/progress"
)

func main() {
	log.SetFlags(0)
	log.SetPrefix("foreach: ")
	cfg := parseFlags()

	// The queue holds paths, and retries a failed one with exponential backoff.
	// With RetryOnAdd, a user who corrects the file need not wait for that.
	queue := &typedqueue.RateLimitingQueue[string]{RetryOnAdd: true}
	ctx, j := setUp(cfg, queue) // Ctrl-C cancels ctx

	var remaining []string
	var err error
	stopProgress := j.progress.Start(queue.Stats)
	if cfg.once {
		remaining, err = j.processAll(ctx)
	} else {
		remaining, err = j.watch(ctx)
	}
	stopProgress()
	if err != nil {
		log.Fatal(err)
	}

	allDone := j.progress.Finish(remaining)
	if !allDone || j.tree.hadErrors() {
		os.Exit(exitFailure)
	}
}

// A job is one invocation of foreach.
type job struct {
	cfg   config
	queue *typedqueue.RateLimitingQueue[string] // paths of the files to process

	tree     *tree              // lists the files
	command  *command.Command   // runs the user's command on one of them
	progress *progress.Reporter // counts the results
	stopping func() bool        // reports whether the job has been interrupted
}

// newRunner returns a Runner that calls process for each path in the queue.
// Each such call is an attempt.
func (j *job) newRunner(process func(context.Context, string) error) *typedqueue.Runner[string] {
	return &typedqueue.Runner[string]{
		// Only these two fields are required.
		Queue:   j.queue,
		Process: process,

		// Workers process different files in parallel. No file is ever
		// processed by two of them at once.
		Workers: j.cfg.workers,

		// If Process returns an error, the file is retried, and after
		// MaxAttempts it is discarded. It occupies no worker between attempts.
		MaxAttempts: j.cfg.attempts,
		OnFailure:   j.onFailure,

		// The context passed to Process is canceled once the attempt has run
		// for Timeout, or once GracePeriod has passed since Ctrl-C.
		Timeout:     j.cfg.timeout,
		GracePeriod: j.cfg.grace,

		// A server would leave Logger unset and have its failures logged. A
		// command-line tool prints its own messages.
		Logger: slog.New(slog.DiscardHandler),
	}
}

// processAll processes every file, or as many as it can before ctx is done. It
// returns the files that have neither succeeded nor been discarded.
func (j *job) processAll(ctx context.Context) (remaining []string, err error) {
	files, err := j.tree.list(ctx)
	if err != nil {
		return nil, errListInterrupted // list fails only if ctx is done
	}
	for _, f := range files {
		j.queue.Add(f.path)
	}

	// RunUntilIdle waits for retries too, and returns nil only if everything
	// succeeded. An attempt that is cut short by ctx does not count as a
	// failure: its file is among the remaining ones.
	err = j.newRunner(j.runCommand).RunUntilIdle(ctx)
	incomplete, ok := errors.AsType[*typedqueue.IncompleteError[string]](err)
	if !ok {
		return nil, err
	}

	// Ctrl-C is a normal reason to end early, but any other is an error. There
	// is no need to look at incomplete.Failed, which onFailure has reported.
	if errors.Is(incomplete.Cause, context.Canceled) {
		return incomplete.Remaining, nil
	}
	return incomplete.Remaining, incomplete.Cause
}

// runCommand runs the user's command on a file.
func (j *job) runCommand(ctx context.Context, path string) error {
	// An item only names the work, and the world may have changed while it was
	// queued. A file that has been deleted needs no retry, so return nil.
	if isDeleted(path) {
		return nil
	}

	if err := j.command.Run(ctx, path); err != nil {
		j.logIfInterrupted(path, err)
		return err
	}
	j.progress.MarkDone(path)
	return nil
}

// onFailure reports a failed attempt and what the Runner is doing about it.
func (j *job) onFailure(f typedqueue.Failure[string]) {
	if f.Discarded {
		j.progress.MarkFailed(f.Item)
	}

	if f.Discarded || j.stopping() {
		log.Printf("%q: %v", f.Item, f.Err)
	} else {
		log.Printf("%q: %v; will retry", f.Item, f.Err)
	}
}
