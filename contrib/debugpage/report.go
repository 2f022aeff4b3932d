package debugpage

import (
	"cmp"
	"errors"
	"slices"
	"sort"
	"strings"
	"sync"
	"time"
)

// report is the answer to a query, for JSON and for the HTML template.
type report struct {
	Title      string      `json:"title"`
	At         time.Time   `json:"at"`
	StuckAfter seconds     `json:"stuckAfterSeconds"`
	Stuck      *list[item] `json:"stuck,omitempty"`
	Failing    list[item]  `json:"failing"`
	Queues     list[queue] `json:"queues"`
	Query      query       `json:"-"`
	Unknown    int         `json:"-"` // queues of which it is not known whether a key is stuck
}

// list is the beginning of a list.
type list[E any] struct {
	Total    int `json:"total"`
	Matching int `json:"matching"` // how many match the filter
	Items    []E `json:"items"`    // the first of those
}

// Left returns how many match and are not in Items.
func (l list[E]) Left() int { return l.Matching - len(l.Items) }

// item is a key.
type item struct {
	Queue      string   `json:"queue,omitempty"`
	Key        string   `json:"key"`
	KeyBytes   int      `json:"keyBytes,omitempty"`
	Position   int      `json:"position,omitempty"`
	For        *seconds `json:"forSeconds,omitempty"`
	In         *seconds `json:"inSeconds,omitempty"`
	Failures   int      `json:"failures,omitempty"`
	Error      string   `json:"error,omitempty"`
	Stuck      bool     `json:"stuck,omitempty"`
	Processing bool     `json:"processing,omitempty"`
}

type queue struct {
	Name       string   `json:"name"`
	ShutDown   bool     `json:"shutDown"`
	Paused     bool     `json:"paused"`
	Stuck      *bool    `json:"stuck"` // nil if that is not known
	Oldest     *seconds `json:"oldestSeconds"`
	Unfinished seconds  `json:"unfinishedSeconds"`
	Ready      int      `json:"ready"`
	Processing int      `json:"processing"`
	Waiting    int      `json:"waiting"`
	Failing    int      `json:"failing"`
	Adds       counter  `json:"adds"`
	Merged     counter  `json:"merged"`
	Dones      counter  `json:"dones"`
	Succeeded  counter  `json:"succeeded"`
	Retries    counter  `json:"retries"`
	GivenUp    counter  `json:"givenUp"`
	Dropped    counter  `json:"dropped"`
	StrayDones counter  `json:"strayDones"`
	RateOver   seconds  `json:"rateSeconds"`
	Keys       *keys    `json:"keys,omitempty"`
	History    []point  `json:"history,omitempty"`
	ReadyChart *chart   `json:"-"` // on the first page
	Charts     *charts  `json:"-"` // on the queue's own page
}

type charts struct{ Oldest, Processing, Ready, Waiting, Failing, Adds, Dones chart }

type counter struct {
	Total     uint64   `json:"total"`
	PerSecond *float64 `json:"perSecond"`
}

type keys struct {
	Processing *list[item] `json:"processing"` // nil if the queue reports only how many there are
	Ready      list[item]  `json:"ready"`
	Waiting    list[item]  `json:"waiting"`
}

// point is a sample.
type point struct {
	Ago        seconds  `json:"agoSeconds"`
	Oldest     *seconds `json:"oldestSeconds"`
	Ready      int      `json:"ready"`
	Processing int      `json:"processing"`
	Waiting    int      `json:"waiting"`
	Failing    int      `json:"failing"`
	Adds       uint64   `json:"adds"`
	Dones      uint64   `json:"dones"`
}

var errNoQueue = errors.New("there is no queue with this name: it was removed or garbage-collected")

