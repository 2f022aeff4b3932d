package typedqueue

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

// A Runner processes the items of a queue with a pool of workers, and retries
// those that fail. It requires Queue and either Process or ProcessBatch. Call
// [Runner.Run] in a service, or [Runner.RunUntilIdle] for a finite job.
//
// A call is one invocation of Process or ProcessBatch. It makes one attempt on
// each item that it is given.
//
// A Runner holds only configuration, so it can be run more than once.
type Runner[T comparable] struct {
	// Queue supplies the items.
	Queue *RateLimitingQueue[T]

	// Process is called for each item, concurrently for different items but
	// never for the same one. It may add items to the queue. Its result decides
	// what happens next:
	//
	//   - nil: the item has succeeded, and its failures are forgotten.
	//   - [RequeueAfter]: likewise, but the item is added again later.
	//   - [RetryAfter]: the item is retried later; no failure is counted.
	//   - any other error, or a panic: the item is retried with backoff.
	//   - [Terminal]: the item is discarded.
	//
	// See the package documentation for wrapped and joined errors.
	Process func(context.Context, T) error

	// ProcessBatch may be set instead of Process. It receives the items that
	// are ready, up to BatchSize, and may keep or modify the slice. A Runner
	// never waits for a batch to fill.
	//
	// To report a result per item, return an [ItemErrors]. Any other error
	// applies to every item of the batch. If the backend is down, return
	// [RetryAfter] so that the outage does not count toward MaxAttempts.
	ProcessBatch func(context.Context, []T) error

	// BatchSize is the maximum number of items in a batch. It must be positive
	// if ProcessBatch is set, and is otherwise unused.
	BatchSize int

	// Workers is the maximum number of concurrent calls to Process or
	// ProcessBatch. Zero means one.
	Workers int

	// MaxAttempts is the number of consecutive failures after which an item is
	// discarded. Zero means that items are retried until they succeed.
	//
	// A discarded item that is added again starts with no failures, but is not
	// attempted until at least one second after the discard.
	MaxAttempts int

	// Timeout is how long a call may run before its context is canceled. The
	// Runner still waits for the call and treats its result as usual. Zero or
	// less means no timeout.
	Timeout time.Duration

	// GracePeriod is how long in-flight calls may continue after Run's context
	// is canceled, before their own contexts are canceled too. Zero or less
	// means that they are canceled immediately.
	GracePeriod time.Duration

	// RateLimit, if non-nil, limits the rate of calls across all workers. Each
	// call takes one token, whether it is a first attempt, a retry or a batch.
	// Items stay in the queue until the token is available, and the wait does
	// not count toward Timeout.
	RateLimit *rate.Limiter

	// Informers are started with the Runner and stopped after its last call has
	// returned. No item is processed until all of them have synced. To share an
	// informer between Runners, leave it out and run it yourself.
	Informers []Runnable

	// OnFailure, if non-nil, is called after each failed attempt has been
	// completed, so the next attempt may already have begun. It is not called
	// for [RetryAfter], and it does not replace logging.
	//
	// OnFailure may be called concurrently. It may use the queue, but must not
	// panic or wait for the queue to become idle.
	OnFailure func(Failure[T])

	// Logger receives the 1st, 2nd, 4th, 8th, ... consecutive failure or
	// RetryAfter of an item, every panic and discard, errors during the grace
	// period, and calls that run for more than a minute. Use [slog.Logger.With]
	// to name the queue. If nil, [slog.Default] is used.
	Logger *slog.Logger
}

// A Runnable is a background task that a [Runner] depends on. [Informer]
// implements it.
type Runnable interface {
	// Run runs the task until ctx is done, and then returns nil or the
	// context's error. Returning sooner is a failure.
	Run(ctx context.Context) error

	// WaitSynced blocks until items may be processed. It returns an error if
	// ctx is done first.
	WaitSynced(ctx context.Context) error
}

