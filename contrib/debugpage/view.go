package debugpage

import (
	_ "embed"
	"fmt"
	"html/template"
	"math"
	"slices"
	"strings"
)

// The style sheet and the script are inlined, so the page needs only one URL.
var (
	//go:embed assets/page.html
	pageHTML string

	//go:embed assets/page.css
	pageCSS string

	//go:embed assets/page.js
	pageJS string
)

var pageTemplate = template.Must(template.New("page").Funcs(template.FuncMap{
	"style":   func() template.CSS { return template.CSS(pageCSS) },
	"script":  func() template.JS { return template.JS(pageJS) },
	"escape":  escape,
	"count":   formatCount[int],
	"count64": formatCount[uint64],
}).Parse(pageHTML))

// noValue is displayed for a value that is unknown or does not apply.
const noValue = "–"

// QueuesWith returns the queues that have the named problem.
func (r *report) QueuesWith(name string) []*queueReport {
	return slices.DeleteFunc(slices.Clone(r.Queues), func(qr *queueReport) bool {
		return !slices.ContainsFunc(qr.Problems, func(p problem) bool { return p.Name == name })
	})
}

// Uncertain returns the queues that may have unnoticed problems.
func (r *report) Uncertain() []*queueReport {
	return slices.DeleteFunc(slices.Clone(r.Queues), func(qr *queueReport) bool { return qr.Caveat == "" })
}

// HasProblems reports whether any queue is known to have a problem.
func (r *report) HasProblems() bool {
	return slices.ContainsFunc(r.Queues, func(qr *queueReport) bool { return len(qr.Problems) > 0 })
}

// A table is a list together with the parameters for its links.
type table struct {
	list
	Params requestParams
}

// Table returns the table for one queue's list.
func (r *report) Table(l list) table { return table{list: l, Params: r.Params} }

// Stuck, Failing and Postponed combine those lists of all queues.
func (r *report) Stuck() table   { return r.merge(func(qr *queueReport) list { return qr.Stuck }) }
func (r *report) Failing() table { return r.merge(func(qr *queueReport) list { return qr.Failing }) }
func (r *report) Postponed() table {
	return r.merge(func(qr *queueReport) list { return qr.Postponed })
}

func (r *report) merge(listOf func(*queueReport) list) table {
	var all list
	for _, qr := range r.Queues {
		l := listOf(qr)
		all.Total += l.Total
		all.LowerBound = all.LowerBound || l.LowerBound
		all.Items = append(all.Items, l.Items...)
	}
	slices.SortStableFunc(all.Items, worstFirst)
	all.Items = all.Items[:min(len(all.Items), r.Params.Limit)]
	return r.Table(all)
}

// Note explains why the table has fewer rows than its total, if it does.
func (t table) Note() string {
	rows := formatCount(len(t.Items))
	switch {
	case len(t.Items) == t.Total:
		return ""
	case len(t.Items) == t.Params.Limit:
		return "Showing the first " + rows + "."
	case t.Params.Key == "":
		return formatCount(t.Total-len(t.Items)) + " not listed: the queue reports only statistics."
	case t.Total >= searchDepth:
		return rows + " matching. Only the first " + formatCount(searchDepth) + " were searched."
	default:
		return rows + " matching."
	}
}

// SinceDiscard returns the time since the last discard was noticed.
func (qr *queueReport) SinceDiscard() duration {
	return duration(qr.observation.age(qr.observation.lastDiscard))
}

// OldestAge formats the age of the oldest attempt in flight.
func (qr *queueReport) OldestAge() string {
	if qr.Stats.LongestProcessing == 0 {
		return noValue
	}
	return duration(qr.Stats.LongestProcessing).String()
}

// Gauge formats the value of a gauge. For a queue that reports only Stats, zero
// may mean that the gauge is not measured.
func (qr *queueReport) Gauge(n int) string {
	if qr.StatsOnly && n == 0 {
		return noValue
	}
	return formatCount(n)
}

func adds(s sample) uint64      { return s.Adds }
func completed(s sample) uint64 { return s.Completed }

func (qr *queueReport) AddRate() string        { return qr.rate(adds) }
func (qr *queueReport) CompletionRate() string { return qr.rate(completed) }

func (qr *queueReport) rate(c counter) string {
	if rate, ok := qr.observation.recentRate(c); ok {
		return formatRate(rate)
	}
	return noValue
}

// A counterRow is a row in the table of counters.
type counterRow struct {
	Name, Help, Total, Rate string
}