// report answers a query. The answer does not keep queues alive.
func (p *Page) report(q query) (*report, error) {
	r := &report{Title: cmp.Or(p.Title, "Queues"), At: time.Now().UTC(), StuckAfter: seconds(p.stuckAfter()), Query: q}
	all := p.observe()
	r.Queues = list[queue]{Total: len(all), Items: []queue{}}
	all = slices.DeleteFunc(all, func(o observation) bool { return !q.selects(o.name) })
	if q.Queue != "" && len(all) == 0 {
		return r, errNoQueue
	}
	r.Queues.Matching = len(all)
	slices.SortStableFunc(all, func(a, b observation) int { return cmp.Compare(p.stuckFor(b), p.stuckFor(a)) })

	f := &filter{key: q.Key, limit: q.Limit, top: q.Top, room: maxLimit, stuck: p.stuckAfter()}
	r.Failing.Items = []item{}
	if q.Queue == "" {
		r.Stuck = &list[item]{Items: []item{}}
	} else {
		f.room = len(all) * 3 * maxLimit // enough for all lists
	}
	for i := range all {
		o := &all[i]
		contents := sync.OnceValue(o.source.contents) // not called if no keys are shown
		if r.Stuck != nil && p.stuckFor(*o) > 0 {
			f.addStuck(r.Stuck, o.name, contents().processing)
		}
		if o.now.Failing > 0 {
			f.addFailing(&r.Failing, o.name, contents().failing)
		}
		if p.isStuck(o) == nil {
			r.Unknown++
		}
		if i < q.Limit || q.Queue != "" {
			r.Queues.Items = append(r.Queues.Items, p.describe(o, q, f, contents))
		}
	}
	return r, nil
}

// selects reports whether the queue called name is to be shown.
func (q query) selects(name string) bool {
	if q.Queue != "" {
		return name == q.Queue || plain(name) == q.Queue
	}
	return contains(name, q.Name)
}

// stuckFor returns how long the oldest key has been processed, or 0 if it is not stuck.
func (p *Page) stuckFor(o observation) time.Duration {
	if o.now.LongestProcessing < p.stuckAfter() {
		return 0
	}
	return o.now.LongestProcessing
}

// isStuck reports whether a key of the queue is stuck, or nil if that is not known. It is known if the queue
// tells ages, or was idle at a time since when no key can have become stuck.
func (p *Page) isStuck(o *observation) *bool {
	stuck := p.stuckFor(*o) > 0
	known := func(s sample) bool {
		return s.LongestProcessing > 0 || s.Processing == 0 && o.now.at-s.at < p.stuckAfter()
	}
	if known(o.now) || slices.ContainsFunc(o.samples, known) {
		return &stuck
	}
	return nil
}

func (p *Page) describe(o *observation, q query, f *filter, contents func() contents) queue {
	from, over := o.minuteAgo()
	count := func(of func(sample) uint64) counter {
		c := counter{Total: of(o.now)}
		if over > 0 {
			rate := rise(of(from), of(o.now)) / over.Seconds()
			c.PerSecond = &rate
		}
		return c
	}
	d := queue{
		Name: o.name, ShutDown: o.shutDown, Paused: o.now.Paused, Stuck: p.isStuck(o),
		Oldest: o.now.oldest(), Unfinished: seconds(o.now.UnfinishedWork),
		Ready: o.now.Ready, Processing: o.now.Processing, Waiting: o.now.Scheduled + o.now.Delayed, Failing: o.now.Failing,
		Adds:       count(adds),
		Merged:     count(func(s sample) uint64 { return s.Deduplicated }),
		Dones:      count(dones),
		Succeeded:  count(func(s sample) uint64 { return s.Succeeded }),
		Retries:    count(func(s sample) uint64 { return s.Retries }),
		GivenUp:    count(func(s sample) uint64 { return s.Discarded }),
		Dropped:    count(func(s sample) uint64 { return s.Rejected }),
		StrayDones: count(func(s sample) uint64 { return s.UnmatchedDones }),
		RateOver:   seconds(over),
	}
	if q.Queue != "" || q.Key != "" {
		d.Keys = f.keys(contents())
	}
	if q.Queue == "" {
		c := draw(o.columns(ready))
		d.ReadyChart = &c
	} else {
		d.Charts, d.History = o.charts(), o.history()
	}
	return d
}

func ready(s sample) float64 { return float64(s.Ready) }
func adds(s sample) uint64   { return s.Adds }
func dones(s sample) uint64  { return s.Completed }

func (o *observation) charts() *charts {
	added, done := o.rates(adds), o.rates(dones)
	top := max(added.highest(), done.highest()) // so that one sees whether the workers keep up
	return &charts{
		Oldest:     draw(o.columns(func(s sample) float64 { return s.LongestProcessing.Seconds() })),
		Processing: draw(o.columns(func(s sample) float64 { return float64(s.Processing) })),
		Ready:      draw(o.columns(ready)),
		Waiting:    draw(o.columns(func(s sample) float64 { return float64(s.Scheduled + s.Delayed) })),
		Failing:    draw(o.columns(func(s sample) float64 { return float64(s.Failing) })),
		Adds:       drawTo(added, top),
		Dones:      drawTo(done, top),
	}
}

