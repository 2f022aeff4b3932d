// Package prometheus exports the metrics of typedqueue's queues to Prometheus.
// It is usually imported as queueprom:
//
//	var q typedqueue.RateLimitingQueue[string]
//	err := queueprom.Watch(prometheus.DefaultRegisterer, "orders", &q.Queue)
//
// Metrics that client-go also has keep their names, such as workqueue_depth. Two
// of them count less than client-go's: the depth excludes items that were added
// again while processing, and the retries exclude calls to AddAfter. The README
// lists all the metrics.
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
	q.OnGet = withObserver(c.queueDuration.WithLabelValues(name), q.OnGet)
	q.OnDone = withObserver(c.workDuration.WithLabelValues(name), q.OnDone)
	return nil
}

// WatchFIFO is like [Watch] for a [*typedqueue.FIFO] or [*typedqueue.DeltaFIFO],
// which may already be in use. These queues do not measure time, so they have
// no histograms and report the age of their attempts as zero.
func WatchFIFO[Q any, P QueuePointer[Q]](registry prometheus.Registerer, name string, q P) error {
	_, err := register(registry, name, q)
	return err
}

// QueuePointer is the constraint on the queue passed to [WatchFIFO]. Pointers to
// [typedqueue.FIFO] and [typedqueue.DeltaFIFO] satisfy it, and so can an adapter
// for another kind of queue. Q is the type pointed to, which is needed to make a
// weak pointer. It is inferred.
type QueuePointer[Q any] interface {
	*Q
	Stats() typedqueue.Stats
	ShuttingDown() bool
}

// register adds q to the collector of registry and returns that collector.
func register[Q any, P QueuePointer[Q]](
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
	resolve := func() (queue, bool) {
		q := P(ref.Value())
		return q, q != nil
	}
	if err := c.add(name, watchedQueue{resolve: resolve, watchedAt: time.Now()}); err != nil {
		return nil, err
	}
	return c, nil
}

// withObserver returns an OnGet or OnDone callback that passes its duration
// argument to o and then calls next, if next is non-nil.
func withObserver[T any](o prometheus.Observer, next func(T, time.Duration)) func(T, time.Duration) {
	return func(item T, d time.Duration) {
		o.Observe(d.Seconds())
		if next != nil {
			next(item, d)
		}
	}
}
