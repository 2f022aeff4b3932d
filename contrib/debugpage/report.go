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
	Title      string       `json:"title"`
	At         time.Time    `json:"at"`
	StuckAfter duration     `json:"stuckAfterSeconds"`
	Paused     list[*queue] `json:"paused"`
	Stalled    list[*queue] `json:"stalled"`
	Stuck      list[item]   `json:"stuck"`
	Failing    list[item]   `json:"failing"`
	Postponed  list[item]   `json:"postponed"`
	Queues     list[*queue] `json:"queues"`

	Query    query    `json:"-"`
	selected []*queue // like Queues.Items, but not truncated
}

// A queue describes one queue in a report.
type queue struct {
	Name       string `json:"name"`
	ShutDown   bool   `json:"shutDown"`
	Paused     bool   `json:"paused"`
	Stalled    bool   `json:"stalled"`
	Stuck      *bool  `json:"stuck"` // nil if unknown
	Postponing bool   `json:"postponing"`

	Oldest     duration `json:"oldestSeconds,omitempty"`
	Unfinished duration `json:"unfinishedSeconds"`
	Ready      int      `json:"ready"`
	Processing int      `json:"processing"`
	Scheduled  int      `json:"scheduled"`
	Delayed    int      `json:"delayed"`
	Failing    int      `json:"failing"`

	Adds           counter  `json:"adds"`
	Deduplicated   counter  `json:"deduplicated"`
	Rejected       counter  `json:"rejected"`
	Completed      counter  `json:"completed"`
	Succeeded      counter  `json:"succeeded"`
	Retries        counter  `json:"retries"`
	Postponed      counter  `json:"postponed"`
	Discarded      counter  `json:"discarded"`
	UnmatchedDones counter  `json:"unmatchedDones"`
	RatePeriod     duration `json:"rateSeconds"`

	Contents *contents `json:"keys,omitempty"`

	observation observation
	snapshot    func() snapshot // expensive, so it is taken on demand and only once
}

// A counter is the value of a Stats counter and its recent rate.
type counter struct {
	Total     uint64   `json:"total"`
	PerSecond *float64 `json:"perSecond"` // nil until there are two samples
}

// contents lists a queue's items by state.
type contents struct {
	Processing list[item] `json:"processing"`
	Ready      list[item] `json:"ready"`
	Waiting    list[item] `json:"waiting"`
}

// report samples the queues and describes those that params selects.
func (p *Page) report(params query) *report {
	observations := p.observe()

	var selected, paused, stalled []*queue
	for _, o := range observations {
		if !params.selects(o.name) {
			continue
		}
		q := describe(o, p.stuckAfter())
		selected = append(selected, q)
		if q.Paused {
			paused = append(paused, q)
		}
		if q.Stalled {
			stalled = append(stalled, q)
		}
	}
	slices.SortStableFunc(selected, mostUrgentFirst)

	maxQueues := params.listLimit()
	if params.Queue != "" {
		maxQueues = len(selected) // several names can have the same escaped form
	}
	noItems := newList[item](params, nil, 0)
	r := &report{
		Title:      cmp.Or(p.Title, "Queues"),
		At:         time.Now().UTC(),
		StuckAfter: duration(p.stuckAfter()),
		Paused:     newList(params, paused, maxQueues),
		Stalled:    newList(params, stalled, maxQueues),
		Stuck:      noItems,
		Failing:    noItems,
		Postponed:  noItems,
		Queues:     newList(params, selected, maxQueues),
		Query:      params,
		selected:   selected,
	}
	r.Queues.Total = len(observations)

	r.listProblems()
	if params.Queue != "" || params.Key != "" {
		r.listContents()
	}
	return r
}

