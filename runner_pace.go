package typedqueue

import (
	"errors"
	"time"
)

// This file contains the waits before a call: BatchWait and RateLimit.

// getPaced appends the attempts for the next call to batch once that call may
// start, or none if the run is over. The items stay in the queue until then,
// where they can still be deduplicated, canceled or overtaken.
func (p *pool[T]) getPaced(batch []attempt[T]) []attempt[T] {
	// Only one worker waits at a time. Otherwise idle workers would split a
	// batch, or each hold a token and later spend them all at once.
	p.paceSem <- struct{}{}
	defer func() { <-p.paceSem }()

	for len(batch) == 0 && p.queue.waitBatch(p.config.BatchSize, p.config.BatchWait) {
		if p.config.RateLimit != nil {
			p.waitToken()
		}

		// If the items have gone, forfeit the token rather than block holding it.
		batch = p.queue.tryGet(batch, p.config.BatchSize)
	}
	return batch
}

var errNoTokens = errors.New("typedqueue: Runner.RateLimit no longer grants tokens")

// limitCheckInterval is how often a worker that is waiting for a token looks
// for a change to the limit.
const limitCheckInterval = time.Second

// waitToken blocks until it has a token or the run is over. It does not use
// RateLimit.Wait, which ignores changes to the limit and gives up early if the
// context has a deadline.
func (p *pool[T]) waitToken() {
	limiter := p.config.RateLimit
	limit := limiter.Limit()
	token := limiter.Reserve()
	due := now().add(token.Delay())

	for token.OK() && limiter.Limit() > 0 {
		if raised := limiter.Limit(); raised > limit {
			// A reservation is a debt of tokens, which is now repaid sooner. Ours
			// cannot exceed the limiter's total, which knows when the limit changed.
			t := now()
			debt := min(t.until(due).Seconds()*float64(limit), -limiter.Tokens())
			due = min(due, t.add(time.Duration(debt/float64(raised)*float64(time.Second))))
			limit = raised
		}

		delay := now().until(due)
		if delay == 0 {
			return
		}
		if !sleep(p.workCtx, min(delay, limitCheckInterval)) {
			token.Cancel()
			return
		}
	}
	token.Cancel()
	p.abort(errNoTokens)
}
