package main

import (
	"context"
	"errors"
	"io/fs"
	"time"

	"example.com/typedqueue"
)

// relistDelay lets a burst of changes be picked up by a single list.
const relistDelay = 100 * time.Millisecond

// These are the reasons for postponing a file. The debug page shows them.
var (
	errStillChanging = errors.New("waiting for the file to stop changing")
	errTooSoon       = errors.New("waiting for the -every interval")
	errInBackoff     = errors.New("waiting to retry the same content")
)

// watch processes every file, and then each file that changes, until ctx is
// done. It returns the files that still need to be processed.
func (j *job) watch(ctx context.Context) (remaining []string, err error) {
	// An Informer compares each list of files with the previous one, and Feed
	// adds the paths that differ to the queue. However often a file changes, it
	// is queued once. If it changes during an attempt, another attempt follows.
	informer := typedqueue.NewInformer(func(f file) string { return f.path }, j.tree.listAndWatch)
	informer.Equal = func(old, new file) bool { return old.version.equal(new.version) }
	informer.Interval = relistDelay
	informer.Feed(j.queue)

	c := &controller{job: j, files: informer.Store(), history: newHistory()}
	runner := j.newRunner(c.reconcile)
	runner.Informers = []typedqueue.Runnable{informer}

	// Until the informer has synced, an empty queue does not mean that all work
	// is done, so find out whether it gets that far.
	syncErr := make(chan error, 1)
	go func() { syncErr <- informer.WaitSynced(ctx) }()

	// Run starts the informer and the workers, and returns when they have all
	// stopped. Unfinished items stay in the queue, where Drain collects them.
	if err := runner.Run(ctx); ctx.Err() == nil {
		return nil, err
	}
	if err := <-syncErr; err != nil {
		return nil, errListInterrupted
	}
	return j.queue.Drain(ctx), nil
}

// A controller decides whether and when a queued file needs the command.
type controller struct {
	job     *job
	files   *typedqueue.Store[string, file] // the informer's latest list
	history *history                        // what the command has already seen
}

// reconcile is the Runner's Process function in watch mode. The queue does not
// say what happened to the file, so reconcile looks at its current state.
func (c *controller) reconcile(ctx context.Context, path string) error {
	f, exists := c.files.Get(path)
	if !exists {
		c.history.forget(path)
		c.job.progress.Forget(path)
		return nil
	}

	// RetryAfter means "not yet": it frees the worker and counts no failure.
	// The queue's Debounce method would not be enough here, because writing
	// may resume while the file is waiting for a worker.
	if wait := c.quietIn(f); wait > 0 {
		return typedqueue.RetryAfter(wait, errStillChanging)
	}

	// The queue's MinInterval would space out all attempts, including those
	// postponed above. The -every flag counts only those that run the command.
	if wait := c.job.cfg.minInterval - time.Since(c.history.lastRun(path).started); wait > 0 {
		return typedqueue.RetryAfter(wait, errTooSoon)
	}
	return c.processIfNeeded(ctx, f)
}

// quietIn returns how much longer f must remain unchanged.
func (c *controller) quietIn(f file) time.Duration {
	if !hasVersion(f.path, f.version) {
		return c.job.cfg.debounce // the informer has yet to see this change
	}

	// The informer ignores updates that are Equal, so listedAt is when it first
	// saw this version.
	return c.job.cfg.debounce - time.Since(f.listedAt)
}

// processIfNeeded processes f if its content has changed or a retry is due.
func (c *controller) processIfNeeded(ctx context.Context, f file) error {
	sum, err := readChecksum(ctx, f.path)
	if errors.Is(err, fs.ErrNotExist) {
		return typedqueue.RetryAfter(relistDelay, errStillChanging)
	}
	if err != nil {
		c.history.forget(f.path) // only a new run can clear this failure
		return err
	}

	if last := c.history.lastRun(f.path); last.covers(sum) {
		failures := c.job.queue.NumRequeues(f.path)
		if failures == 0 {
			return nil // the run succeeded, or the Runner has given up
		}
		if err := checkBackoff(failures, last.ended); err != nil {
			return err
		}
	}

	started := time.Now()
	err = c.job.process(ctx, f.path)
	c.history.recordRun(ctx, f, sum, started, err)
	return err
}
