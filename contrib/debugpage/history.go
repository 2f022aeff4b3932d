package debugpage

import (
	"context"
	"sync"
	"time"

	"example.com/typedqueue"
)

const (
	sampleInterval    = time.Second        // how often Record samples
	minSampleInterval = sampleInterval / 2 // bounds memory under frequent requests
	retention         = 5 * time.Minute    // how long samples are kept
	rateWindow        = time.Minute        // the period that rates are averaged over
	stalledAfter      = time.Minute        // how long ready items may go without a worker
)

// Record samples every queue once a second until ctx is done. The samples feed
// the charts and rates, and show whether a queue is stalled or has postponed an
// item in the last minute.
//
// Without Record, queues are sampled only when the page is requested. Detecting
// a stall then takes a minute from the first request, and rates require two
// requests no more than a minute apart.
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

// add records s, unless s follows the previous sample too closely, and returns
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
	queue   queueAdapter
	current sample
	samples []sample // read-only; does not always include current

	// snapshot returns the queue's contents. The first call copies them, which
	// locks the queue for O(n) time.
	snapshot func() snapshot
}

// observe samples every queue. It calls Stats without holding p.mu, because a
// queue may be locked for a long time.
func (p *Page) observe() []observation {
	var observations []observation
	for _, watched := range p.watchedQueues() {
		q := watched.adapter()
		if q == nil {
			continue
		}
		current := sample{Stats: q.Stats(), at: time.Now()}
		observations = append(observations, observation{
			name:     watched.name,
			queue:    q,
			current:  current,
			samples:  watched.history.add(current),
			snapshot: sync.OnceValue(func() snapshot { return q.snapshot(p.stuckAfter()) }),
		})
	}
	return observations
}

// age returns the time that passed between s and the current sample.
func (o *observation) age(s sample) time.Duration {
	return o.current.at.Sub(s.at)
}

// baseline returns the oldest Stats within rateWindow, and their age. It returns
// zero values if there is no such sample before the current one.
func (o *observation) baseline() (typedqueue.Stats, time.Duration) {
	for _, s := range o.samples {
		if age := o.age(s); age > 0 && age <= rateWindow {
			return s.Stats, age
		}
	}
	return typedqueue.Stats{}, 0
}

// rate returns the increase of a counter per second.
func rate(from, to uint64, period time.Duration) float64 {
	if to < from {
		return 0 // concurrent requests can record their samples out of order
	}
	return float64(to-from) / period.Seconds()
}
