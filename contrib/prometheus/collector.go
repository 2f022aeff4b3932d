package prometheus

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"example.com/typedqueue"
)

// collector has the queues that are watched in one registry.
type collector struct {
	metrics []metric // those that it collects itself

	mu     sync.Mutex        // guards queues
	queues map[string]*entry // by name
}

// entry is a queue that is watched.
type entry struct {
	name    string
	created time.Time
	queue   func() queue // returns nil if the queue has been garbage-collected

	waited, worked prometheus.Histogram // nil for a FIFO or DeltaFIFO

	reported bool // the registry has the metrics that client-go has too from somebody else
}

type queue interface {
	Stats() typedqueue.Stats
	ShuttingDown() bool
}

func (c *collector) find(name string) *entry {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.queues[name]
}

func (c *collector) add(e *entry) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if old := c.queues[e.name]; old != nil {
		if q := old.queue(); q != nil && !q.ShuttingDown() {
			return fmt.Errorf("typedqueue: another queue is called %q", e.name)
		}
	}
	if c.queues == nil {
		c.queues = make(map[string]*entry)
	}
	c.queues[e.name] = e
	return nil
}

// stats returns the Stats of all queues, and forgets those that have been garbage-collected.
func (c *collector) stats() map[*entry]typedqueue.Stats {
	c.mu.Lock()
	defer c.mu.Unlock()
	all := make(map[*entry]typedqueue.Stats)
	for name, e := range c.queues {
		if q := e.queue(); q != nil {
			all[e] = q.Stats()
		} else {
			delete(c.queues, name)
		}
	}
	return all
}

func (c *collector) Describe(ch chan<- *prometheus.Desc) {
	for _, m := range c.metrics {
		ch <- prometheus.NewDesc(m.name, m.help, []string{"name"}, nil)
	}
}

func (c *collector) Collect(ch chan<- prometheus.Metric) { collect(ch, c.stats(), c.metrics, nil) }

// shared collects the metrics that client-go has too. Component-base and controller-runtime register theirs
// with other labels and help texts, which also depend on the version, some before main and some later. A
// registry accepts a name twice only from a collector that describes nothing, and then only with one help text.
type shared struct {
	*collector
	registry prometheus.Collector
}

func (shared) Describe(chan<- *prometheus.Desc) {}

func (s shared) Collect(ch chan<- prometheus.Metric) {
	answer := make(chan map[string]description, 1)
	go func() { answer <- described(s.registry) }()
	var known map[string]description
	select {
	case known = <-answer:
	case <-time.After(time.Second):
		// The registry is itself collected by another one, which locks it, and somebody else waits for that
		// lock. Then there is no answer before this function returns.
	}
	all := s.stats()
	maps.DeleteFunc(all, func(e *entry, _ typedqueue.Stats) bool { return e.reported })
	collect(ch, all, sharedMetrics, known)
}

// collect sends these metrics of all queues. Those that are in known have the help texts and labels from there.
func collect(ch chan<- prometheus.Metric, all map[*entry]typedqueue.Stats, metrics []metric, known map[string]description) {
	for _, m := range metrics {
		d, ok := known[m.name]
		if !ok {
			d = description{m.help, []string{"name"}}
		}
		desc := prometheus.NewDesc(m.name, d.help, d.labels, nil)
		for e, stats := range all {
			labels := slices.Repeat([]string{e.name}, len(d.labels))
			switch {
			case m.histogram != nil:
				if h := m.histogram(e); h != nil {
					ch <- renamed{h, desc, prometheus.MakeLabelPairs(desc, labels)}
				}
			case m.kind == prometheus.CounterValue:
				ch <- prometheus.MustNewConstMetricWithCreatedTimestamp(desc, m.kind, m.value(stats), e.created, labels...)
			default:
				ch <- prometheus.MustNewConstMetric(desc, m.kind, m.value(stats), labels...)
			}
		}
	}
}

// renamed is a metric with another description.
type renamed struct {
	prometheus.Metric
	desc   *prometheus.Desc
	labels []*dto.LabelPair
}

func (r renamed) Desc() *prometheus.Desc { return r.desc }

func (r renamed) Write(to *dto.Metric) error {
	err := r.Metric.Write(to)
	to.Label = r.labels
	return err
}

// description is how a registry describes a metric of work queues.
type description struct {
	help   string
	labels []string // each has the name of the queue
}

// A Desc can be read only as a string.
var descString = regexp.MustCompile(`^Desc\{fqName: "(workqueue_\w+)", help: ("(?:[^"\\]|\\.)*"), .*variableLabels: \{(.*)\}\}$`)

// described returns how the metrics of work queues are described in registry, by name.
func described(registry prometheus.Collector) map[string]description {
	descs := make(chan *prometheus.Desc)
	go func() {
		defer close(descs)
		defer func() { _ = recover() }() // a collector that panics says so when it is collected
		registry.Describe(descs)
	}()
	all := make(map[string]description)
	for desc := range descs {
		m := descString.FindStringSubmatch(desc.String())
		if m == nil {
			continue
		}
		help, _ := strconv.Unquote(m[2])
		labels := []string{"name"}
		if strings.Contains(m[3], "controller") { // controller-runtime has the name twice
			labels = append(labels, "controller")
		}
		all[m[1]] = description{help, labels}
	}
	return all
}

// reported reports whether registry has client-go's metrics of a queue called name.
func reported(registry prometheus.Registerer, name string) bool {
	const metric = "workqueue_adds_total"
	r, ok := registry.(*prometheus.Registry)
	if !ok {
		return false
	}
	if _, ok := described(r)[metric]; !ok {
		return false // without the cost of Gather
	}
	families, _ := r.Gather() // also if some are missing, because of an error
	for _, f := range families {
		for _, m := range f.GetMetric() {
			for _, l := range m.GetLabel() {
				if f.GetName() == metric && l.GetName() == "name" && l.GetValue() == name {
					return true
				}
			}
		}
	}
	return false
}
