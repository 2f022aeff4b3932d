package debugpage

import (
	"cmp"
	"slices"
	"time"
)

// A report is the data behind a response, in either HTML or JSON. The package
// documentation describes the fields of a report and of the types nested in it.
type report struct {
	Title          string             `json:"title"`
	At             time.Time          `json:"at"`
	StuckAfter     duration           `json:"stuckAfterSeconds"`
	PausedQueues   list[*queueReport] `json:"pausedQueues"`
	StalledQueues  list[*queueReport] `json:"stalledQueues"`
	StuckItems     list[item]         `json:"stuckItems"`
	FailingItems   list[item]         `json:"failingItems"`
	PostponedItems list[item]         `json:"postponedItems"`
	Queues         list[*queueReport] `json:"queues"`

	Params   requestParams  `json:"-"`
	selected []*queueReport // like Queues.Items, but not truncated
}

// A queueReport describes one queue in a report.
type queueReport struct {
	Name          string  `json:"name"`
	StatsOnly     bool    `json:"statsOnly,omitempty"`
	ShutDown      bool    `json:"shutDown"`
	Paused        bool    `json:"paused"`
	Stalled       verdict `json:"stalled"`
	HasStuckItems verdict `json:"hasStuckItems"`
	Postponing    verdict `json:"postponing"`

	LongestProcessing duration `json:"longestProcessingSeconds,omitempty"`
	UnfinishedWork    duration `json:"unfinishedWorkSeconds,omitempty"`

	Ready      int `json:"ready"`
	Processing int `json:"processing"`
	Scheduled  int `json:"scheduled"`
	Delayed    int `json:"delayed"`
	Failing    int `json:"failing"`

	Adds           counterReport `json:"adds"`
	Deduplicated   counterReport `json:"deduplicated"`
	Rejected       counterReport `json:"rejected"`
	Completed      counterReport `json:"completed"`
	Succeeded      counterReport `json:"succeeded"`
	Retries        counterReport `json:"retries"`
	Postponed      counterReport `json:"postponed"`
	Discarded      counterReport `json:"discarded"`
	UnmatchedDones counterReport `json:"unmatchedDones"`
	RatePeriod     duration      `json:"ratePeriodSeconds"`

	Contents *contentsReport `json:"contents,omitempty"`

	observation observation
}

// A counterReport is the value of a Stats counter and its recent rate.
type counterReport struct {
	Total     uint64   `json:"total"`
	PerSecond *float64 `json:"perSecond"` // nil without an earlier sample within rateWindow
}

// A contentsReport lists a queue's items by state.
type contentsReport struct {
	Processing list[item] `json:"processing"`
	Ready      list[item] `json:"ready"`
	Waiting    list[item] `json:"waiting"`
}

// buildReport samples the queues and describes those that params selects.
func (p *Page) buildReport(params requestParams) *report {
	observations := p.observe()

	var selected, paused, stalled []*queueReport
	for _, o := range observations {
		if !params.selects(o.name) {
			continue
		}
		qr := newQueueReport(o, p.stuckAfter())
		selected = append(selected, qr)
		if qr.Paused {
			paused = append(paused, qr)
		}
		if qr.Stalled.Confirmed() {
			stalled = append(stalled, qr)
		}
	}
	slices.SortStableFunc(selected, mostUrgentFirst)

	maxQueues := params.listLimit()
	if params.Queue != "" {
		maxQueues = len(selected) // several names can have the same escaped form
	}
	noItems := newList[item](nil, params, 0)
	r := &report{
		Title:          cmp.Or(p.Title, "Queues"),
		At:             time.Now().UTC(),
		StuckAfter:     duration(p.stuckAfter()),
		PausedQueues:   newList(paused, params, maxQueues),
		StalledQueues:  newList(stalled, params, maxQueues),
		StuckItems:     noItems,
		FailingItems:   noItems,
		PostponedItems: noItems,
		Queues:         newList(selected, params, maxQueues),
		Params:         params,
		selected:       selected,
	}
	r.Queues.Total = len(observations)

	r.listProblems()
	if params.Queue != "" || params.KeyFilter != "" {
		r.listContents()
	}
	return r
}