func (o *observation) history() []point {
	all := make([]point, len(o.samples))
	for i, s := range o.samples {
		all[i] = point{seconds(max(0, o.now.at-s.at)), s.oldest(), s.Ready, s.Processing, s.Scheduled + s.Delayed, s.Failing, s.Adds, s.Completed}
	}
	return all
}

// oldest returns how long the oldest key has been processed, or nil if there is none, or its age is
// not known.
func (s *sample) oldest() *seconds {
	if s.LongestProcessing == 0 {
		return nil
	}
	d := seconds(s.LongestProcessing)
	return &d
}

// filter selects the keys of a report.
type filter struct {
	key   string
	limit int           // for each list of a queue
	top   int           // for the lists of what is stuck or fails
	room  int           // for all remaining lists together
	stuck time.Duration // a key is stuck if it has been processed for this long
}

func (f *filter) keys(c contents) *keys {
	var k keys
	if c.processing.at != nil {
		processing := f.take(c.processing, f.setAge)
		k.Processing = &processing
	}
	k.Ready = f.take(c.ready, func(it *item, i int, _ keyState) { it.Position = i + 1 })
	k.Waiting = f.take(c.waiting, setProblem)
	return &k
}

func setProblem(it *item, _ int, k keyState) {
	in := seconds(k.time)
	it.In, it.Failures, it.Processing = &in, k.failures, k.processing
	if k.err != nil {
		it.Error = firstLine(text(k.err))
	}
}

func (f *filter) setAge(it *item, _ int, k keyState) {
	if k.time > 0 {
		age := seconds(k.time)
		it.For, it.Stuck = &age, k.time >= f.stuck
	}
}

// take returns the first items of l that match, as many as the limits allow. It calls set for each.
func (f *filter) take(l keyList, set func(it *item, i int, k keyState)) list[item] {
	taken := f.pick(l, min(f.limit, f.room), set)
	f.room -= len(taken.Items)
	return taken
}

// pick returns the first n items of l that match. If all do, it reads only these.
func (f *filter) pick(l keyList, n int, set func(it *item, i int, k keyState)) list[item] {
	picked := list[item]{Total: l.n, Items: []item{}}
	for i := range l.n {
		if f.key == "" && len(picked.Items) == n {
			break
		}
		k := l.at(i)
		s := text(k.key)
		if !contains(s, f.key) {
			continue
		}
		picked.Matching++
		if len(picked.Items) < n {
			var it item
			it.Key, it.KeyBytes = cut(s)
			set(&it, i, k)
			picked.Items = append(picked.Items, it)
		}
	}
	if f.key == "" {
		picked.Matching = l.n
	}
	return picked
}

// contains reports whether part is in s, or in s as it is shown.
func contains(s, part string) bool {
	return strings.Contains(s, part) || strings.Contains(part, `\`) && strings.Contains(plain(s), part)
}

// addStuck adds the stuck keys of a queue to all, the oldest first.
func (f *filter) addStuck(all *list[item], queue string, processing keyList) {
	n := sort.Search(processing.n, func(i int) bool { return processing.at(i).time < f.stuck })
	f.addFirst(all, queue, keyList{n, processing.at}, f.setAge, func(a, b item) int { return cmp.Compare(*b.For, *a.For) })
}

// addFailing adds the failing keys of a queue to all, those with the most failures first.
func (f *filter) addFailing(all *list[item], queue string, failing keyList) {
	f.addFirst(all, queue, failing, setProblem, func(a, b item) int { return cmp.Compare(b.Failures, a.Failures) })
}

// addFirst adds those of keys that match to all. Both are in the same order, and stay so.
func (f *filter) addFirst(all *list[item], queue string, keys keyList, set func(*item, int, keyState), order func(a, b item) int) {
	found := f.pick(keys, f.top, set)
	for i := range found.Items {
		found.Items[i].Queue = queue
	}
	all.Total += found.Total
	all.Matching += found.Matching
	all.Items = append(all.Items, found.Items...)
	slices.SortStableFunc(all.Items, order)
	all.Items = all.Items[:min(len(all.Items), f.top)]
}