// describe turns an observation into the description of a queue.
func describe(o observation, stuckAfter time.Duration) *queue {
	now := o.current
	before, period := o.baseline()
	newCounter := func(from, to uint64) counter {
		if period == 0 {
			return counter{Total: to}
		}
		perSecond := rate(from, to, period)
		return counter{Total: to, PerSecond: &perSecond}
	}

	q := &queue{
		Name:     o.name,
		ShutDown: o.source.ShuttingDown(),
		Paused:   now.Paused,

		Oldest:     duration(now.LongestProcessing),
		Unfinished: duration(now.UnfinishedWork),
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
		snapshot:    sync.OnceValue(func() snapshot { return o.source.snapshot(stuckAfter) }),
	}

	q.Stalled = !q.ShutDown && o.stalled()
	if o.canDetectStuck(stuckAfter) {
		stuck := now.LongestProcessing >= stuckAfter
		q.Stuck = &stuck
	}

	// A snapshot identifies a postponed item only while it is delayed. During
	// its next attempt, the rising counter is the only evidence.
	hasWork := now.Ready+now.Processing+now.Delayed > 0
	recentlyPostponed := hasWork && now.Postponed > before.Postponed
	q.Postponing = recentlyPostponed || q.hasPostponedItems()
	return q
}

// hasPostponedItems reports whether RetryAfter is delaying any item. It avoids
// taking a snapshot if the Stats rule that out.
func (q *queue) hasPostponedItems() bool {
	if q.Delayed == 0 || q.Postponed.Total == 0 {
		return false
	}
	postponed := q.snapshot().postponed
	return postponed.len+postponed.unlisted > 0
}

// IsStuck reports whether the queue is known to have a stuck item.
func (q *queue) IsStuck() bool {
	return q.Stuck != nil && *q.Stuck
}

// A severity ranks the worst problem that a queue has.
type severity int

const (
	severityNone severity = iota
	severityRetrying
	severityStuck
	severityHalted
)

func (q *queue) severity() severity {
	switch {
	case q.Paused || q.Stalled:
		return severityHalted
	case q.IsStuck():
		return severityStuck
	case q.Failing > 0 || q.Postponing:
		return severityRetrying
	default:
		return severityNone
	}
}

func mostUrgentFirst(a, b *queue) int {
	if a.severity() == severityStuck && b.severity() == severityStuck {
		return cmp.Compare(b.Oldest, a.Oldest)
	}
	return cmp.Compare(b.severity(), a.severity())
}

func oldestFirst(a, b item) int       { return cmp.Compare(b.Age, a.Age) }
func mostFailuresFirst(a, b item) int { return cmp.Compare(b.Failures, a.Failures) }
func soonestFirst(a, b item) int      { return cmp.Compare(a.DueIn, b.DueIn) }

// listProblems collects the stuck, failing and postponed items of all selected
// queues, including the queues beyond the limit.
func (r *report) listProblems() {
	limit := r.Query.problemLimit()
	for _, q := range r.selected {
		if !q.IsStuck() && q.Failing == 0 && !q.hasPostponedItems() {
			continue
		}
		s := q.snapshot()
		r.Stuck.merge(listItems(r.Query, q.Name, s.stuck, limit), limit, oldestFirst)
		r.Failing.merge(listItems(r.Query, q.Name, s.failing, limit), limit, mostFailuresFirst)
		r.Postponed.merge(listItems(r.Query, q.Name, s.postponed, limit), limit, soonestFirst)
	}
}

// listContents lists the items of the queues that are shown. To bound the size
// of the response, a search across queues yields at most maxLimit items in all.
func (r *report) listContents() {
	remaining := maxLimit
	take := func(q *queue, items lazyItems) list[item] {
		l := listItems(r.Query, q.Name, items, min(r.Query.listLimit(), remaining))
		if r.Query.Queue == "" {
			remaining -= len(l.Items)
		}
		return l
	}

	for _, q := range r.Queues.Items {
		s := q.snapshot()
		q.Contents = &contents{
			Processing: take(q, s.processing),
			Ready:      take(q, s.ready),
			Waiting:    take(q, s.waiting),
		}
	}
}

// NotFound reports whether the request names a queue that does not exist.
func (r *report) NotFound() bool {
	return r.Query.Queue != "" && len(r.selected) == 0
}