// A Failure describes a failed attempt.
type Failure[T comparable] struct {
	// Item is the item that failed.
	Item T

	// Err is or wraps the error that the attempt returned, or is a
	// [*PanicError]. When Runners are nested, the outer one may be given this
	// error. It then sees an ordinary failure, even if the original was
	// [Terminal].
	Err error

	// Attempt is the number of consecutive failures, including this one.
	Attempt int

	// RetryIn is the time until the item is ready again, including any
	// MinInterval. It is zero both for an immediate retry and if no attempt
	// will follow.
	RetryIn time.Duration

	// Discarded reports whether the Runner gave up, because Err is [Terminal]
	// or Attempt has reached MaxAttempts.
	Discarded bool
}

// Run processes items until ctx is done. It then starts no more calls, waits
// for those in flight, even beyond GracePeriod, and returns context.Cause(ctx).
// Unfinished items stay in the queue, for [Queue.Drain] or, if the queue is
// still open, for another run.
//
// Cancellation is the normal way for a service to end, so it typically calls:
//
//	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
//	defer stop()
//	if err := r.Run(ctx); err != nil && ctx.Err() == nil {
//		log.Fatal(err)
//	}
//
// The context of each call has the values of ctx but not its deadline. Once ctx
// is done, an ordinary error returns the item to the queue without counting as
// a failure, unless the call exceeded its Timeout.
//
// If the queue is shut down, Run returns nil once nothing more can be
// delivered. After ShutDown it does not wait for an informer to sync.
//
// Run stops early and returns an error if one of Informers fails, if a callback
// calls [runtime.Goexit], or if RateLimit is changed to grant no tokens. It
// panics, before starting anything, if a required field is missing, both
// Process and ProcessBatch are set, a count is negative, or RateLimit has a
// zero rate or burst.
func (r *Runner[T]) Run(ctx context.Context) error {
	p := newPool(ctx, r)
	defer p.cancelRun(nil)

	p.run()
	return context.Cause(p.runCtx)
}

// RunUntilIdle is like Run but also returns once the queue is idle, as defined
// by [Queue.WaitIdle]. That includes retries, so without MaxAttempts an item
// that keeps failing keeps it running. The queue stays open and can be reused.
//
// RunUntilIdle returns nil only if all work succeeded, and otherwise an
// [*IncompleteError]. Additions scheduled by AddAfter or [RequeueAfter] stay in
// the queue and do not count as unfinished. Nor do additions that were rejected
// after a shutdown, which count in [Stats.Rejected].
func (r *Runner[T]) RunUntilIdle(ctx context.Context) error {
	p := newPool(ctx, r)
	defer p.cancelRun(nil)

	p.discards = new(discardLog[T])
	p.untilIdle = true
	p.run()
	return p.incompleteError()
}

// checkConfig panics if r is invalid.
func (r *Runner[T]) checkConfig() {
	switch {
	case r.Queue == nil:
		panic("typedqueue: nil Runner.Queue")
	case r.Process == nil && r.ProcessBatch == nil:
		panic("typedqueue: Runner has neither Process nor ProcessBatch")
	case r.Process != nil && r.ProcessBatch != nil:
		panic("typedqueue: Runner has both Process and ProcessBatch")
	case r.ProcessBatch != nil && r.BatchSize == 0:
		panic("typedqueue: Runner.ProcessBatch requires BatchSize")
	case r.BatchSize < 0:
		panic("typedqueue: negative Runner.BatchSize")
	case r.Workers < 0:
		panic("typedqueue: negative Runner.Workers")
	case r.MaxAttempts < 0:
		panic("typedqueue: negative Runner.MaxAttempts")
	case r.RateLimit != nil && !grantsTokens(r.RateLimit):
		panic("typedqueue: Runner.RateLimit never grants a token")
	case slices.Contains(r.Informers, nil):
		panic("typedqueue: nil informer in Runner.Informers")
	}
	r.Queue.checkConfig()
}

func (r *Runner[T]) logger() *slog.Logger {
	return cmp.Or(r.Logger, slog.Default())
}

var errInformerStopped = errors.New("typedqueue: informer stopped unexpectedly")

