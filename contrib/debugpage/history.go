package debugpage

import (
	"context"
	"slices"
	"sync"
	"time"

	"example.com/typedqueue"
)

const (
	sampleInterval    = time.Second        // how often Record samples
	minSampleInterval = sampleInterval / 2 // bounds memory under frequent requests
	retention         = 5 * time.Minute    // how long samples are kept
	rateWindow        = time.Minute        // the period that rates are averaged over
	stallThreshold    = time.Minute        // how long ready items may go without a worker
)

// Record samples every queue once a second until ctx is done. The samples feed
// the charts and rates. Without Record, queues are sampled only when the page is
// requested.
func (p *Page) Record(ctx context.Context) {
	ticker := time.NewTicker(sampleInterval)
	defer ticker.Stop()

	for ctx.Err() == nil {
		p.observe()
		select {
		case <-ticker.C:
		case <-ctx.Done():
		}
	}
}

// A sample is a queue's Stats at one point in time.
type sample struct {
	typedqueue.Stats
	at time.Time
}

// A history holds the recent samples of one queue.
type history struct {
	mu      sync.Mutex
	samples []sample // oldest first
}

// add records s, unless it follows the previous sample too closely, and returns
// the samples that have not expired. Elements are never overwritten, so the
// caller can read the result without a lock.
func (h *history) add(s sample) []sample {
	h.mu.Lock()
	defer h.mu.Unlock()

	if n := len(h.samples); n == 0 || s.at.Sub(h.samples[n-1].at) >= minSampleInterval {
		h.samples = append(h.samples, s)
	}
	for s.at.Sub(h.samples[0].at) > retention {
		h.samples = h.samples[1:]
	}
	return h.samples
}

// An observation is the current state of a queue together with its history.
type observation struct {
	name    string
	source  source
	current sample
	samples []sample // read-only; does not always include current
}

// observe samples every queue. It calls Stats without holding p.mu, because a
// queue may be locked for a long time.
func (p *Page) observe() []observation {
	var observations []observation
	for _, reg := range p.registrations() {
		q := reg.source()
		if q == nil {
			continue
		}
		current := sample{Stats: q.Stats(), at: time.Now()}
		observations = append(observations, observation{
			name:    reg.name,
			source:  q,
			current: current,
			samples: reg.history.add(current),
		})
	}
	return observations
}

// baseline returns the oldest Stats within rateWindow, and their age. It returns
// zero values if there is no such sample before the current one.
func (o *observation) baseline() (typedqueue.Stats, time.Duration) {
	for _, s := range o.samples {
		if age := o.current.at.Sub(s.at); age > 0 && age <= rateWindow {
			return s.Stats, age
		}
	}
	return typedqueue.Stats{}, 0
}

// canDetectStuck reports whether a stuck item would be noticed. That is so if
// the queue reports the age of its attempts, which a FIFO does not, or if it was
// idle so recently that no attempt can be stuck yet.
func (o *observation) canDetectStuck(stuckAfter time.Duration) bool {
	if o.current.Processing == 0 || o.current.LongestProcessing > 0 {
		return true
	}
	for _, s := range o.samples {
		recentlyIdle := s.Processing == 0 && o.current.at.Sub(s.at) < stuckAfter
		if recentlyIdle || s.LongestProcessing > 0 {
			return true
		}
	}
	return false
}

// stalled reports whether items have been ready for stallThreshold without any
// attempt being made, as happens when the workers have exited.
func (o *observation) stalled() bool {
	unattended := func(s sample) bool {
		noAttempts := s.Processing == 0 && s.Completed == o.current.Completed
		return noAttempts && s.Ready > 0 && !s.Paused
	}
	if !unattended(o.current) {
		return false
	}

	since := o.current.at
	for _, s := range slices.Backward(o.samples) {
		if !unattended(s) {
			break
		}
		since = s.at
	}
	return o.current.at.Sub(since) >= stallThreshold
}

// rate returns the increase of a counter per second.
func rate(from, to uint64, period time.Duration) float64 {
	if to < from {
		return 0 // concurrent requests can record their samples out of order
	}
	return float64(to-from) / period.Seconds()
}