// Counters returns the table of counters for the queue's page.
func (qr *queueReport) Counters() []counterRow {
	row := func(name, help string, c counter) counterRow {
		return counterRow{Name: name, Help: help, Total: formatCount(c(qr.observation.current)), Rate: qr.rate(c)}
	}
	return []counterRow{
		row("Adds", "additions that made an item dirty, including retries", adds),
		row("Deduplicated", "additions that caused no further attempt", func(s sample) uint64 { return s.Deduplicated }),
		row("Rejected", "additions that a shutdown prevented", func(s sample) uint64 { return s.Rejected }),
		row("Completed", "attempts that ended, whatever their result", completed),
		row("Succeeded", "attempts that a Runner or Pop saw succeed", func(s sample) uint64 { return s.Succeeded }),
		row("Retries", "failures that led to a retry", func(s sample) uint64 { return s.Retries }),
		row("Postponed", "attempts that returned RetryAfter", func(s sample) uint64 { return s.Postponed }),
		row("Discarded", "failures that will not be retried", func(s sample) uint64 { return s.Discarded }),
		row("Unmatched Dones", "calls to Done without a Get", func(s sample) uint64 { return s.UnmatchedDones }),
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
}

// Figures returns the figures for the queue's page.
func (qr *queueReport) Figures() []figure {
	// The rates share a scale, to show whether the workers are keeping up.
	addRates := qr.observation.rateSeries(adds)
	completionRates := qr.observation.rateSeries(completed)
	top := max(addRates.peak(), completionRates.peak())

	return []figure{
		qr.gaugeFigure("Ready", func(s sample) int { return s.Ready }),
		qr.gaugeFigure("Processing", func(s sample) int { return s.Processing }),
		rateFigure("Adds/s", qr.AddRate(), addRates, top),
		rateFigure("Completed/s", qr.CompletionRate(), completionRates, top),
		qr.gaugeFigure("Scheduled", func(s sample) int { return s.Scheduled }),
		qr.gaugeFigure("Delayed", func(s sample) int { return s.Delayed }),
		qr.gaugeFigure("Failing", func(s sample) int { return s.Failing }),
		qr.gaugeFigure("Persistently failing", func(s sample) int { return s.PersistentlyFailing }),
	}
}

func (qr *queueReport) gaugeFigure(name string, gauge func(sample) int) figure {
	values := qr.observation.gaugeSeries(func(s sample) float64 { return float64(gauge(s)) })
	return figure{
		Name:  name,
		Value: qr.Gauge(gauge(qr.observation.current)),
		Peak:  qr.Gauge(int(values.peak())),
		Chart: values.draw(values.peak()),
	}
}

func rateFigure(name, value string, rates series, top float64) figure {
	f := figure{Name: name, Value: value, Chart: rates.draw(top)}
	if len(rates) > 0 {
		f.Peak = formatRate(rates.peak())
	}
	return f
}

const (
	// columnPeriod is the time that one column of a chart covers. It is longer
	// than sampleInterval so that a late sample does not leave a gap.
	columnPeriod = 2 * sampleInterval

	// The size of a chart in SVG units. Each column is one unit wide.
	chartWidth  = int(retention / columnPeriod)
	chartHeight = 28
)

// A series maps the columns of a chart to their values. Columns without data are
// absent, and the last column is the present.
type series map[int]float64

// peak returns the greatest value, or zero if there is none.
func (s series) peak() float64 {
	var peak float64
	for _, v := range s {
		peak = max(peak, v)
	}
	return peak
}

// column returns the column that s belongs to, and reports whether the column is
// on the chart. Columns start at fixed times, so a chart keeps its shape as it
// scrolls.
func (o *observation) column(s sample) (int, bool) {
	age := o.current.at.Truncate(columnPeriod).Sub(s.at.Truncate(columnPeriod))
	age = max(age, 0) // the wall clock may have been set back
	x := chartWidth - 1 - int(age/columnPeriod)
	return x, x >= 0
}

// gaugeSeries returns the peak of a gauge in each column.
func (o *observation) gaugeSeries(gauge func(sample) float64) series {
	values := series{chartWidth - 1: gauge(o.current)}
	for _, s := range o.samples {
		if x, ok := o.column(s); ok {
			values[x] = max(values[x], gauge(s))
		}
	}
	return values
}

// rateSeries returns the rate of a counter between adjacent columns.
func (o *observation) rateSeries(c counter) series {
	latest := make(map[int]sample)
	for _, s := range o.samples {
		if x, ok := o.column(s); ok {
			latest[x] = s
		}
	}

	rates := make(series)
	for x, to := range latest {
		if from, ok := latest[x-1]; ok {
			rates[x] = c.rate(from, to)
		}
	}
	return rates
}

// A chart is a bar chart in SVG.
type chart struct {
	Width, Height int
	Path          string
}

// draw draws s on a vertical scale from zero to top. A value of zero appears as
// a thin line, which distinguishes it from missing data.
func (s series) draw(top float64) chart {
	var heights [chartWidth]int
	for x, v := range s {
		heights[x] = 1
		if v > 0 {
			heights[x] += int(math.Ceil(v / top * (chartHeight - 1)))
		}
	}

	// Trace the outline of the bars from left to right.
	var path strings.Builder
	fmt.Fprintf(&path, "M0 %d", chartHeight)
	previous := 0
	for x, height := range heights {
		if height != previous {
			fmt.Fprintf(&path, "H%dV%d", x, chartHeight-height)
		}
		previous = height
	}
	fmt.Fprintf(&path, "H%dV%dZ", chartWidth, chartHeight)

	return chart{Width: chartWidth, Height: chartHeight, Path: path.String()}
}
