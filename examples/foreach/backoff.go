package main

import (
	"time"

	"example.com/typedqueue"
)

const (
	// The backoff doubles with each consecutive failure, within these limits.
	minBackoff = time.Second
	maxBackoff = time.Minute

	// recheckInterval is the longest that checkBackoff postpones a file.
	recheckInterval = 2 * time.Second
)

// newQueue returns a queue that retries a failed file after a backoff, or as
// soon as the file changes. Most programs can simply use the zero queue.
func newQueue() *typedqueue.RateLimitingQueue[string] {
	return &typedqueue.RateLimitingQueue[string]{
		Limiter:    typedqueue.NewItemExponentialFailureRateLimiter[string](minBackoff, maxBackoff),
		RetryOnAdd: true,
	}
}

// checkBackoff returns a RetryAfter error if it is too soon to retry a file
// whose content has not changed since it last failed, and nil otherwise.
//
// This is the price of RetryOnAdd, which ends the queue's backoff even if only
// metadata has changed. Without the check, a command that touches its file and
// then fails would be retried with no backoff at all.
func checkBackoff(failures int, failedAt time.Time) error {
	backoff := minBackoff
	for range failures - 1 {
		backoff = min(2*backoff, maxBackoff)
	}

	wait := backoff - time.Since(failedAt)
	if wait <= 0 {
		return nil
	}

	// An Add does not shorten RetryAfter, so wait in steps to notice real changes.
	return typedqueue.RetryAfter(min(wait, recheckInterval), errInBackoff)
}
