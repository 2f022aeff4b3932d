package main

import (
	"context"
	"errors"
	"io/fs"
	"time"

	"example.com/typedqueue"
)

const (
	// relistDelay lets a burst of changes be picked up by a single list.
	relistDelay = 100 * time.Millisecond

	// recheckInterval is how often a file that waits for -every is examined.
	recheckInterval = 2 * time.Second
)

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
	informer.Feed(j.queue)

	c := &controller{job: j, files: informer.Store(), history: newHistory()}
	runner := j.newRunner(c.reconcile)
	runner.Informers = []typedqueue.Runnable{informer}

	// Run starts the informer and the workers, and returns when they have all
	// stopped. Unfinished items stay in the queue, where Drain collects them.
	synced := trackSync(ctx, informer)
	if err := runner.Run(ctx); err != nil && ctx.Err() == nil {
		return nil, err
	}
	if !<-synced {
		return nil, errListInterrupted // some files may never have been queued
	}
	return j.queue.Drain(ctx), nil
}

// A controller decides whether and when a queued file needs the command.
//
// Most programs can leave the timing to the queue's Debounce and MinInterval, but
// they do not suffice here. Debounce knows only of the changes that the informer
// has reported, and writing may resume while a file waits for a worker.
// MinInterval counts every delivery, including attempts that skip the command,
// whereas -every must count only the runs of the command.
type controller struct {
	job     *job
	files   *typedqueue.Store[string, file] // the informer's latest list
	history *typedqueue.Store[string, run]  // the last run on each file
}

// reconcile is the Runner's Process function in watch mode. The queue does not
// say what happened to the file, so reconcile looks at its current state.
func (c *controller) reconcile(ctx context.Context, path string) error {
	f, exists := c.files.Get(path)
	if !exists {
		c.history.DeleteKey(path)
		c.job.progress.Forget(path)
		return nil
	}

	// RetryAfter means "not yet": it frees the worker and counts no failure.
	if wait := c.timeUntilQuiet(f); wait > 0 {
		return typedqueue.RetryAfter(wait, errStillChanging)
	}

	sum, err := readChecksum(ctx, path)
	if errors.Is(err, fs.ErrNotExist) {
		// The informer is behind. Wait for it to tell whether the file has been
		// deleted, which is handled above, or is just being replaced.
		return typedqueue.RetryAfter(relistDelay, errStillChanging)
	}
	if err != nil {
		c.history.DeleteKey(path) // so that the command runs once the file is readable
		return err
	}

	// Skip content that the command has already seen, unless this is a retry.
	last, _ := c.history.Get(path)
	isRetry := c.job.queue.NumRequeues(path) > 0
	if sum == last.sum && !last.mustRerun && !isRetry {
		return nil
	}

	// An Add does not shorten RetryAfter, so wait for -every in steps, in case
	// the file is deleted or restored in the meantime.
	if wait := c.job.cfg.minInterval - time.Since(last.started); wait > 0 {
		return typedqueue.RetryAfter(min(wait, recheckInterval), errTooSoon)
	}

	r := run{file: f, sum: sum, started: time.Now()}
	r.err = c.job.runCommand(ctx, path)
	r.mustRerun = needsRerun(ctx, r, last)
	c.history.Add(r)
	return r.err
}

// timeUntilQuiet returns how much longer f must remain unchanged. It looks at
// the disk, because writing may have resumed while f was waiting for a worker.
func (c *controller) timeUntilQuiet(f file) time.Duration {
	current, err := readVersion(f.path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return 0 // waiting will not help, so let the attempt fail
	}
	if err != nil || !current.equal(f.version) {
		return c.job.cfg.debounce // the informer has yet to see this change
	}

	// The informer ignores updates that are Equal, so listedAt is when it first
	// saw this version.
	return c.job.cfg.debounce - time.Since(f.listedAt)
}

// trackSync returns a channel that receives true when informer has delivered
// its initial list, or false if ctx is done first.
//
// The wait needs a goroutine because WaitSynced succeeds only while the informer
// is running, and the caller spends all of that time blocked in Runner.Run.
func trackSync(ctx context.Context, informer typedqueue.Runnable) <-chan bool {
	synced := make(chan bool, 1)
	go func() { synced <- informer.WaitSynced(ctx) == nil }()
	return synced
}
