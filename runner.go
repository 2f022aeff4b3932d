package typedqueue

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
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