// A pool is the state of one call to Run or RunUntilIdle.
type pool[T comparable] struct {
	config    Runner[T] // a copy, with defaults filled in
	untilIdle bool
	discards  *discardLog[T] // nil unless untilIdle is set
	watchdog  *watchdog[T]

	// runCtx is done when the caller cancels the run or the pool aborts it.
	runCtx    context.Context
	cancelRun context.CancelCauseFunc

	// dequeueCtx is done when no more attempts may start, because runCtx is done
	// or the queue has nothing more for this run.
	dequeueCtx    context.Context
	stopDequeuing context.CancelFunc

	// callCtx is passed to the calls. It is done GracePeriod after runCtx.
	callCtx     context.Context
	cancelCalls context.CancelCauseFunc

	// errTimeout is the cause of a call's context after Timeout. It is unique
	// to the pool, which may itself be running in a call of another pool.
	errTimeout error

	// tokenSem is a semaphore, held by the one worker that is next to take a
	// token from RateLimit.
	tokenSem chan struct{}

	background sync.WaitGroup // all goroutines other than the workers
	abortOnce  sync.Once

	// These describe how the run ended. They may be read once run has returned.
	endedIdle     bool
	endedUnsynced bool
	abortErr      error
}

func newPool[T comparable](ctx context.Context, r *Runner[T]) *pool[T] {
	checkContext(ctx)
	r.checkConfig()

	p := &pool[T]{
		config:     *r,
		watchdog:   newWatchdog(&r.Queue.Queue),
		errTimeout: fmt.Errorf("typedqueue: Runner.Timeout: %w", context.DeadlineExceeded),
		tokenSem:   make(chan struct{}, 1),
	}
	p.config.Workers = max(r.Workers, 1)
	if r.Process != nil {
		p.config.BatchSize = 1
	}

	p.runCtx, p.cancelRun = context.WithCancelCause(ctx)
	p.dequeueCtx, p.stopDequeuing = context.WithCancel(p.runCtx)
	p.callCtx, p.cancelCalls = context.WithCancelCause(context.WithoutCancel(ctx))
	return p
}

// run runs the informers and workers, and returns when all have stopped. A run
// ends in one of three ways:
//
//   - The work is over, because the queue is shut down and empty or, for
//     RunUntilIdle, idle. awaitEndOfRun cancels dequeueCtx and the workers exit.
//   - The caller cancels runCtx, and thereby dequeueCtx. Each worker exits when
//     its call returns. callCtx is canceled after the grace period.
//   - Something fails, such as an informer, and calls abort. That cancels runCtx
//     with the same effect.
//
// In each case, the informers are stopped after the last worker has exited.
func (p *pool[T]) run() {
	q := p.config.Queue

	// Background tasks outlive runCtx, because calls in flight may need them.
	backgroundCtx, stopBackground := context.WithCancel(context.WithoutCancel(p.runCtx))
	release := p.startInformers(backgroundCtx)
	defer release()
	p.background.Go(func() { p.cancelCallsAfterGracePeriod(backgroundCtx) })
	p.background.Go(func() {
		p.endedIdle = q.awaitEndOfRun(p.dequeueCtx, p.untilIdle, p.stopDequeuing)
	})

	var workers sync.WaitGroup
	for range p.config.Workers {
		workers.Go(newWorker(p).run)
	}
	p.background.Go(func() { p.watchdog.run(backgroundCtx, p.logSlowCall) })
	workers.Wait()

	p.endedUnsynced = q.hasPrerequisites()
	p.stopDequeuing()
	stopBackground()
	p.background.Wait()

	// Log abortErr, because Run does not return it if it was canceled first.
	if p.abortErr != nil {
		p.config.logger().ErrorContext(backgroundCtx, "typedqueue: run aborted", "err", p.abortErr)
	}
}

// abort ends the run because of err. Only the first call has an effect.
func (p *pool[T]) abort(err error) {
	p.abortOnce.Do(func() {
		p.abortErr = err
		p.cancelRun(err)
	})
}

