package debugpage

import "time"

// This file holds the types and methods that only the HTML template uses.

// noValue is displayed in place of a value that does not apply.
const noValue = "–"

// A pageView is a report prepared for the template.
type pageView struct {
	Title      string
	At         time.Time
	StuckAfter duration
	Params     requestParams
	NotFound   bool

	Paused, Stalled, Queues   listView[*queueReport]
	Stuck, Failing, Postponed listView[itemReport]

	// Each of these is true if it holds for any selected queue.
	HasProblems  bool
	Postponing   bool
	StuckUnknown bool
	NeedsHistory bool // too few samples to tell if it is stalled or postponing
}

func newPageView(r *report) *pageView {
	v := &pageView{
		Title:      r.Title,
		At:         r.At,
		StuckAfter: r.StuckAfter,
		Params:     r.params,
		NotFound:   r.notFound(),
		Paused:     r.Paused.view(r.params),
		Stalled:    r.Stalled.view(r.params),
		Queues:     r.Queues.view(r.params),
		Stuck:      r.Stuck.view(r.params),
		Failing:    r.Failing.view(r.params),
		Postponed:  r.Postponed.view(r.params),
	}
	for _, qr := range r.selected {
		if qr.severity() != severityNone {
			v.HasProblems = true
		}
		if qr.Postponing.Confirmed() {
			v.Postponing = true
		}
		if qr.Stuck == verdictUnknown {
			v.StuckUnknown = true
		}
		if qr.Stalled == verdictUnknown || qr.Postponing == verdictUnknown {
			v.NeedsHistory = true
		}
	}
	return v
}

// A listView is a list together with the parameters that its links preserve.
type listView[E any] struct {
	list[E]
	Params requestParams
}

func (l list[E]) view(params requestParams) listView[E] {
	return listView[E]{list: l, Params: params}
}

// Size returns the number to show in the list's heading. A search leaves out
// the unlisted items, because there is no telling whether they match.
func (v listView[E]) Size() int {
	if v.Params.KeyFilter != "" {
		return v.Matching
	}
	return v.Matching + v.Unlisted
}

// Truncated reports whether a limit has cut the list short.
func (v listView[E]) Truncated() bool {
	return len(v.Items) < v.Matching
}

// A contentsView is a contentsReport prepared for the template.
type contentsView struct {
	Processing, Ready, Waiting listView[itemReport]
}

// View returns a view of c whose links preserve params.
func (c *contentsReport) View(params requestParams) contentsView {
	return contentsView{
		Processing: c.Processing.view(params),
		Ready:      c.Ready.view(params),
		Waiting:    c.Waiting.view(params),
	}
}

// HasMatches reports whether any item matches the filter.
func (c *contentsReport) HasMatches() bool {
	return c.Processing.Matching+c.Ready.Matching+c.Waiting.Matching > 0
}

// Status describes the item's state as precisely as it is known.
func (ir itemReport) Status() string {
	switch {
	case ir.Age > 0:
		return ir.Age.String()
	case ir.Position > 0:
		return formatCount(ir.Position)
	case ir.State == stateWaiting && ir.DueIn > 0:
		return "in " + ir.DueIn.String()
	case ir.State == stateIdle:
		return noValue
	default:
		return string(ir.State)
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
		return "unknown"
	default:
		return noValue
	}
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
		qr.gaugeFigure("Scheduled", func(s sample) int { return s.Scheduled }),
		qr.gaugeFigure("Delayed", func(s sample) int { return s.Delayed }),
		qr.gaugeFigure("Failing", func(s sample) int { return s.Failing }),
	}
}

func (qr *queueReport) oldestFigure() figure {
	ages := qr.observation.gaugeSeries(func(s sample) float64 { return float64(s.LongestProcessing) })
	return figure{
		Name:  "Oldest attempt",
		Value: qr.OldestAge(),
		Peak:  duration(ages.peak()).String(),
		Chart: ages.draw(ages.peak()),
		Alert: qr.Stuck.Confirmed(),
	}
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
