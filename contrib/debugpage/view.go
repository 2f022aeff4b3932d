package debugpage

import "time"

// This file has the types and methods that only the HTML template uses.

// view is a queue and the report that it is in.
type view struct {
	Queue queue
	*report
}

// label returns a name as an item, since names are shown like keys.
func label(name string) item {
	head, bytes := cut(name)
	return item{Key: head, KeyBytes: bytes}
}

// Late reports whether a key is stuck, as far as that is known.
func (q queue) Late() bool { return q.Stuck != nil && *q.Stuck }

// Age returns how long the oldest key has been processed.
func (q queue) Age() string {
	switch {
	case q.Oldest != nil:
		return q.Oldest.String()
	case q.Processing > 0:
		return "unknown"
	}
	return "–"
}

// Rate returns how fast the counter rises.
func (c counter) Rate() string {
	if c.PerSecond == nil {
		return "–"
	}
	return perSecond(*c.PerSecond)
}

// Due returns when an item is due, or what it does if it does not wait.
func (it item) Due() string {
	switch {
	case it.Processing:
		return "processing"
	case *it.In == 0:
		return "ready"
	}
	return "in " + it.In.String()
}

// figure is a value with its chart.
type figure struct {
	Name, Value string
	Chart       chart
	Max         string // the highest value in the chart
	Stuck       bool
}

func newFigure(name, value string, c chart, text func(float64) string) figure {
	f := figure{Name: name, Value: value, Chart: c, Max: "no data yet"}
	if c.Blank < c.Width {
		f.Max = "max " + text(c.Max)
	}
	return f
}

// Figures returns the figures for the queue's own page.
func (q queue) Figures() []figure {
	count := func(v float64) string { return grouped(int(v)) }
	age := func(v float64) string { return seconds(v * float64(time.Second)).String() }
	oldest := newFigure("Oldest in processing", q.Age(), q.Charts.Oldest, age)
	oldest.Stuck = q.Late()
	return []figure{
		oldest,
		newFigure("Processing", grouped(q.Processing), q.Charts.Processing, count),
		newFigure("Ready", grouped(q.Ready), q.Charts.Ready, count),
		newFigure("Waiting", grouped(q.Waiting), q.Charts.Waiting, count),
		newFigure("Failing", grouped(q.Failing), q.Charts.Failing, count),
		newFigure("Adds per second", q.Adds.Rate(), q.Charts.Adds, perSecond),
		newFigure("Done per second", q.Dones.Rate(), q.Charts.Dones, perSecond),
	}
}

// explained is a counter with its meaning.
type explained struct {
	Name, Meaning string
	counter
}

// Counters returns the counters for the queue's own page.
func (q queue) Counters() []explained {
	return []explained{
		{"Adds", "additions, retries included, that were neither merged nor dropped", q.Adds},
		{"Merged", "additions that were merged with an earlier one", q.Merged},
		{"Done", "keys that have been processed, successfully or not", q.Dones},
		{"Succeeded", "keys that Run has processed successfully", q.Succeeded},
		{"Retries", "failures after which a retry was scheduled", q.Retries},
		{"Given up", "keys that Run has given up", q.GivenUp},
		{"Dropped", "additions that were dropped because the queue was shut down", q.Dropped},
		{"Stray Dones", "calls of Done for keys that were not processing: a bug in the program", q.StrayDones},
	}
}

// named is a list of keys with its heading.
type named struct {
	Name, Order string
	List        list[item]
	Unlisted    bool // only the number of keys is known
}

// Lists returns the lists of keys of the queue.
func (q queue) Lists() []named {
	processing := named{Name: "Processing", Order: "oldest first"}
	if q.Keys.Processing != nil {
		processing.List = *q.Keys.Processing
	} else {
		processing.List.Total, processing.List.Matching, processing.Unlisted = q.Processing, q.Processing, q.Processing > 0
	}
	return []named{
		processing,
		{"Waiting", "soonest first", q.Keys.Waiting, false},
		{"Ready", "next first", q.Keys.Ready, false},
	}
}

// Matching returns how many keys match.
func (k *keys) Matching() int {
	n := k.Ready.Matching + k.Waiting.Matching
	if k.Processing != nil {
		n += k.Processing.Matching
	}
	return n
}
