package typedqueue

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
)

// A run consists of a pool, which starts and stops everything, and its workers.
// A worker takes each item through these steps. Those with an asterisk run
// with the queue locked.
//
//	consumer.next*      dequeue the item                     consumer.go
//	worker.process      call Process                         worker.go
//	  classify          turn its error into a result         result.go
//	consumer.next*      end the attempt                      consumer.go
//	  decide            choose an action, such as a retry    result.go
//	  applyLocked       carry the action out                 attempt.go
//	worker.report       log, and call OnDone and OnFailure   report.go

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
