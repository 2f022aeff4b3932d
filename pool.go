package typedqueue

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"time"
)

// A pool is one run of a Runner. It starts and stops the workers and informers,
// and holds what they share. A run ends in one of three ways:
//
//   - The work is over. The pool cancels dequeueCtx, and the workers exit.
//   - The caller cancels runCtx, and with it dequeueCtx. Each worker exits when
//     its call returns. callCtx is canceled after the grace period.
//   - Something fails, such as an informer, and calls abort. That cancels runCtx
//     with the same effect.
type pool[T comparable] struct {
	config Runner[T] // a copy, with defaults filled in
	log    *runLog

	// runCtx is done when the caller cancels the run or the pool aborts it.
	runCtx    context.Context
	cancelRun context.CancelCauseFunc
	abortOnce sync.Once
	abortErr  error

	// dequeueCtx is done when no more attempts may start.
	dequeueCtx  context.Context
	stopDequeue context.CancelFunc

	// callCtx is passed to the calls. It is done GracePeriod after runCtx.
	callCtx     context.Context
	cancelCalls context.CancelCauseFunc

	// errTimeout is the cause of a call's context after Timeout. It is unique
	// to the pool, which may itself be running in a call of another pool.
	errTimeout error

	workers        sync.WaitGroup
	background     sync.WaitGroup // all other goroutines
	stopBackground context.CancelFunc

	synced atomic.Bool // config.Informers have synced
	resume func()      // ends the pause for that sync

	// paceSem is a semaphore that admits one worker to waitPacedLocked.
	paceSem chan struct{}

	// The queue's mutex guards the fields below while there are workers.
	delivered bool // an attempt has started
	bisector  bisector[T]
	discards  discardList[T]
}

// startPool starts a run of r that remembers up to maxDiscards discarded items.
// The caller must then call waitAndStop or finish.
func startPool[T comparable](ctx context.Context, r *Runner[T], maxDiscards int) *pool[T] {
	config := r.withDefaults()
	p := &pool[T]{
		config:     config,
		errTimeout: fmt.Errorf("typedqueue: Runner.Timeout: %w", context.DeadlineExceeded),
		paceSem:    make(chan struct{}, 1),
		bisector:   bisector[T]{batchSize: config.BatchSize, maxAttempts: config.MaxAttempts},
		discards:   newDiscardList[T](maxDiscards),
	}
	p.runCtx, p.cancelRun = context.WithCancelCause(ctx)
	p.dequeueCtx, p.stopDequeue = context.WithCancel(p.runCtx)

	// Everything else outlives runCtx, because calls in flight may need it.
	detached := context.WithoutCancel(ctx)
	p.log = newRunLog(detached, config.Logger)
	p.callCtx, p.cancelCalls = context.WithCancelCause(detached)
	backgroundCtx, stopBackground := context.WithCancel(detached)
	p.stopBackground = stopBackground

	if config.BatchWait > 0 {
		config.Queue.enableBatchClock()
	}
	p.resume = p.startInformers(backgroundCtx)
	p.background.Go(func() { p.cancelCallsAfterGracePeriod(backgroundCtx) })
	for range config.Workers {
		w := newWorker(p)
		p.workers.Go(func() { runWithGoexitCleanup(w.run, w.handleGoexit) })
	}
	return p
}

// waitAndStop blocks until the work is over or the run is canceled. It then
// stops the workers and, after them, the informers. cause is why the run was
// canceled or aborted, if it was.
func (p *pool[T]) waitAndStop() (end runEnd, cause error) {
	defer p.cancelRun(nil)

	end = p.stopDequeueWhenIdle()
	p.workers.Wait()

	p.stopBackground()
	p.background.Wait()
	p.resume()

	// Log abortErr, because Run does not return it if it was canceled first.
	if p.abortErr != nil {
		p.log.log(slog.LevelError, "typedqueue: run aborted", "err", p.abortErr)
	}
	p.log.flush()
	return end, context.Cause(p.runCtx)
}

