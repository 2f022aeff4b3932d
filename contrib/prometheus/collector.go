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
	resolve   func() (q statsSource, ok bool) // ok is false once q is garbage collected
	watchedAt time.Time                       // exported as the creation time of its counters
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

// collectorFor returns the collector of registry, registering one if necessary.
func collectorFor(registry prometheus.Registerer) (*collector, error) {
	if registry == nil {
		panic("typedqueue: nil registry")
	}

	c := &collector{
		queueDuration: newDurationHistogram("workqueue_queue_duration_seconds",
			"Time that items spent waiting for a worker."),
		workDuration: newDurationHistogram("workqueue_work_duration_seconds",
			"Duration of attempts."),
		queues: make(map[string]watchedQueue),
	}
	err := registry.Register(c)
	if err == nil {
		return c, nil
	}

	var duplicate prometheus.AlreadyRegisteredError
	if errors.As(err, &duplicate) {
		if existing, ok := duplicate.ExistingCollector.(*collector); ok {
			return existing, nil
		}
	}

	// The client library has no error type for a conflict between metric names.
	var hint string
	if strings.Contains(err.Error(), "same fully-qualified name") {
		hint = " (to share a registry with Kubernetes, use prometheus.WrapRegistererWithPrefix)"
	}
	return nil, fmt.Errorf("queueprom: registering metrics%s: %w", hint, err)
}

// addLocked starts exporting a queue under name, unless the name is invalid or
// belongs to a running queue.
func (c *collector) addLocked(name string, resolve func() (statsSource, bool)) error {
	if name == "" || !utf8.ValidString(name) {
		return fmt.Errorf("queueprom: queue name %q is empty or not valid UTF-8", name)
	}

	if previous, ok := c.queues[name]; ok {
		if q, ok := previous.resolve(); ok && !shuttingDown(q) {
			return fmt.Errorf("queueprom: queue name %q is already in use", name)
		}
		c.removeLocked(name)
	}
	c.queues[name] = watchedQueue{resolve: resolve, watchedAt: time.Now()}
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
			ch <- m.sample(stats, name, w.watchedAt)
		}
	}
	c.queueDuration.Collect(ch)
	c.workDuration.Collect(ch)
}
