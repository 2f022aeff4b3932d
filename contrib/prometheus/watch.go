// Package prometheus exports the metrics of typedqueue's queues to Prometheus.
// It is usually imported as queueprom:
//
//	var q typedqueue.RateLimitingQueue[string]
//	err := queueprom.Watch(prometheus.DefaultRegisterer, "orders", &q.Queue)
//
// Metrics that client-go also has keep their names, such as workqueue_depth. Two
// of those metrics are defined more narrowly than in client-go: workqueue_depth
// excludes items that were added again while processing, and
// workqueue_retries_total excludes calls to AddAfter. The README lists all the
// metrics.
//
// # Sharing a registry with Kubernetes
//
// A registry accepts only one definition of each metric, and controller-runtime
// and component-base have their own workqueue metrics. To share a registry with
// one of those libraries, add a prefix to this package's metrics:
//
//	registry := prometheus.WrapRegistererWithPrefix("typedqueue_", metrics.Registry)
//	err := queueprom.Watch(registry, "orders", &q.Queue)
//
// The README has the relabeling rule that removes the prefix on ingestion.
package prometheus

import (
	"time"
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
// [Remove] is called, or q has been shut down and another queue takes its name.
//
// Watch returns an error, and leaves q unchanged, if name is empty, is not
// valid UTF-8 or is in use, or if registry has conflicting metrics. It panics
// if registry or q is nil.
func Watch[T comparable](registry prometheus.Registerer, name string, q *typedqueue.Queue[T]) error {
	if q == nil {
		panic("typedqueue: nil queue")
	}
	c, err := collectorFor(registry)
	if err != nil {
		return err
	}

	ref := weak.Make(q)
	resolve := func() (statsSource, bool) {
		q := ref.Value()
		return q, q != nil
	}

	// A scrape calls q.Stats, which reads OnGet and OnDone. Hold c.mu to block
	// scrapes until both fields are set.
	c.mu.Lock()
	defer c.mu.Unlock()

	if err := c.addLocked(name, watchedQueue{resolve: resolve, created: time.Now()}); err != nil {
		return err
	}
	q.OnGet = withObserver(c.queueDuration.WithLabelValues(name), q.OnGet)
	q.OnDone = withObserver(c.workDuration.WithLabelValues(name), q.OnDone)
	return nil
}

// WatchStats is like [Watch] for anything that reports Stats, such as a FIFO, a
// DeltaFIFO or an adapter for another library's queue. It may be called while q
// is in use. WatchStats exports no histograms, and its counters have no creation
// timestamp. If q does not measure a value, such as the age of a FIFO's
// attempts, the value is exported as zero.
//
// Unlike Watch, WatchStats keeps q alive until [Remove] is called. If q has a
// method ShuttingDown() bool and the method reports true, another queue may be
// watched under the same name. The new queue then replaces q.
//
// The methods of q must be safe for concurrent use, and must not use registry.
func WatchStats(
	registry prometheus.Registerer, name string, q interface{ Stats() typedqueue.Stats },
) error {
	if q == nil {
		panic("typedqueue: nil queue")
	}
	c, err := collectorFor(registry)
	if err != nil {
		return err
	}

	// The queue may have been counting for a long time, so leave created unset.
	w := watchedQueue{resolve: func() (statsSource, bool) { return q, true }}

	c.mu.Lock()
	defer c.mu.Unlock()
	return c.addLocked(name, w)
}

// Remove stops exporting the metrics of the named queue, if it is present. The
// queue itself is not affected. Call Remove with the registry that was passed to
// [Watch] or [WatchStats]. On any other registry Remove leaves nothing
// registered, but the registry may afterward reject other definitions of the
// workqueue metrics.
func Remove(registry prometheus.Registerer, name string) {
	c := lookupCollector(registry)
	if c == nil {
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.removeLocked(name)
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