// A runEnd is the state of the queue when a run stopped taking items.
type runEnd uint8

const (
	endIdle    runEnd = iota // all the work was finished
	endStopped               // canceled or shut down, so items may remain
	endPaused                // stopped while still paused, with nothing delivered
)

// stopDequeueWhenIdle blocks until the work is over or the run is canceled, and
// then tells the workers to exit.
func (p *pool[T]) stopDequeueWhenIdle() runEnd {
	q := p.config.Queue
	q.mu.Lock()
	defer q.mu.Unlock()

	q.idleWaiters.waitUntil(p.dequeueCtx, &q.mu, func() bool {
		workIsOver := q.idleLocked() || q.phase == phaseDrained

		// An informer whose source is down keeps the queue paused indefinitely.
		// That must not keep the run alive after an explicit ShutDown.
		gaveUpOnSync := q.shutDownCalls > 0 && !p.synced.Load()
		return workIsOver || gaveUpOnSync
	})

	// The queue is still locked, so no worker can take an item that is added
	// after it became idle.
	p.stopDequeue()
	q.getters.broadcast()

	switch {
	case q.phase == phaseOpen && q.idleLocked():
		return endIdle
	case p.pausedSinceStartLocked():
		return endPaused
	default:
		return endStopped
	}
}

// stopped reports whether the workers must start no more attempts.
func (p *pool[T]) stopped() bool {
	return p.dequeueCtx.Err() != nil
}

// finish calls waitAndStop and returns the result of RunUntilIdle or RunWhile.
// inputErr is why the input was cut short, if it was.
func (p *pool[T]) finish(inputErr error) error {
	end, cause := p.waitAndStop()

	// Items that were added after the queue became idle belong to the next run.
	var remaining []T
	if end != endIdle {
		remaining = p.config.Queue.Remaining()
	}

	// A queue that is still paused may be empty only because an informer has
	// not filled it yet, so that is not a success either.
	stopErr := p.abortErr
	if stopErr == nil && (len(remaining) > 0 || end == endPaused) {
		stopErr = cmp.Or(cause, ErrShutDown)
	}
	if errors.Is(inputErr, stopErr) {
		stopErr = nil // say it only once
	}

	e := &IncompleteError[T]{
		Failed:    p.discards.takeAll(),
		Omitted:   p.discards.omitted,
		Remaining: remaining,
		Cause:     joinErrors(inputErr, stopErr),
	}
	if len(e.Failed) == 0 && e.Omitted == 0 && e.Cause == nil {
		return nil
	}
	return e
}

// abort ends the run because of err. Only the first call has an effect.
func (p *pool[T]) abort(err error) {
	p.abortOnce.Do(func() {
		p.abortErr = err
		p.cancelRun(err)
	})
}

// runProducer calls produce, and returns an error unless it ran to completion.
func (p *pool[T]) runProducer(produce func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(p.runCtx)
	defer cancel(nil)
	returned := make(chan struct{})
	defer close(returned)

	p.background.Go(func() {
		p.config.Queue.waitShutDown(ctx)
		cancel(ErrShutDown)

		// A producer that is blocked in a read would hang the program silently.
		const patience = 5 * time.Second
		select {
		case <-returned:
		case <-time.After(patience):
			p.log.log(slog.LevelWarn, "typedqueue: still waiting for the canceled producer to return")
		}
	})

	err := callIsolated(func() error { return produce(ctx) })
	if p.config.Queue.ShuttingDown() {
		cancel(ErrShutDown) // the goroutine above may not have run yet
	}
	if err == nil || err == ctx.Err() {
		return context.Cause(ctx)
	}
	return err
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
	p.cancelCalls(mask(context.Cause(p.runCtx)))
}

