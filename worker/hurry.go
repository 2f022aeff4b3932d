package worker

import "time"

// A backoff may outlast the grace period, so Serve runs in a mode that hurries the
// queue: q.hurried reports true from the start of that period until Serve returns.
// The methods below are all that this changes.

// retryNow ends the backoff of e and lowers its priority, if e is still failing.
func (q *queue[T]) retryNow(e *entry[T]) {
	if e.failures() > 0 {
		q.endBackoff(e)
		q.settle(e)
	}
}

// limitBackoff shortens the backoff before a hurried retry, so that several retries
// fit in the grace period.
func (q *queue[T]) limitBackoff(backoff time.Duration) time.Duration {
	if q.hurried() {
		return min(backoff, q.config.GracePeriod/5)
	}
	return backoff
}

// limitsApply reports whether a failure counts toward MaxAttempts and
// MaxRetryTime. Hurried retries would soon reach those limits, and discard items that
// Serve must report as unfinished. A MaxAttempts of one always applies, because it
// says that a retry is unsafe.
func (q *queue[T]) limitsApply() bool {
	return !q.hurried() || q.config.MaxAttempts == 1
}

// effectivePriority returns the priority at which e is enqueued. Hurried retries go
// last, so that items that keep failing do not take the time that the others need.
func (q *queue[T]) effectivePriority(e *entry[T]) int {
	if e.failures() > 0 && q.hurried() {
		return lowestPriority
	}
	return e.priority
}

// workersPerRetry sets how many hurried retries may be processing before they stop
// overtaking other items. Those items may be waiting for the result of a retry, so
// retries must keep moving, and one for every 8 workers costs little if they hang. A
// fixed number would be too few for a large pool.
const workersPerRetry = 8

// retriesMustYield reports whether so many hurried retries are processing that no more
// may overtake other items. If retries could take every pop that goes to the oldest
// item, those that hang would soon occupy all the workers.
func (q *queue[T]) retriesMustYield() bool {
	workers := max(q.config.Workers, 1)
	atLimit := q.retrying.Len()*workersPerRetry >= workers
	return atLimit && q.hurried()
}

// stopHurrying returns to the normal rules, and gives the failing items their own
// priorities back.
func (q *queue[T]) stopHurrying() {
	q.hurried = never
	for e := range q.failing.All() {
		q.settle(e)
	}
}
