package debugpage

import "slices"

// This file holds the types and methods that only the HTML template uses.

// These placeholders are displayed in place of a value.
const (
	noValue      = "–"       // the value does not apply
	unknownValue = "unknown" // the queue does not report the value
)

// HasProblems reports whether any selected queue is known to have a problem.
func (r *report) HasProblems() bool {
	return slices.ContainsFunc(r.selected, func(qr *queueReport) bool {
		return qr.severity() != severityNone
	})
}

// Postponing reports whether any selected queue is known to be postponing items.
func (r *report) Postponing() bool {
	return slices.ContainsFunc(r.selected, func(qr *queueReport) bool {
		return qr.Postponing.Confirmed()
	})
}

// StuckUnknown reports whether any selected queue may have unnoticed stuck items.
func (r *report) StuckUnknown() bool {
	return slices.ContainsFunc(r.selected, func(qr *queueReport) bool {
		return qr.HasStuckItems == verdictUnknown
	})
}

// NeedsHistory reports whether any selected queue has too few samples to tell
// whether it is stalled or postponing items.
func (r *report) NeedsHistory() bool {
	return slices.ContainsFunc(r.selected, func(qr *queueReport) bool {
		return qr.Stalled == verdictUnknown || (qr.Postponing == verdictUnknown && qr.RatePeriod == 0)
	})
}

// Size returns the number to show in the list's heading. A search leaves out
// the unlisted items, because there is no telling whether they match.
func (l list[E]) Size() int {
	if l.Params.KeyFilter != "" {
		return l.Matching
	}
	return l.Matching + l.Unlisted
}

// Truncated reports whether a limit has cut the list short.
func (l list[E]) Truncated() bool {
	return len(l.Items) < l.Matching
}

// HasMatches reports whether any item matches the filter.
func (c *contentsReport) HasMatches() bool {
	return c.Processing.Matching+c.Ready.Matching+c.Waiting.Matching > 0
}

// NextAttempt formats the time until the item becomes ready. If the time is not
// known, NextAttempt formats the item's state instead.
func (it item) NextAttempt() string {
	switch {
	case it.State == stateWaiting && it.DueIn > 0:
		return "in " + it.DueIn.String()
	case it.State == stateFailed:
		return noValue
	default:
		return string(it.State)
	}
}

// Rate formats the counter's increase per second.
func (c counterReport) Rate() string {
	if c.PerSecond == nil {
		return noValue
	}
	return formatRate(*c.PerSecond)
}

// OldestAge formats the age of the oldest attempt in flight.
func (qr *queueReport) OldestAge() string {
	switch {
	case qr.LongestProcessing > 0:
		return qr.LongestProcessing.String()
	case qr.Processing > 0:
		return unknownValue
	default:
		return noValue
	}
}

// OptionalGauge formats the value of a gauge that not every queue measures.
func (qr *queueReport) OptionalGauge(n int) string {
	if qr.StatsOnly && n == 0 {
		return unknownValue
	}
	return formatCount(n)
}

// ReadyChart returns the chart for the queue's row in the overview.
func (qr *queueReport) ReadyChart() chart {
	ready := qr.observation.gaugeSeries(func(s sample) float64 { return float64(s.Ready) })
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
func (qr *queueReport) Figures() []figure {
	// The rates share a scale, to show whether the workers are keeping up.
	adds := qr.observation.rateSeries(func(s sample) uint64 { return s.Adds })
	completed := qr.observation.rateSeries(func(s sample) uint64 { return s.Completed })
	top := max(adds.peak(), completed.peak())

	return []figure{
		qr.oldestFigure(),
		qr.gaugeFigure("Processing", func(s sample) int { return s.Processing }),
		rateFigure("Adds/s", qr.Adds, adds, top),
		rateFigure("Completed/s", qr.Completed, completed, top),
		qr.gaugeFigure("Ready", func(s sample) int { return s.Ready }),
		qr.optionalGaugeFigure("Scheduled", func(s sample) int { return s.Scheduled }),
		qr.optionalGaugeFigure("Delayed", func(s sample) int { return s.Delayed }),
		qr.optionalGaugeFigure("Failing", func(s sample) int { return s.Failing }),
	}
}

func (qr *queueReport) oldestFigure() figure {
	ages := qr.observation.gaugeSeries(func(s sample) float64 { return float64(s.LongestProcessing) })
	f := figure{
		Name:  "Oldest attempt",
		Value: qr.OldestAge(),
		Chart: series{}.draw(0),
		Alert: qr.HasStuckItems.Confirmed(),
	}

	// A queue that does not track time reports every age as zero. Leave the
	// chart empty unless the queue has measured at least one attempt.
	if peak := ages.peak(); peak > 0 {
		f.Peak = duration(peak).String()
		f.Chart = ages.draw(peak)
	}
	return f
}

func (qr *queueReport) gaugeFigure(name string, gauge func(sample) int) figure {
	values := qr.observation.gaugeSeries(func(s sample) float64 { return float64(gauge(s)) })
	return figure{
		Name:  name,
		Value: formatCount(gauge(qr.observation.current)),
		Peak:  formatCount(int(values.peak())),
		Chart: values.draw(values.peak()),
	}
}

func (qr *queueReport) optionalGaugeFigure(name string, gauge func(sample) int) figure {
	if qr.StatsOnly && gauge(qr.observation.current) == 0 {
		return figure{Name: name, Value: unknownValue, Chart: series{}.draw(0)}
	}
	return qr.gaugeFigure(name, gauge)
}

func rateFigure(name string, c counterReport, rates series, top float64) figure {
	f := figure{Name: name, Value: c.Rate(), Chart: rates.draw(top)}
	if len(rates) > 0 {
		f.Peak = formatRate(rates.peak())
	}
	return f
}

// A counterRow is a row in the table of counters.
type counterRow struct {
	Name  string
	Value counterReport
	Help  string
}

// Counters returns the table of counters for the queue's page.
func (qr *queueReport) Counters() []counterRow {
	return []counterRow{
		{Name: "Adds", Value: qr.Adds, Help: "additions that made an item dirty, including retries"},
		{Name: "Deduplicated", Value: qr.Deduplicated, Help: "additions that caused no further attempt"},
		{Name: "Rejected", Value: qr.Rejected, Help: "additions that a shutdown prevented"},
		{Name: "Completed", Value: qr.Completed, Help: "attempts that ended, whatever their result"},
		{Name: "Succeeded", Value: qr.Succeeded, Help: "attempts that a Runner or Pop saw succeed"},
		{Name: "Retries", Value: qr.Retries, Help: "failures that led to a retry"},
		{Name: "Postponed", Value: qr.Postponed, Help: "attempts that returned RetryAfter"},
		{Name: "Discarded", Value: qr.Discarded, Help: "failures that will not be retried"},
		{Name: "Unmatched Dones", Value: qr.UnmatchedDones, Help: "calls to Done without a Get"},
	}
}