// startInformers runs the informers until ctx is done. It pauses the queue until
// all of them have synced or resume is called.
func (p *pool[T]) startInformers(ctx context.Context) (resume func()) {
	informers := p.config.Informers
	if len(informers) == 0 {
		p.synced.Store(true)
		p.background.Go(func() { p.warnOfMissingInformer(ctx) })
		return func() {}
	}

	resume = p.config.Queue.Pause()
	for _, informer := range informers {
		if inf, ok := informer.(restartable); ok {
			inf.prepareRun() // before any starts, since one may wait for another
		}
	}
	for _, informer := range informers {
		p.goSupervised(func() error { return runInformer(ctx, informer) })
	}
	p.goSupervised(func() error {
		for _, informer := range informers {
			err := informer.WaitSynced(ctx)
			if ctx.Err() != nil {
				return nil // the run is over, so we stopped waiting
			}
			if err != nil {
				return err
			}
		}
		p.synced.Store(true)
		resume()
		p.warnOfMissingInformer(ctx)
		return nil
	})
	return resume
}

// goSupervised runs task in the background, and aborts the run if it fails.
func (p *pool[T]) goSupervised(task func() error) {
	p.background.Go(func() {
		if err := callIsolated(task); err != nil {
			p.abort(err)
		}
	})
}

// A restartable is an Informer, or a type that embeds one.
type restartable interface {
	prepareRun()
}

var errInformerStopped = errors.New("typedqueue: informer stopped unexpectedly")

// runInformer runs informer until ctx is done. It returns an error if the
// informer fails or stops sooner.
func runInformer(ctx context.Context, informer Runnable) error {
	err := informer.Run(ctx)
	stoppedCleanly := err == nil || errors.Is(err, context.Canceled)
	if stoppedCleanly && ctx.Err() != nil {
		return nil
	}
	return cmp.Or(err, errInformerStopped)
}

// warnOfMissingInformer logs if the queue stays paused although the Runner's
// own informers have synced. An informer that feeds the queue but was never
// started would otherwise stall the program without a trace.
func (p *pool[T]) warnOfMissingInformer(ctx context.Context) {
	if !sleep(ctx, slowThreshold) {
		return
	}
	p.config.Queue.mu.Lock()
	paused := p.pausedSinceStartLocked()
	p.config.Queue.mu.Unlock()

	if paused {
		p.log.log(slog.LevelWarn,
			"typedqueue: queue is still paused, perhaps by an informer that is not in Runner.Informers")
	}
}

// pausedSinceStartLocked reports whether the queue is paused and has delivered
// nothing to this run. That is the case until every informer that feeds the
// queue has synced.
func (p *pool[T]) pausedSinceStartLocked() bool {
	return p.config.Queue.pauses > 0 && !p.delivered
}

// A discardList collects [IncompleteError.Failed]: the latest items that were
// discarded and have not succeeded since.
type discardList[T comparable] struct {
	byItem  *Heap[T, Failure[T]]
	limit   int // on the size of byItem
	omitted int // failures dropped because of limit
}

// The limits of a discardList.
const (
	noDiscards     = 0           // Run does not return them
	recentDiscards = 10_000      // RunWhile may run for months
	allDiscards    = math.MaxInt // RunUntilIdle has a finite input
)

func newDiscardList[T comparable](limit int) discardList[T] {
	// A Heap pops equal values in the order in which they were set, so it can
	// serve as a map that remembers that order.
	allEqual := func(a, b Failure[T]) int { return 0 }
	return discardList[T]{byItem: NewHeap[T](allEqual), limit: limit}
}

// update takes note of an attempt that has been recorded in the queue.
func (l *discardList[T]) update(a *attempt[T]) {
	switch {
	case l.limit == noDiscards:
		return
	case a.succeeded():
		l.byItem.Delete(a.item)
	case a.decision.action == actionDiscard:
		l.byItem.Set(a.item, a.failure())
		if l.byItem.Len() > l.limit {
			l.byItem.Pop()
			l.omitted++
		}
	}
}

// takeAll removes and returns the failures, oldest first.
func (l *discardList[T]) takeAll() []Failure[T] {
	var failures []Failure[T]
	for l.byItem.Len() > 0 {
		_, failure, _ := l.byItem.Pop()
		failures = append(failures, failure)
	}
	return failures
}
