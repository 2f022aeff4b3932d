package main

import (
	"context"
	"errors"
	"io/fs"
	"sync"
	"time"

	"example.com/typedqueue"
)

// relistDelay lets a burst of changes be picked up by a single list.
const relistDelay = 100 * time.Millisecond

// These are the reasons for postponing a file. The debug page shows them.
var (
	errStillChanging = errors.New("waiting for the file to stop changing")
	errTooSoon       = errors.New("waiting for the -every interval")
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
	informer.Feed(&j.queue)

	c := &controller{job: j, files: informer.Store(), lastRuns: make(map[string]runRecord)}
	runner := j.newRunner()
	runner.Informers = []typedqueue.Runnable{informer}
	runner.Process = c.reconcile
	runner.OnFailure = c.onFailure

	// Run starts the informer and the workers, and returns when they have all
	// stopped. Unfinished items stay in the queue, where Drain collects them.
	if err := runner.Run(ctx); ctx.Err() == nil {
		return nil, err
	}
	return j.queue.Drain(ctx), nil
}

// A controller decides whether and when a queued file needs the command.
type controller struct {
	job   *job
	files *typedqueue.Store[string, file] // the informer's latest list

	mu       sync.Mutex
	lastRuns map[string]runRecord // by path
}

// A runRecord describes one run of the command for a file.
type runRecord struct {
	started  time.Time
	sum      checksum // of the file, before the command started
	stale    bool     // the file changed while the command was running
	retrying bool     // the command failed, and the Runner has not given up
}

// reconcile is the Runner's Process function in watch mode. The queue does not
// say what happened to the file, so reconcile looks at its current state.
func (c *controller) reconcile(ctx context.Context, path string) error {
	f, exists := c.files.Get(path)
	if !exists {
		c.forget(path)
		return nil
	}

	// RetryAfter means "not yet": it frees the worker and counts no failure.
	//
	// Adding the file with the queue's Debounce method would not be enough,
	// because writing may resume while the file is waiting for a worker.
	if wait := c.untilQuiet(f); wait > 0 {
		return typedqueue.RetryAfter(wait, errStillChanging)
	}
	if wait := time.Until(c.lastRun(path).started.Add(c.job.every)); wait > 0 {
		return typedqueue.RetryAfter(wait, errTooSoon)
	}
	return c.processIfChanged(ctx, path, f.version)
}

// untilQuiet returns how much longer f must remain unchanged.
func (c *controller) untilQuiet(f file) time.Duration {
	if !hasVersion(f.path, f.version) {
		return c.job.debounce // the informer has yet to see this change
	}

	// The informer ignores updates that are Equal, so listedAt is when it first
	// saw this version.
	return c.job.debounce - time.Since(f.listedAt)
}

// processIfChanged processes a file that is at version before, unless its last
// run has already dealt with the same content.
func (c *controller) processIfChanged(ctx context.Context, path string, before version) error {
	sum, err := readChecksum(ctx, path)
	if errors.Is(err, fs.ErrNotExist) {
		return typedqueue.RetryAfter(relistDelay, errStillChanging)
	}
	if err != nil {
		return err
	}
	last := c.lastRun(path)
	if sum == last.sum && !last.stale && !last.retrying {
		return nil
	}

	record := runRecord{started: time.Now(), sum: sum}
	err = c.job.process(ctx, path)
	record.retrying = err != nil

	// If the file was written meanwhile, there is no telling what the command
	// read, so it must run again. But a command that rewrites its own file
	// would then run forever. A repeated or failed run is therefore stale only
	// if the content has ended up different.
	if last.stale || record.retrying {
		record.stale = !hasChecksum(ctx, path, sum)
	} else {
		record.stale = !hasVersion(path, before)
	}
	c.setLastRun(path, record)
	return err
}

// onFailure reports a failed attempt. If the Runner has given up, it ensures
// that the file is left alone until its content changes.
func (c *controller) onFailure(f typedqueue.Failure[string]) {
	c.job.onFailure(f)

	c.mu.Lock()
	defer c.mu.Unlock()
	if record, ok := c.lastRuns[f.Item]; ok && f.Discarded {
		record.retrying = false
		c.lastRuns[f.Item] = record
	}
}

// lastRun returns the latest run for path, or the zero runRecord.
func (c *controller) lastRun(path string) runRecord {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.lastRuns[path]
}

func (c *controller) setLastRun(path string, record runRecord) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lastRuns[path] = record
}

// forget drops all state for a file that has been deleted.
func (c *controller) forget(path string) {
	c.job.progress.forget(path)

	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.lastRuns, path)
}