// newQueueReport derives a queue's rates and problems from an observation.
func newQueueReport(o observation, stuckAfter time.Duration) *queueReport {
	now := o.current
	before, period := o.baseline()
	newCounter := func(from, to uint64) counterReport {
		if period == 0 {
			return counterReport{Total: to}
		}
		perSecond := rate(from, to, period)
		return counterReport{Total: to, PerSecond: &perSecond}
	}

	_, statsOnly := o.queue.(statsAdapter)
	return &queueReport{
		Name:          o.name,
		StatsOnly:     statsOnly,
		ShutDown:      o.queue.ShuttingDown(),
		Paused:        now.Paused,
		Stalled:       o.stalled(),
		HasStuckItems: o.stuck(stuckAfter),
		Postponing:    o.postponing(),

		LongestProcessing: duration(now.LongestProcessing),
		UnfinishedWork:    duration(now.UnfinishedWork),

		Ready:      now.Ready,
		Processing: now.Processing,
		Scheduled:  now.Scheduled,
		Delayed:    now.Delayed,
		Failing:    now.Failing,

		Adds:           newCounter(before.Adds, now.Adds),
		Deduplicated:   newCounter(before.Deduplicated, now.Deduplicated),
		Rejected:       newCounter(before.Rejected, now.Rejected),
		Completed:      newCounter(before.Completed, now.Completed),
		Succeeded:      newCounter(before.Succeeded, now.Succeeded),
		Retries:        newCounter(before.Retries, now.Retries),
		Postponed:      newCounter(before.Postponed, now.Postponed),
		Discarded:      newCounter(before.Discarded, now.Discarded),
		UnmatchedDones: newCounter(before.UnmatchedDones, now.UnmatchedDones),
		RatePeriod:     duration(period),

		observation: o,
	}
}

// A severity ranks the worst problem that a queue has.
type severity int

const (
	severityNone severity = iota
	severityRetrying
	severityStuck
	severityHalted
)

func (qr *queueReport) severity() severity {
	switch {
	case qr.Paused || qr.Stalled.Confirmed():
		return severityHalted
	case qr.HasStuckItems.Confirmed():
		return severityStuck
	case qr.Failing > 0 || qr.Postponing.Confirmed():
		return severityRetrying
	default:
		return severityNone
	}
}

func mostUrgentFirst(a, b *queueReport) int {
	if a.severity() == severityStuck && b.severity() == severityStuck {
		return cmp.Compare(b.LongestProcessing, a.LongestProcessing)
	}
	return cmp.Compare(b.severity(), a.severity())
}

func oldestFirst(a, b item) int       { return cmp.Compare(b.Age, a.Age) }
func mostFailuresFirst(a, b item) int { return cmp.Compare(b.Failures, a.Failures) }
func soonestFirst(a, b item) int      { return cmp.Compare(a.DueIn, b.DueIn) }

// listProblems collects the stuck, failing and postponed items of all selected
// queues, including the queues beyond the limit.
func (r *report) listProblems() {
	limit := r.Params.problemLimit()
	for _, qr := range r.selected {
		mayHaveFailing := qr.Failing > 0 || qr.StatsOnly
		if !qr.HasStuckItems.Confirmed() && !mayHaveFailing && !qr.observation.mayHavePostponedItems() {
			continue
		}

		s := qr.observation.snapshot()
		take := func(items lazyItems) list[item] { return listItems(qr.Name, items, r.Params, limit) }
		r.StuckItems.merge(take(s.stuck), limit, oldestFirst)
		r.FailingItems.merge(take(s.failing), limit, mostFailuresFirst)
		r.PostponedItems.merge(take(s.postponed), limit, soonestFirst)
	}
}

// listContents lists the items of the queues that are shown. To bound the size
// of the response, a search across queues yields at most maxLimit items in all.
func (r *report) listContents() {
	remaining := maxLimit
	take := func(qr *queueReport, items lazyItems) list[item] {
		l := listItems(qr.Name, items, r.Params, min(r.Params.listLimit(), remaining))
		if r.Params.Queue == "" {
			remaining -= len(l.Items)
		}
		return l
	}

	for _, qr := range r.Queues.Items {
		s := qr.observation.snapshot()
		qr.Contents = &contentsReport{
			Processing: take(qr, s.processing),
			Ready:      take(qr, s.ready),
			Waiting:    take(qr, s.waiting),
		}
	}
}

// NotFound reports whether the request names a queue that does not exist.
func (r *report) NotFound() bool {
	return r.Params.Queue != "" && len(r.selected) == 0
}
