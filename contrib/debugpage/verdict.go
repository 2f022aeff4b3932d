package debugpage

import (
	"encoding/json"
	"slices"
	"time"
)

// A verdict says whether a queue has a particular problem.
type verdict int

const (
	verdictUnknown verdict = iota // the samples neither show the problem nor rule it out
	verdictNo
	verdictYes
)

// Confirmed reports whether the queue is known to have the problem.
func (v verdict) Confirmed() bool {
	return v == verdictYes
}

// MarshalJSON encodes v as true, false or null.
func (v verdict) MarshalJSON() ([]byte, error) {
	if v == verdictUnknown {
		return json.Marshal(nil)
	}
	return json.Marshal(v.Confirmed())
}

// stuck determines whether an attempt has been running for stuckAfter.
func (o *observation) stuck(stuckAfter time.Duration) verdict {
	if o.current.LongestProcessing >= stuckAfter {
		return verdictYes
	}
	if o.current.Processing == 0 || o.current.LongestProcessing > 0 {
		return verdictNo
	}

	// The attempts have an age of zero. Either they have just begun or the
	// queue, like a FIFO, does not track time.
	for _, s := range o.samples {
		tracksTime := s.LongestProcessing > 0
		recentlyIdle := s.Processing == 0 && o.age(s) < stuckAfter
		if tracksTime || recentlyIdle {
			return verdictNo
		}
	}
	return verdictUnknown
}

// stalled determines whether items have been ready for stalledAfter without any
// attempt being made, as happens when the workers have exited.
func (o *observation) stalled() verdict {
	unattended := func(s sample) bool {
		noAttempts := s.Processing == 0 && s.Completed == o.current.Completed
		return noAttempts && s.Ready > 0 && !s.Paused
	}
	if !unattended(o.current) || o.queue.ShuttingDown() {
		return verdictNo
	}

	for _, s := range slices.Backward(o.samples) {
		recent := o.age(s) < stalledAfter
		switch {
		case unattended(s) && recent:
			continue
		case unattended(s):
			return verdictYes
		case recent:
			return verdictNo
		default:
			return verdictUnknown // the wait began in the gap after s
		}
	}
	return verdictUnknown // the wait began before the first sample
}

// postponing determines whether the queue has recently postponed an item, or
// RetryAfter is still delaying an item that has no failures. To find out,
// postponing may take a snapshot of the queue.
func (o *observation) postponing() verdict {
	recently := o.recentlyPostponed()
	if recently == verdictYes || !o.mayHavePostponedItems() {
		return recently
	}

	// The counter misses an item that was postponed before the baseline and is
	// still delayed.
	switch items := o.snapshot().postponed; {
	case items.len+items.unlisted > 0:
		return verdictYes
	case items.lowerBound:
		return verdictUnknown
	default:
		return recently
	}
}

// mayHavePostponedItems reports whether, judging by the Stats alone, RetryAfter
// could be delaying an item.
func (o *observation) mayHavePostponedItems() bool {
	return o.current.Delayed > 0 && o.current.Postponed > 0
}

// recentlyPostponed determines whether an attempt has returned RetryAfter since
// the baseline, and work remains. The remaining work need not be the postponed
// item.
func (o *observation) recentlyPostponed() verdict {
	now := o.current
	before, period := o.baseline()
	hasWork := now.Ready+now.Processing+now.Delayed > 0

	switch {
	case !hasWork || now.Postponed == 0:
		return verdictNo
	case period == 0:
		return verdictUnknown
	case now.Postponed > before.Postponed:
		return verdictYes
	default:
		return verdictNo
	}
}
