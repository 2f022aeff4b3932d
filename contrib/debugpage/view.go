package debugpage

import "slices"

// This file holds the types and methods that only the HTML template uses.

// noValue is displayed in place of a value that does not apply.
const noValue = "–"

// HasProblems reports whether any selected queue is paused or stalled, or has
// stuck, failing or postponed items.
func (r *report) HasProblems() bool {
	return slices.ContainsFunc(r.selected, func(q *queue) bool { return q.severity() != severityNone })
}

// Postponing reports whether the attempts of any selected queue are returning
// RetryAfter.
func (r *report) Postponing() bool {
	return slices.ContainsFunc(r.selected, func(q *queue) bool { return q.Postponing })
}

// StuckUnknown reports whether any selected queue could be stuck unnoticed.
func (r *report) StuckUnknown() bool {
	return slices.ContainsFunc(r.selected, func(q *queue) bool { return q.Stuck == nil })
}

// Truncated reports whether a limit has cut the list short.
func (l list[E]) Truncated() bool {
	listable := l.Matching
	if l.Query.Key == "" {
		listable -= l.Unlisted
	}
	return len(l.Items) < listable
}

// HasMatches reports whether any item matches the filter.
func (c *contents) HasMatches() bool {
	return c.Processing.Matching+c.Ready.Matching+c.Waiting.Matching > 0
}

// Status describes the item's state as precisely as it is known.
func (it item) Status() string {
	switch {
	case it.Age > 0:
		return it.Age.String()
	case it.Position > 0:
		return formatCount(it.Position)
	case it.State == stateWaiting && it.DueIn > 0:
		return "in " + it.DueIn.String()
	case it.State == stateIdle:
		return noValue
	default:
		return string(it.State)
	}
}

// Rate formats the counter's increase per second.
func (c counter) Rate() string {
	if c.PerSecond == nil {
		return noValue
	}
	return formatRate(*c.PerSecond)
}

// OldestAge formats the age of the oldest attempt in flight.
func (q *queue) OldestAge() string {
	switch {
	case q.Oldest > 0:
		return q.Oldest.String()
	case q.Processing > 0:
		return "unknown"
	default:
		return noValue
	}
}

// ReadyChart returns the chart for the queue's row in the overview.
func (q *queue) ReadyChart() chart {
	ready := q.observation.gaugeSeries(func(s sample) float64 { return float64(s.Ready) })
	return ready.draw(ready.peak())
}

// A figure is a current value with a chart of its history.
type figure struct {
	Name  string
	Value string
	Peak  string // empty if the chart has no data
	Chart chart
	Alert bool
}

// Figures returns the figures for the queue's page.
func (q *queue) Figures() []figure {
	// The rates share a scale, to show whether the workers are keeping up.
	adds := q.observation.rateSeries(func(s sample) uint64 { return s.Adds })
	completed := q.observation.rateSeries(func(s sample) uint64 { return s.Completed })
	top := max(adds.peak(), completed.peak())

	return []figure{
		q.oldestFigure(),
		q.gaugeFigure("Processing", func(s sample) int { return s.Processing }),
		rateFigure("Adds/s", q.Adds, adds, top),
		rateFigure("Completed/s", q.Completed, completed, top),
		q.gaugeFigure("Ready", func(s sample) int { return s.Ready }),
		q.gaugeFigure("Scheduled", func(s sample) int { return s.Scheduled }),
		q.gaugeFigure("Delayed", func(s sample) int { return s.Delayed }),
		q.gaugeFigure("Failing", func(s sample) int { return s.Failing }),
	}
}

func (q *queue) oldestFigure() figure {
	ages := q.observation.gaugeSeries(func(s sample) float64 { return float64(s.LongestProcessing) })
	return figure{
		Name:  "Oldest attempt",
		Value: q.OldestAge(),
		Peak:  duration(ages.peak()).String(),
		Chart: ages.draw(ages.peak()),
		Alert: q.IsStuck(),
	}
}

func (q *queue) gaugeFigure(name string, gauge func(sample) int) figure {
	values := q.observation.gaugeSeries(func(s sample) float64 { return float64(gauge(s)) })
	return figure{
		Name:  name,
		Value: formatCount(gauge(q.observation.current)),
		Peak:  formatCount(int(values.peak())),
		Chart: values.draw(values.peak()),
	}
}

func rateFigure(name string, c counter, rates series, top float64) figure {
	f := figure{Name: name, Value: c.Rate(), Chart: rates.draw(top)}
	if len(rates) > 0 {
		f.Peak = formatRate(rates.peak())
	}
	return f
}

// A counterRow is a row in the table of counters.
type counterRow struct {
	Name  string
	Value counter
	Help  string
}

// Counters returns the table of counters for the queue's page.
func (q *queue) Counters() []counterRow {
	return []counterRow{
		{Name: "Adds", Value: q.Adds, Help: "additions that made an item dirty, including retries"},
		{Name: "Deduplicated", Value: q.Deduplicated, Help: "additions that caused no further attempt"},
		{Name: "Rejected", Value: q.Rejected, Help: "additions that a shutdown prevented"},
		{Name: "Completed", Value: q.Completed, Help: "attempts that ended, whatever their result"},
		{Name: "Succeeded", Value: q.Succeeded, Help: "attempts that a Runner or Pop saw succeed"},
		{Name: "Retries", Value: q.Retries, Help: "failures that led to a retry"},
		{Name: "Postponed", Value: q.Postponed, Help: "attempts that returned RetryAfter"},
		{Name: "Discarded", Value: q.Discarded, Help: "failures that will not be retried"},
		{Name: "Unmatched Dones", Value: q.UnmatchedDones, Help: "calls to Done without a Get"},
	}
}
