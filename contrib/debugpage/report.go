package debugpage

import (
	"cmp"
	"slices"
	"sync"
	"time"
)

// A report is the data behind a response, in either HTML or JSON. The package
// documentation describes its fields and those of the types it contains.
type report struct {
	Title      string             `json:"title"`
	At         time.Time          `json:"at"`
	StuckAfter duration           `json:"stuckAfterSeconds"`
	Paused     list[*queueReport] `json:"paused"`
	Stalled    list[*queueReport] `json:"stalled"`
	Stuck      list[itemReport]   `json:"stuck"`
	Failing    list[itemReport]   `json:"failing"`
	Postponed  list[itemReport]   `json:"postponed"`
	Queues     list[*queueReport] `json:"queues"`

	params   requestParams
	selected []*queueReport // like Queues.Items, but not truncated
}

// A queueReport describes one queue in a report.
type queueReport struct {
	Name       string  `json:"name"`
	ShutDown   bool    `json:"shutDown"`
	Paused     bool    `json:"paused"`
	Stalled    verdict `json:"stalled"`
	Stuck      verdict `json:"stuck"`
	Postponing verdict `json:"postponing"`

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
	snapshot    func() snapshot // expensive, so it is taken on demand and only once
}

// A counterReport is the value of a Stats counter and its recent rate.
type counterReport struct {
	Total     uint64   `json:"total"`
	PerSecond *float64 `json:"perSecond"` // nil until there are two samples
}

// A contentsReport lists a queue's items by state.
type contentsReport struct {
	Processing list[itemReport] `json:"processing"`
	Ready      list[itemReport] `json:"ready"`
	Waiting    list[itemReport] `json:"waiting"`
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
	noItems := newList[itemReport](nil, 0)
	r := &report{
		Title:      cmp.Or(p.Title, "Queues"),
		At:         time.Now().UTC(),
		StuckAfter: duration(p.stuckAfter()),
		Paused:     newList(paused, maxQueues),
		Stalled:    newList(stalled, maxQueues),
		Stuck:      noItems,
		Failing:    noItems,
		Postponed:  noItems,
		Queues:     newList(selected, maxQueues),
		params:     params,
		selected:   selected,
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

	qr := &queueReport{
		Name:       o.name,
		ShutDown:   o.queue.ShuttingDown(),
		Paused:     now.Paused,
		Stalled:    o.stalled(),
		Stuck:      o.stuck(stuckAfter),
		Postponing: o.recentlyPostponed(),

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
		snapshot:    sync.OnceValue(func() snapshot { return o.queue.snapshot(stuckAfter) }),
	}

	// The counter misses an item that was postponed before the baseline and is
	// still delayed. A snapshot finds it.
	if !qr.Postponing.Confirmed() && qr.hasPostponedItems() {
		qr.Postponing = verdictYes
	}
	return qr
}

// hasPostponedItems reports whether RetryAfter is delaying any item. It avoids
// taking a snapshot if the Stats rule that out.
func (qr *queueReport) hasPostponedItems() bool {
	if qr.Delayed == 0 || qr.Postponed.Total == 0 {
		return false
	}
	postponed := qr.snapshot().postponed
	return postponed.len+postponed.unlisted > 0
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
	case qr.Stuck.Confirmed():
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

func oldestFirst(a, b itemReport) int       { return cmp.Compare(b.Age, a.Age) }
func mostFailuresFirst(a, b itemReport) int { return cmp.Compare(b.Failures, a.Failures) }
func soonestFirst(a, b itemReport) int      { return cmp.Compare(a.DueIn, b.DueIn) }

// listProblems collects the stuck, failing and postponed items of all selected
// queues, including the queues beyond the limit.
func (r *report) listProblems() {
	filter := r.params.KeyFilter
	limit := r.params.problemLimit()
	for _, qr := range r.selected {
		if !qr.Stuck.Confirmed() && qr.Failing == 0 && !qr.hasPostponedItems() {
			continue
		}
		s := qr.snapshot()
		r.Stuck.merge(listItems(qr.Name, s.stuck, filter, limit), limit, oldestFirst)
		r.Failing.merge(listItems(qr.Name, s.failing, filter, limit), limit, mostFailuresFirst)
		r.Postponed.merge(listItems(qr.Name, s.postponed, filter, limit), limit, soonestFirst)
	}
}

// listContents lists the items of the queues that are shown. To bound the size
// of the response, a search across queues yields at most maxLimit items in all.
func (r *report) listContents() {
	remaining := maxLimit
	take := func(qr *queueReport, items lazyItems) list[itemReport] {
		l := listItems(qr.Name, items, r.params.KeyFilter, min(r.params.listLimit(), remaining))
		if r.params.Queue == "" {
			remaining -= len(l.Items)
		}
		return l
	}

	for _, qr := range r.Queues.Items {
		s := qr.snapshot()
		qr.Contents = &contentsReport{
			Processing: take(qr, s.processing),
			Ready:      take(qr, s.ready),
			Waiting:    take(qr, s.waiting),
		}
	}
}

// notFound reports whether the request names a queue that does not exist.
func (r *report) notFound() bool {
	return r.params.Queue != "" && len(r.selected) == 0
}
