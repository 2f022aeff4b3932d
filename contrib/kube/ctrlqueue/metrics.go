package ctrlqueue

import (
	"reflect"
	"sync"

	"k8s.io/client-go/util/workqueue"
	"sigs.k8s.io/controller-runtime/pkg/controller/priorityqueue"
)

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
