package kube

import (
	"reflect"
	"sync"
	"time"

	"k8s.io/client-go/util/workqueue"
	"sigs.k8s.io/controller-runtime/pkg/controller/priorityqueue"

	"example.com/typedqueue"
)

// ReportMetrics makes q report client-go's workqueue metrics to provider under
// the given name. For a RateLimitingQueue r, pass &r.Queue. ReportMetrics wraps
// q.OnGet and q.OnDone, so it must be called after setting those fields and
// before using q.
//
// The metrics are refreshed by every Get and Done, and by the returned update
// function. Call update before each scrape or every few seconds, or the metrics
// will freeze when all workers hang.
//
// A refresh holds a lock while it calls the provider's metrics. The methods of
// those metrics must therefore not call update, and must not dequeue or complete
// an item of q. Doing so would start another refresh and deadlock.
//
// ReportMetrics panics if provider or q is nil.
func ReportMetrics[T comparable](
	provider workqueue.MetricsProvider, name string, q *typedqueue.Queue[T],
) (update func()) {
	if provider == nil {
		panic("typedqueue: nil MetricsProvider")
	}
	if q == nil {
		panic("typedqueue: nil queue")
	}

	r := &statsReporter{
		stats:      q.Stats,
		depth:      provider.NewDepthMetric(name),
		adds:       provider.NewAddsMetric(name),
		retries:    provider.NewRetriesMetric(name),
		unfinished: provider.NewUnfinishedWorkSecondsMetric(name),
		longest:    provider.NewLongestRunningProcessorSecondsMetric(name),
	}
	observeIn := func(histogram workqueue.HistogramMetric) hook[T] {
		return func(_ T, d time.Duration) {
			histogram.Observe(d.Seconds())
			r.update()
		}
	}
	q.OnGet = prependHook(observeIn(provider.NewLatencyMetric(name)), q.OnGet)
	q.OnDone = prependHook(observeIn(provider.NewWorkDurationMetric(name)), q.OnDone)
	return r.update
}

// A hook is the type of Queue.OnGet and Queue.OnDone.
type hook[T any] func(item T, d time.Duration)

// prependHook returns a hook that calls first, and then next if it is non-nil.
func prependHook[T any](first, next hook[T]) hook[T] {
	return func(item T, d time.Duration) {
		first(item, d)
		if next != nil {
			next(item, d)
		}
	}
}

// A statsReporter copies a queue's Stats to client-go metrics.
type statsReporter struct {
	stats      func() typedqueue.Stats
	depth      workqueue.GaugeMetric
	adds       workqueue.CounterMetric
	retries    workqueue.CounterMetric
	unfinished workqueue.SettableGaugeMetric
	longest    workqueue.SettableGaugeMetric

	mu       sync.Mutex       // serializes updates, so that none applies stale Stats
	reported typedqueue.Stats // as of the last update
}

func (r *statsReporter) update() {
	r.mu.Lock()
	defer r.mu.Unlock()

	// client-go's depth and counters can only change by one at a time, so each
	// difference is applied in a loop. Only the depth can decrease, so it has a
	// loop for each direction.
	current := r.stats()
	for range current.Ready - r.reported.Ready {
		r.depth.Inc()
	}
	for range r.reported.Ready - current.Ready {
		r.depth.Dec()
	}
	for range current.Adds - r.reported.Adds {
		r.adds.Inc()
	}
	for range current.Retries - r.reported.Retries {
		r.retries.Inc()
	}

	r.unfinished.Set(current.UnfinishedWork.Seconds())
	r.longest.Set(current.LongestProcessing.Seconds())
	r.reported = current
}

// controllerRuntimeProvider returns the provider behind controller-runtime's
// workqueue metrics, or nil if it cannot be found. The provider is internal, but
// priorityqueue.New stores the provider in its options when the caller has not
// chosen another.
var controllerRuntimeProvider = sync.OnceValue(func() workqueue.MetricsProvider {
	var opts *priorityqueue.Opts[int]
	q := priorityqueue.New("", func(o *priorityqueue.Opts[int]) { opts = o })
	q.ShutDown()
	return opts.MetricProvider
})

// A priorityGauge is controller-runtime's depth metric, which is labeled by
// priority.
type priorityGauge interface {
	Inc(priority int)
	Dec(priority int)
}

// newPriorityGauge returns provider's priorityGauge for the named queue, and
// reports whether provider supports such a gauge. Reflection is needed because
// the signature of the provider's method mentions an internal type.
func newPriorityGauge(provider workqueue.MetricsProvider, name string) (priorityGauge, bool) {
	method := reflect.ValueOf(provider).MethodByName("NewDepthMetricWithPriority")
	if !method.IsValid() {
		return nil, false
	}
	results := method.Call([]reflect.Value{reflect.ValueOf(name)})
	return reflect.TypeAssert[priorityGauge](results[0])
}

// A depthReporter copies a queue's depth by priority to a priorityGauge.
type depthReporter struct {
	lenByPriority func() map[int]int
	gauge         priorityGauge

	mu       sync.Mutex  // serializes updates, so that none applies a stale depth
	reported map[int]int // as of the last update
}

func (r *depthReporter) update() {
	r.mu.Lock()
	defer r.mu.Unlock()

	current := r.lenByPriority()
	for priority, n := range current {
		for range n - r.reported[priority] {
			r.gauge.Inc(priority)
		}
	}
	for priority, n := range r.reported {
		for range n - current[priority] {
			r.gauge.Dec(priority)
		}
	}
	r.reported = current
}

// A providerWithoutDepth discards the plain depth metric. When a depthReporter
// already reports the depth by priority, the plain metric would count every item
// a second time.
type providerWithoutDepth struct {
	workqueue.MetricsProvider
}

func (providerWithoutDepth) NewDepthMetric(string) workqueue.GaugeMetric {
	return noopGauge{}
}

// A noopGauge is a gauge that discards its updates.
type noopGauge struct{}

func (noopGauge) Inc() {}
func (noopGauge) Dec() {}
