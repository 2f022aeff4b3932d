package main

import (
	"context"
	"errors"
	"log"
	"net/http"

	"example.com/typedqueue/contrib/debugpage"
	"example.com/typedqueue/examples/foreach/internal/command"
	"example.com/typedqueue/examples/foreach/internal/console"
	"example.com/typedqueue/examples/foreach/internal/progress"
)

// Exit codes.
const (
	exitSuccess = 0
	exitFailure = 1 // a file failed, is unfinished or could not be listed
	exitUsage   = 2 // the command line is invalid, as in package flag
)

// errListInterrupted reports that foreach was stopped before it knew the files.
var errListInterrupted = errors.New("interrupted while listing")

// foreach connects a job to the command line, signals and the terminal, carries
// it out, and returns the exit code.
func foreach() int {
	log.SetFlags(0)
	log.SetPrefix("foreach: ")
	cfg := parseFlags()

	ctx, abortCtx, abort := handleSignals(cfg.grace)
	out := console.New(abort)
	log.SetOutput(out.Stderr())

	j := newJob(ctx, abortCtx, cfg, out)
	if cfg.httpAddr != "" {
		j.startDebugPage(ctx)
	}

	var remaining []string
	var err error
	stopProgress := j.progress.Start(j.queue.Stats)
	if cfg.once {
		remaining, err = j.processAll(ctx)
	} else {
		remaining, err = j.watch(ctx)
	}
	stopProgress()
	if err != nil {
		log.Print(err)
		return exitFailure
	}

	allDone := j.progress.Finish(remaining)
	if !allDone || j.tree.hadErrors() {
		return exitFailure
	}
	return exitSuccess
}

// newJob returns the job that cfg describes. See handleSignals for the contexts.
func newJob(stopCtx, abortCtx context.Context, cfg config, out *console.Console) *job {
	return &job{
		cfg:   cfg,
		queue: newQueue(),
		tree:  newTree(cfg),
		command: &command.Command{
			Program:      cfg.program,
			Args:         cfg.args,
			Console:      out,
			Stream:       cfg.workers == 1,
			AbortContext: abortCtx,
		},
		progress: progress.NewReporter(out, !cfg.once),
		stopping: func() bool { return stopCtx.Err() != nil },
	}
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
	go func() { log.Print(http.ListenAndServe(j.cfg.httpAddr, page)) }()
}
