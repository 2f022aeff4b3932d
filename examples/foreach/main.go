// Foreach runs a command for each file under a directory, and again whenever a
// file changes.
//
// Usage:
//
//	foreach [flags] DIR COMMAND [ARG...]
//
// It is also a tutorial for [typedqueue.Runner]. This file sets up a Runner and
// uses it for a finite job, and watch.go turns the same Runner into a service.
// The remaining files deal with the operating system.
package main

import (
	"context"
	"errors"
	"io/fs"
	"log"
	"log/slog"
	"net/http"
	"os"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/debugpage"
)

// A job is one invocation of foreach.
type job struct {
	config

	// queue holds the paths of the files to process. Its zero value is ready to
	// use, and retries failures with exponential backoff.
	queue typedqueue.RateLimitingQueue[string]

	tree     *tree
	command  *command
	progress *progress
	stopping func() bool // reports whether the job has been interrupted
}

func main() {
	log.SetFlags(0)
	log.SetPrefix("foreach: ")
	if ok := run(parseFlags()); !ok {
		os.Exit(1)
	}
}

// run runs the job that cfg describes and reports whether every file succeeded.
func run(cfg config) bool {
	ctx, abortCtx, abort := handleSignals(cfg.grace)
	console := newConsole(abort)
	log.SetOutput(console.stderr)

	j := &job{
		config:   cfg,
		tree:     newTree(cfg),
		command:  newCommand(abortCtx, cfg, console),
		progress: newProgress(cfg, console),
		stopping: func() bool { return ctx.Err() != nil },
	}
	j.queue.RetryOnAdd = true // a file that changes need not wait for its backoff
	if j.httpAddr != "" {
		j.startDebugPage(ctx)
	}

	runFiles := j.watch
	if j.once {
		runFiles = j.runOnce
	}
	stopProgress := j.progress.start(j.queue.Stats)
	remaining, err := runFiles(ctx)
	stopProgress()
	if err != nil {
		log.Print(err)
		return false
	}

	allDone := j.progress.finish(remaining)
	return allDone && j.tree.unreadable.Len() == 0
}

// newRunner returns a Runner that calls j.process for each path in the queue.
func (j *job) newRunner() *typedqueue.Runner[string] {
	return &typedqueue.Runner[string]{
		// Only these two fields are required.
		Queue:   &j.queue,
		Process: j.process,

		// Workers process different files in parallel. No file is ever
		// processed by two of them at once.
		Workers: j.workers,

		// If Process returns an error, the file is retried, and after
		// MaxAttempts it is discarded. It occupies no worker between attempts.
		MaxAttempts: j.attempts,
		OnFailure:   j.onFailure,

		// The context passed to Process is canceled once the attempt has run
		// for Timeout, or GracePeriod after the user has pressed Ctrl-C.
		Timeout:     j.timeout,
		GracePeriod: j.grace,

		// A server would leave Logger unset and have its failures logged. A
		// command-line tool words its own messages.
		Logger: slog.New(slog.DiscardHandler),
	}
}

// runOnce processes every file, or as many as it can before ctx is done. It
// returns the files that have neither succeeded nor been discarded.
func (j *job) runOnce(ctx context.Context) (remaining []string, err error) {
	files, err := j.tree.list(ctx, nil)
	if err != nil {
		return nil, err
	}
	for _, f := range files {
		j.queue.Add(f.path)
	}

	// RunUntilIdle waits for retries too, and returns nil only if everything
	// succeeded. An attempt that is cut short by ctx does not count as a
	// failure: its file is among the remaining ones.
	err = j.newRunner().RunUntilIdle(ctx)
	if incomplete, ok := errors.AsType[*typedqueue.IncompleteError[string]](err); ok {
		return incomplete.Remaining, nil
	}
	return nil, err
}

// process makes one attempt on a file.
func (j *job) process(ctx context.Context, path string) error {
	// An item only names the work, and the world may have changed while it was
	// queued. A file that has been deleted needs no retry, so return nil.
	if _, err := readVersion(path); errors.Is(err, fs.ErrNotExist) {
		return nil
	}

	if err := j.command.run(ctx, path); err != nil {
		// A Runner that is stopping requeues the file without calling OnFailure.
		if j.stopping() && err != errTimedOut {
			log.Printf("%q: %v", path, err)
		}
		return err
	}
	j.progress.markDone(path)
	return nil
}

// onFailure reports a failed attempt and what the Runner is doing about it.
func (j *job) onFailure(f typedqueue.Failure[string]) {
	if f.Discarded {
		j.progress.markFailed(f.Item)
		log.Printf("%q: %v", f.Item, f.Err)
		return
	}
	log.Printf("%q: %v; retrying in %v", f.Item, f.Err, f.RetryIn.Round(displayPrecision))
}

// startDebugPage starts serving a web page that shows the queue. If that fails,
// the job continues without it.
func (j *job) startDebugPage(ctx context.Context) {
	page := &debugpage.Page{Title: "foreach"}
	if err := debugpage.Watch(page, "files", &j.queue.Queue); err != nil {
		log.Print(err)
		return
	}
	go page.Record(ctx)
	go func() { log.Print(http.ListenAndServe(j.httpAddr, page)) }()
}
