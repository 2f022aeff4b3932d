package worker

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"golang.org/x/time/rate"
)

// This file has the waits for BatchWait and RateLimit that come before a call.

// nextPaced ends the attempts in flight, waits for a batch to fill and for a token,
// and starts that batch. It reports false once the run has stopped. During the wait
// the items stay in the queue, where they can be deduplicated, canceled or overtaken.
func (w *worker[T]) nextPaced() bool {
	w.end()

	// Only one worker waits for the queue at a time. Otherwise idle workers would
	// divide a batch among them, or each hold a token and later spend them all at
	// once. A worker that is splitting a failed batch has its items already.
	if len(w.parts) == 0 {
		w.pacing <- struct{}{}
		defer func() { <-w.pacing }()
	}

	for w.waitBatch() {
		w.waitToken()

		// The items may have been canceled or paused meanwhile. The token is then
		// forfeited, because keeping it for later could exceed the burst.
		w.queue.lock()
		started := w.startLocked()
		w.queue.unlock()
		if started {
			return true
		}
	}
	return false
}

// waitBatch blocks until a batch is due, but takes nothing from the queue. It
// reports false once the run has stopped.
func (w *worker[T]) waitBatch() bool {
	q := w.queue
	q.lock()
	defer q.unlock()

	for !w.life.reached(stopped) {
		due := q.readySince.Add(w.config.BatchWait)
		switch {
		case !w.hasWorkLocked():
			q.work.Wait()
		case len(w.parts) == 0 && w.canFillLocked() && time.Now().Before(due):
			ctx, cancel := context.WithDeadline(context.Background(), due)
			wait(ctx, &q.work)
			cancel()
		default:
			return true
		}
	}
	return false
}

// canFillLocked reports whether it is worth waiting for the batch to fill. It is
// not if the work is ending, or if waiting would hold up the items for which
// Capacity or MaxPerGroup has no room.
func (w *worker[T]) canFillLocked() bool {
	q := w.queue
	outOfRoom := q.full() || q.ready.cramped > 0
	return q.ready.available < w.batchSize() && !q.finishing && !outOfRoom
}

var errNoTokens = errors.New("typedqueue: Pool.RateLimit no longer grants tokens")

// waitToken blocks until RateLimit allows a call or the run has stopped. It does
// not use RateLimit.Wait, which gives up early if the context has a deadline, and
// does not notice when the limit is raised.
func (w *worker[T]) waitToken() {
	bucket := w.config.RateLimit
	if bucket == nil || w.life.reached(stopped) {
		return
	}
	if !grantsTokens(bucket) {
		w.life.abort(errNoTokens)
		w.log.write(slog.LevelError, "typedqueue: run aborted", "err", errNoTokens)
		return
	}

	limit, token := bucket.Limit(), bucket.Reserve()
	for delay := token.Delay(); delay > 0; {
		step := min(delay, time.Second)
		if !sleep(w.life.workCtx, step) {
			token.Cancel()
			return
		}
		delay -= step
		if bucket.Limit() > limit {
			// The limit was raised. Reserving zero tokens tells us when all existing
			// reservations, including ours, are due at the new rate. Canceling ours
			// and reserving again would lose our place in a shared bucket.
			delay = min(delay, bucket.ReserveN(time.Now(), 0).Delay())
		}
	}
}

// grantsTokens reports whether bucket can keep granting tokens.
func grantsTokens(bucket *rate.Limiter) bool {
	return bucket.Limit() == rate.Inf || (bucket.Limit() > 0 && bucket.Burst() > 0)
}
