// Package prometheus exports the metrics of typedqueue's queues to Prometheus.
// It is usually imported as queueprom:
//
//	var q typedqueue.RateLimitingQueue[string]
//	err := queueprom.Watch(prometheus.DefaultRegisterer, "orders", &q.Queue)
//
// Metrics that client-go also has keep their names, such as workqueue_depth, so
// existing dashboards and alerts continue to work. The README lists them all.
//
// # Sharing a registry with Kubernetes
//
// A registry accepts only one definition of each metric, and controller-runtime
// and component-base have their own workqueue metrics. To register beside them,
// add a prefix:
//
//	registry := prometheus.WrapRegistererWithPrefix("typedqueue_", metrics.Registry)
//	err := queueprom.Watch(registry, "orders", &q.Queue)
//
// The README has the relabeling rule that removes the prefix on ingestion.
package prometheus

import (
	"fmt"
	"time"
	"unicode/utf8"
	"weak"

	"github.com/prometheus/client_golang/prometheus"

	"example.com/typedqueue"
)

// Watch exports the metrics of q to registry, labeled with the given name. For
// a DelayingQueue or RateLimitingQueue, pass its embedded Queue.
//
// Watch wraps q.OnGet and q.OnDone, so it must be called after setting those
// fields and before using q.
//
// Watch does not keep q alive. The metrics remain until q is garbage collected,
// or until it has been shut down and another queue takes its name.
//
// Watch returns an error, and leaves q unchanged, if name is empty, is not
// valid UTF-8 or is in use, or if registry has conflicting metrics. It panics
// if registry or q is nil.
func Watch[T comparable](registry prometheus.Registerer, name string, q *typedqueue.Queue[T]) error {
	c, err := register(registry, name, q)
	if err != nil {
		return err
	}
	q.OnGet = observing(c.queueDuration.WithLabelValues(name), q.OnGet)
	q.OnDone = observing(c.workDuration.WithLabelValues(name), q.OnDone)
	return nil
}

// WatchFIFO is like [Watch] for a [*typedqueue.FIFO] or [*typedqueue.DeltaFIFO],
// which may already be in use. These queues do not measure time, so they have
// no histograms and report the age of their attempts as zero.
func WatchFIFO[Q any, P queuePointer[Q]](registry prometheus.Registerer, name string, q P) error {
	_, err := register(registry, name, q)
	return err
}

// A queuePointer is a queue whose type is *Q. A weak reference cannot be made
// from an interface value, only from a pointer of known type.
type queuePointer[Q any] interface {
	*Q
	queue
}

// register adds q to the collector of registry and returns that collector.
func register[Q any, P queuePointer[Q]](
	registry prometheus.Registerer, name string, q P,
) (*collector, error) {
	if registry == nil {
		panic("typedqueue: nil registry")
	}
	if q == nil {
		panic("typedqueue: nil queue")
	}
	if name == "" || !utf8.ValidString(name) {
		return nil, fmt.Errorf("typedqueue: queue name %q is empty or not valid UTF-8", name)
	}

	c, err := collectorFor(registry)
	if err != nil {
		return nil, err
	}

	ref := weak.Make((*Q)(q))
	get := func() (queue, bool) {
		q := P(ref.Value())
		return q, q != nil
	}
	if err := c.add(name, watchedQueue{get: get, created: time.Now()}); err != nil {
		return nil, err
	}
	return c, nil
}

// observing returns a callback that records its duration in o and then calls
// next, if next is non-nil.
func observing[T any](o prometheus.Observer, next func(T, time.Duration)) func(T, time.Duration) {
	return func(item T, d time.Duration) {
		o.Observe(d.Seconds())
		if next != nil {
			next(item, d)
		}
	}
}
