// Package prometheus exports the metrics of work queues to Prometheus. They have the names that
// client-go's work queues use, so dashboards and alerts made for those keep working.
//
//	var q typedqueue.RateLimitingQueue[string]
//	err := queueprom.Watch(prometheus.DefaultRegisterer, "orders", &q.Queue) // before q is used
package prometheus

import (
	"errors"
	"fmt"
	"slices"
	"time"
	"unicode/utf8"
	"weak"

	"github.com/prometheus/client_golang/prometheus"

	"example.com/typedqueue"
)

// Watch exports the metrics of q to registry, with the label name. It sets q.OnGet and q.OnDone, which
// go on calling the functions that were there, so it must be called before q is used. To watch a
// RateLimitingQueue r, pass &r.Queue.
//
// The registry may have the metrics of client-go's queues too, from component-base or controller-runtime,
// registered before or after. Watch then uses their help texts and labels. If it finds a queue called name
// there, it takes q for the same, and adds only the metrics that client-go does not have. Queues that are made
// later must have other names.
//
// Watch returns an error if name is empty or not valid UTF-8, or belongs to another queue. A name is free
// again once its queue has been shut down or garbage-collected, which Watch does not prevent. The counters
// then start at 0. Watch panics if registry or q is nil.
func Watch[T comparable](registry prometheus.Registerer, name string, q *typedqueue.Queue[T]) error {
	e := &entry{waited: histogram(), worked: histogram()}
	if err := watch(registry, name, q, e); err != nil {
		return err
	}
	q.OnGet, q.OnDone = observe(e.waited, q.OnGet), observe(e.worked, q.OnDone)
	return nil
}

// histogram returns a new histogram with the same buckets as in controller-runtime. Its name and labels
// come from the table of metrics.
func histogram() prometheus.Histogram {
	return prometheus.NewHistogram(prometheus.HistogramOpts{
		Name:                            "seconds",
		Buckets:                         prometheus.ExponentialBuckets(10e-9, 10, 12),
		NativeHistogramBucketFactor:     1.1,
		NativeHistogramMaxBucketNumber:  100,
		NativeHistogramMinResetDuration: time.Hour,
	})
}

// observe returns a function that adds a duration to h and then calls next, if there is one.
func observe[T any](h prometheus.Histogram, next func(T, time.Duration)) func(T, time.Duration) {
	return func(item T, d time.Duration) {
		h.Observe(d.Seconds())
		if next != nil {
			next(item, d)
		}
	}
}

// WatchFIFO is Watch for a FIFO or DeltaFIFO, which may be in use already. They have no histograms,
// and their metrics of unfinished work, failures and successes are 0.
func WatchFIFO[T any, Q interface {
	*T
	Stats() typedqueue.Stats
	ShuttingDown() bool
}](registry prometheus.Registerer, name string, q Q) error {
	return watch(registry, name, (*T)(q), new(entry))
}

// watch adds e to the collector of registry, as the entry of q, which is a queue.
func watch[T any](registry prometheus.Registerer, name string, q *T, e *entry) error {
	if registry == nil {
		panic("typedqueue: nil registry")
	}
	if q == nil {
		panic("typedqueue: nil queue")
	}
	if name == "" || !utf8.ValidString(name) {
		return fmt.Errorf("typedqueue: queue name %q is empty or not valid UTF-8", name)
	}
	c, err := collectorOf(registry)
	if err != nil {
		return fmt.Errorf("typedqueue: %w", err)
	}
	if old := c.find(name); old != nil { // its metrics are not somebody else's
		e.reported = old.reported
	} else {
		e.reported = reported(registry, name)
	}
	weakly := weak.Make(q)
	e.name, e.created = name, time.Now()
	e.queue = func() queue {
		if q := weakly.Value(); q != nil {
			return any(q).(queue)
		}
		return nil
	}
	return c.add(e)
}

// collectorOf returns the collector of registry, which it registers if there is none.
func collectorOf(registry prometheus.Registerer) (*collector, error) {
	c := &collector{metrics: ownMetrics}
	described, ok := registry.(prometheus.Collector)
	if !ok { // it is wrapped, and cannot be asked what it has: let Register compare all descriptions
		c.metrics = slices.Concat(ownMetrics, sharedMetrics)
	}
	if err := registry.Register(c); err != nil {
		var already prometheus.AlreadyRegisteredError
		if errors.As(err, &already) {
			return already.ExistingCollector.(*collector), nil
		}
		return nil, err
	}
	if !ok {
		return c, nil
	}
	return c, registry.Register(shared{c, described})
}
