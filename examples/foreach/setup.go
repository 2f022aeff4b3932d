package main

import (
	"context"
	"errors"
	"log"
	"net"
	"net/http"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/debugpage"
	"example.com/typedqueue/examples/foreach/internal/command"
	"example.com/typedqueue/examples/foreach/internal/console"
	"example.com/typedqueue/examples/foreach/internal/progress"
)

// Exit codes.
const (
	exitFailure = 1 // a file failed, is unfinished or could not be listed
	exitUsage   = 2 // the command line is invalid, as in package flag
)

// errListInterrupted reports that foreach was stopped before it knew the files.
var errListInterrupted = errors.New("interrupted while listing")

// setUp returns a job that is connected to signals and the terminal, and a
// context that is canceled when the job should stop.
func setUp(cfg config, queue *typedqueue.RateLimitingQueue[string]) (context.Context, *job) {
	stopCtx, abortCtx, abort := handleSignals(cfg.grace)
	out := console.New(abort)
	log.SetOutput(out.Stderr())

	j := &job{
		cfg:   cfg,
		queue: queue,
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
	if cfg.httpAddr != "" {
		j.startDebugPage(stopCtx)
	}
	return stopCtx, j
}

// startDebugPage starts serving a web page that shows the queue. If that fails,
// the job continues without it.
func (j *job) startDebugPage(ctx context.Context) {
	page := &debugpage.Page{Title: "foreach"}
	if host, _, err := net.SplitHostPort(j.cfg.httpAddr); err == nil && host != "" {
		page.Hosts = []string{host}
	}
	if err := debugpage.Watch(page, "files", &j.queue.Queue); err != nil {
		log.Print(err)
		return
	}
	go page.Record(ctx)
	go func() { log.Print(http.ListenAndServe(j.cfg.httpAddr, page)) }()
}
