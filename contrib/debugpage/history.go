package debugpage

import (
	"context"
	"math"
	"time"

	"example.com/typedqueue"
)

const (
	window = 5 * time.Minute        // how long samples are kept
	apart  = 500 * time.Millisecond // the least time between two samples that are kept
	tick   = time.Second            // how often Record takes samples
	column = 2 * time.Second        // the width of a chart's column; more than tick, so that a late sample leaves no gap
)

// sample is what Stats returned at some time.
type sample struct {
	at time.Duration // since Page.start
	typedqueue.Stats
}

// Record takes a sample of every queue each second, for the charts, until ctx is done.
// Without it, samples are taken only when somebody opens or refreshes the page.
func (p *Page) Record(ctx context.Context) {
	t := time.NewTicker(tick)
	defer t.Stop()
	for ctx.Err() == nil {
		p.observe()
		select {
		case <-t.C:
		case <-ctx.Done():
		}
	}
}

// observation is what a queue was like at one time.
type observation struct {
	live
	now      sample
	shutDown bool
	samples  []sample // must not be changed; now may be missing
}

// observe reads the Stats of all queues, and keeps them as samples.
func (p *Page) observe() []observation {
	queues := p.live()
	all := make([]observation, len(queues))
	for i, l := range queues { // without holding mu, because a queue may be locked for long
		all[i] = observation{live: l, shutDown: l.source.ShuttingDown()}
		all[i].now = sample{time.Since(p.start), l.source.Stats()}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := range all {
		all[i].samples = all[i].keep(all[i].now)
	}
	return all
}

// keep adds s, unless it comes too soon after the last sample, and drops those that are too old.
// Page.mu must be held. The samples that keep returns never change, so they can be read without mu.
func (e *entry) keep(s sample) []sample {
	if n := len(e.samples); n == 0 || s.at-e.samples[n-1].at >= apart {
		e.samples = append(e.samples, s)
	}
	old := 0
	for s.at-e.samples[old].at > window {
		old++
	}
	e.samples = e.samples[old:]
	return e.samples
}

// series is one value per column of a chart, the last for now. It is NaN where there is no sample.
type series []float64

// highest returns the highest value, or 0 if there is none.
func (s series) highest() (top float64) {
	for _, v := range s {
		if v > top { // false for NaN
			top = v
		}
	}
	return top
}

// columns returns the highest value of the samples in each column. Columns begin at fixed times, so
// that a chart moves by whole columns and keeps its shape.
func (o *observation) columns(value func(sample) float64) series {
	cols := noSamples()
	for _, s := range o.samples {
		if c := o.column(s); c >= 0 && !(cols[c] >= value(s)) { // true for NaN
			cols[c] = value(s)
		}
	}
	return cols
}

// rates returns how fast counter rose between the last samples of each column and the one before.
func (o *observation) rates(counter func(sample) uint64) series {
	cols := noSamples()
	last := make([]*sample, len(cols))
	for i := range o.samples {
		if c := o.column(o.samples[i]); c >= 0 {
			last[c] = &o.samples[i]
		}
	}
	for c := 1; c < len(cols); c++ {
		if from, to := last[c-1], last[c]; from != nil && to != nil {
			cols[c] = rise(counter(*from), counter(*to)) / (to.at - from.at).Seconds()
		}
	}
	return cols
}

// rise returns by how much a counter rose. If two requests come at the same time, the later sample
// can have the lower count.
func rise(from, to uint64) float64 { return float64(max(from, to) - from) }

// column returns the column in which s lies, or -1 if s is too old.
func (o *observation) column(s sample) int {
	const last = int(window/column) - 1
	return min(last, max(-1, last-int(o.now.at/column-s.at/column))) // s may be newer than now
}

func noSamples() series {
	cols := make(series, int(window/column))
	for i := range cols {
		cols[i] = math.NaN()
	}
	return cols
}

// minuteAgo returns the oldest sample of the last minute, and its age, which is 0 if there is none.
func (o *observation) minuteAgo() (sample, time.Duration) {
	for _, s := range o.samples {
		if age := o.now.at - s.at; age > 0 && age <= time.Minute {
			return s, age
		}
	}
	return o.now, 0
}
