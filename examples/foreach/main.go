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
	"io/fs"
	"log"
	"log/slog"
	"os"

	"example.com/typedqueue"
	"example.com/typedqueue/examples/foreach/internal/command"
	"example.com/typedqueue/examples/foreach/internal/progress"
)

func main() {
	os.Exit(foreach()) // sets up a job and calls its processAll or watch method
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
		// for Timeout, or GracePeriod after the user has pressed Ctrl-C.
		Timeout:     j.cfg.timeout,
		GracePeriod: j.cfg.grace,

		// A server would leave Logger unset and have its failures logged. A
		// command-line tool words its own messages.
		Logger: slog.New(slog.DiscardHandler),
	}
}

// processAll processes every file, or as many as it can before ctx is done. It
// returns the files that have neither succeeded nor been discarded.
func (j *job) processAll(ctx context.Context) (remaining []string, err error) {
	files, err := j.tree.list(ctx, nil)
	if err != nil {
		return nil, errListInterrupted // list fails only if ctx is done
	}
	for _, f := range files {
		j.queue.Add(f.path)
	}

	// RunUntilIdle waits for retries too, and returns nil only if everything
	// succeeded. An attempt that is cut short by ctx does not count as a
	// failure: its file is among the remaining ones.
	err = j.newRunner(j.process).RunUntilIdle(ctx)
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

// process makes one attempt on a file.
func (j *job) process(ctx context.Context, path string) error {
	// An item only names the work, and the world may have changed while it was
	// queued. A file that has been deleted needs no retry, so return nil.
	if _, err := readVersion(path); errors.Is(err, fs.ErrNotExist) {
		return nil
	}

	if err := j.command.Run(ctx, path); err != nil {
		// Once the Runner is stopping, it calls OnFailure only for timeouts, so
		// other errors must be reported here.
		if j.stopping() && !errors.Is(err, command.ErrTimedOut) {
			log.Printf("%q: %v", path, err)
		}
		return err
	}
	j.progress.MarkDone(path)
	return nil
}

// onFailure reports a failed attempt and what the Runner is doing about it.
func (j *job) onFailure(f typedqueue.Failure[string]) {
	if f.Discarded {
		j.progress.MarkFailed(f.Item)
		log.Printf("%q: %v", f.Item, f.Err)
		return
	}
	log.Printf("%q: %v; retrying in %v", f.Item, f.Err, f.RetryIn.Round(progress.Precision))
}
