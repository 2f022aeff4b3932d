package prometheus

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"

	"example.com/typedqueue"
)

// A collector exports the metrics of all the queues in one registry.
type collector struct {
	queueDuration *prometheus.HistogramVec
	workDuration  *prometheus.HistogramVec

	mu     sync.Mutex              // guards queues
	queues map[string]watchedQueue // by name
}

// A watchedQueue is a collector's record of one queue.
type watchedQueue struct {
	resolve func() (q statsSource, ok bool) // ok is false once q is garbage collected
	created time.Time                       // when the counters started; zero if unknown
}

// A statsSource is a queue of any kind.
type statsSource interface {
	Stats() typedqueue.Stats
}

// shuttingDown reports whether q is known to have been shut down.
func shuttingDown(q statsSource) bool {
	s, ok := q.(interface{ ShuttingDown() bool })
	return ok && s.ShuttingDown()
}

// registrationMu keeps collectorFor from returning a collector that
// lookupCollector is about to unregister.
var registrationMu sync.Mutex

// collectorFor returns the collector of registry, registering one if necessary.
func collectorFor(registry prometheus.Registerer) (*collector, error) {
	registrationMu.Lock()
	defer registrationMu.Unlock()

	c, _, err := registerLocked(registry)
	return c, err
}

// lookupCollector returns the collector of registry, or nil if there is none.
// A Registerer has no lookup method, so the only way to find a collector is to
// try to register a duplicate.
func lookupCollector(registry prometheus.Registerer) *collector {
	registrationMu.Lock()
	defer registrationMu.Unlock()

	c, isNew, err := registerLocked(registry)
	if err != nil {
		return nil // the registry does not accept this package's metrics
	}
	if isNew {
		registry.Unregister(c)
		return nil
	}
	return c
}

// registerLocked registers and returns a new collector. If registry already has
// a collector, registerLocked returns the existing collector instead.
func registerLocked(registry prometheus.Registerer) (c *collector, isNew bool, err error) {
	if registry == nil {
		panic("typedqueue: nil registry")
	}

	c = &collector{
		queueDuration: newDurationHistogram("workqueue_queue_duration_seconds",
			"Time that items spent waiting for a worker."),
		workDuration: newDurationHistogram("workqueue_work_duration_seconds",
			"Duration of attempts."),
		queues: make(map[string]watchedQueue),
	}
	err = registry.Register(c)
	if err == nil {
		return c, true, nil
	}

	var duplicate prometheus.AlreadyRegisteredError
	if errors.As(err, &duplicate) {
		if existing, ok := duplicate.ExistingCollector.(*collector); ok {
			return existing, false, nil
		}
	}

	// The client library has no error type for a conflict between metric names.
	var hint string
	if strings.Contains(err.Error(), "same fully-qualified name") {
		hint = " (to share a registry with Kubernetes, use prometheus.WrapRegistererWithPrefix)"
	}
	return nil, false, fmt.Errorf("queueprom: registering metrics%s: %w", hint, err)
}

// addLocked starts exporting a queue under name, unless the name is invalid or
// belongs to a running queue.
func (c *collector) addLocked(name string, w watchedQueue) error {
	if name == "" || !utf8.ValidString(name) {
		return fmt.Errorf("queueprom: queue name %q is empty or not valid UTF-8", name)
	}

	if previous, ok := c.queues[name]; ok {
		if q, ok := previous.resolve(); ok && !shuttingDown(q) {
			return fmt.Errorf("queueprom: queue name %q is already in use", name)
		}
		c.removeLocked(name)
	}
	c.queues[name] = w
	return nil
}

func (c *collector) removeLocked(name string) {
	delete(c.queues, name)
	c.queueDuration.DeleteLabelValues(name)
	c.workDuration.DeleteLabelValues(name)
}

// Describe implements [prometheus.Collector].
func (c *collector) Describe(ch chan<- *prometheus.Desc) {
	for _, m := range statsMetrics {
		ch <- m.desc
	}
	c.queueDuration.Describe(ch)
	c.workDuration.Describe(ch)
}

// Collect implements [prometheus.Collector]. It calls Stats once per queue, so
// that a queue's gauges and counters are consistent with each other.
func (c *collector) Collect(ch chan<- prometheus.Metric) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for name, w := range c.queues {
		q, ok := w.resolve()
		if !ok {
			c.removeLocked(name)
			continue
		}
		stats := q.Stats()
		for _, m := range statsMetrics {
			ch <- m.sample(stats, name, w.created)
		}
	}
	c.queueDuration.Collect(ch)
	c.workDuration.Collect(ch)
}