// cancelCallsAfterGracePeriod cancels callCtx GracePeriod after runCtx is done,
// or as soon as ctx is done.
func (p *pool[T]) cancelCallsAfterGracePeriod(ctx context.Context) {
	select {
	case <-p.runCtx.Done():
		sleep(ctx, p.config.GracePeriod)
	case <-ctx.Done():
	}

	// Calls often return the cause of their context. If that is Terminal, for
	// example because an informer failed, it must not discard their items.
	cause := classify(context.Cause(p.runCtx))
	p.cancelCalls(cause.maskedErr())
}

// startInformers runs the informers until ctx is done. The queue delivers
// nothing until all of them have synced or release is called.
func (p *pool[T]) startInformers(ctx context.Context) (release func()) {
	release = func() {}
	if len(p.config.Informers) > 0 {
		release = p.config.Queue.addPrerequisite()
	}

	for _, informer := range p.config.Informers {
		p.goSupervised(func() error { return runInformer(ctx, informer) })
	}
	p.goSupervised(func() error {
		for _, informer := range p.config.Informers {
			err := informer.WaitSynced(ctx)
			if ctx.Err() != nil {
				return nil // the run is over, so we stopped waiting
			}
			if err != nil {
				return err
			}
		}
		release()
		p.warnOfMissingInformer(ctx)
		return nil
	})
	return release
}

// runInformer runs informer. It returns nil only if that stops because of ctx.
func runInformer(ctx context.Context, informer Runnable) error {
	err := informer.Run(ctx)
	stoppedCleanly := err == nil || errors.Is(err, context.Canceled)
	if stoppedCleanly && ctx.Err() != nil {
		return nil
	}
	return cmp.Or(err, errInformerStopped)
}

// warnOfMissingInformer logs if the queue keeps waiting although the Runner's
// own informers have synced. An informer that feeds the queue but was never
// started would otherwise stall the program without a trace.
func (p *pool[T]) warnOfMissingInformer(ctx context.Context) {
	if sleep(ctx, slowThreshold) && p.config.Queue.hasPrerequisites() {
		p.config.logger().WarnContext(ctx,
			"typedqueue: still waiting for an informer that is not in Runner.Informers")
	}
}

// goSupervised runs task in the background, and aborts the run if it returns an
// error, panics or calls runtime.Goexit.
func (p *pool[T]) goSupervised(task func() error) {
	p.background.Go(func() {
		err := errGoexit // unless task returns or panics
		defer func() {
			if err != nil {
				p.abort(err)
			}
		}()
		if panicErr := catchPanic(func() { err = task() }); panicErr != nil {
			err = panicErr
		}
	})
}

// incompleteError returns the result of RunUntilIdle.
func (p *pool[T]) incompleteError() error {
	e := &IncompleteError[T]{Failed: p.discards.failures(), Cause: p.abortErr}

	// Items that were added after the queue became idle belong to the next run.
	if !p.endedIdle {
		e.Remaining = p.config.Queue.remaining()

		// Before the initial sync, an empty queue does not mean there is no work.
		if len(e.Remaining) > 0 || p.endedUnsynced {
			e.Cause = cmp.Or(p.abortErr, context.Cause(p.runCtx), ErrShutDown)
		}
	}

	if len(e.Failed) == 0 && e.Cause == nil {
		return nil
	}
	return e
}

// A discardLog holds the items that were discarded and have not succeeded since.
// The zero value is empty.
type discardLog[T comparable] struct {
	byItem  shrinkingMap[T, discard[T]]
	lastSeq int
}

type discard[T comparable] struct {
	failure Failure[T]
	seq     int // order of completion
}

// update records the end of an attempt that was not canceled.
func (l *discardLog[T]) update(a *attempt[T]) {
	switch {
	case a.succeeded():
		l.byItem.delete(a.item)
	case a.decision.action == actionDiscard:
		l.lastSeq++
		l.byItem.set(a.item, discard[T]{failure: a.failure(), seq: l.lastSeq})
	}
}

// failures returns the last failure of each item, oldest first.
func (l *discardLog[T]) failures() []Failure[T] {
	bySeq := func(a, b discard[T]) int { return cmp.Compare(a.seq, b.seq) }

	var failures []Failure[T]
	for _, d := range slices.SortedFunc(l.byItem.values(), bySeq) {
		failures = append(failures, d.failure)
	}
	return failures
}
