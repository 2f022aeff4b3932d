package kube

import (
	"math"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"k8s.io/client-go/util/workqueue"

	"example.com/typedqueue"
)

// ReportMetrics makes q report to provider under name, as the queues of client-go do. It sets
// q.OnGet and q.OnDone, which go on calling the functions that were there, so it must be called
// before q is used. To report on a RateLimitingQueue r, pass &r.Queue.
//
// The metrics are updated by each Get and Done, and by update. Call update before the metrics are
// read, or every few seconds. Otherwise they do not change while all workers hang. The metrics are
// called with a lock held, so they must not use q.
//
// ReportMetrics panics if provider or q is nil.
func ReportMetrics[T comparable](provider workqueue.MetricsProvider, name string, q *typedqueue.Queue[T]) (update func()) {
	if provider == nil {
		panic("typedqueue: nil MetricsProvider")
	}
	if q == nil {
		panic("typedqueue: nil queue")
	}
	r := &reporter{
		depth:      provider.NewDepthMetric(name),
		adds:       provider.NewAddsMetric(name),
		retries:    provider.NewRetriesMetric(name),
		unfinished: provider.NewUnfinishedWorkSecondsMetric(name),
		longest:    provider.NewLongestRunningProcessorSecondsMetric(name),
	}
	update = func() { r.update(q.Stats) }
	q.OnGet = observe(provider.NewLatencyMetric(name), update, q.OnGet)
	q.OnDone = observe(provider.NewWorkDurationMetric(name), update, q.OnDone)
	return update
}

// observe returns a function that adds a duration to h, and then calls update and next.
func observe[T any](h workqueue.HistogramMetric, update func(), next func(T, time.Duration)) func(T, time.Duration) {
	return func(item T, d time.Duration) {
		h.Observe(d.Seconds())
		update()
		if next != nil {
			next(item, d)
		}
	}
}

// reporter updates the metrics that come from the Stats of a queue.
type reporter struct {
	depth               workqueue.GaugeMetric
	adds, retries       workqueue.CounterMetric
	unfinished, longest workqueue.SettableGaugeMetric

	mu       sync.Mutex       // held from reading the Stats until the metrics show them
	reported typedqueue.Stats // what the metrics show
}

func (r *reporter) update(stats func() typedqueue.Stats) {
	r.mu.Lock()
	defer r.mu.Unlock()
	last, now := r.reported, stats()
	r.reported = now
	for range now.Ready - last.Ready {
		r.depth.Inc()
	}
	for range last.Ready - now.Ready {
		r.depth.Dec()
	}
	for range now.Adds - last.Adds {
		r.adds.Inc()
	}
	for range now.Retries - last.Retries {
		r.retries.Inc()
	}
	r.unfinished.Set(now.UnfinishedWork.Seconds())
	r.longest.Set(now.LongestProcessing.Seconds())
}

// withoutDepth is a MetricsProvider whose depth is not exported.
type withoutDepth struct{ workqueue.MetricsProvider }

func (withoutDepth) NewDepthMetric(string) workqueue.GaugeMetric { return new(number) }

// depthReporter returns a function that updates controller-runtime's depth metric of the queue called
// name. It must be told how many items are ready with each priority.
func depthReporter(provider workqueue.MetricsProvider, name string) func(ready map[int]int) {
	newMetric := reflect.ValueOf(provider).MethodByName("NewDepthMetricWithPriority") // returns a type of an internal package
	metric := newMetric.Call([]reflect.Value{reflect.ValueOf(name)})[0].Interface().(interface {
		Inc(priority int)
		Dec(priority int)
	})
	var reported map[int]int
	return func(ready map[int]int) {
		for priority, n := range ready {
			for range n - reported[priority] {
				metric.Inc(priority)
			}
		}
		for priority, n := range reported {
			for range n - ready[priority] {
				metric.Dec(priority)
			}
		}
		reported = ready
	}
}

// A StatsProvider is a workqueue.MetricsProvider that turns the metrics of queues of client-go and
// controller-runtime into typedqueue.Stats. Pass it in the configuration of these queues, and give
// them names: a queue without a name reports nothing. The zero StatsProvider is ready to use.
type StatsProvider struct{ queues sync.Map } // of *ReportedQueue, by name

var _ workqueue.MetricsProvider = (*StatsProvider)(nil)

// Queue returns what the queue called name reports. The queue need not exist yet. Queues with the
// same name are counted together.
func (p *StatsProvider) Queue(name string) *ReportedQueue {
	q, _ := p.queues.LoadOrStore(name, new(ReportedQueue))
	return q.(*ReportedQueue)
}

// NewDepthMetric implements workqueue.MetricsProvider.
func (p *StatsProvider) NewDepthMetric(name string) workqueue.GaugeMetric {
	return &p.Queue(name).ready
}

// NewAddsMetric implements workqueue.MetricsProvider.
func (p *StatsProvider) NewAddsMetric(name string) workqueue.CounterMetric {
	return &p.Queue(name).adds
}

// NewRetriesMetric implements workqueue.MetricsProvider.
func (p *StatsProvider) NewRetriesMetric(name string) workqueue.CounterMetric {
	return &p.Queue(name).retries
}

// NewLatencyMetric implements workqueue.MetricsProvider.
func (p *StatsProvider) NewLatencyMetric(name string) workqueue.HistogramMetric {
	return observer(p.Queue(name).gets.Inc) // called when an item is handed out
}

// NewWorkDurationMetric implements workqueue.MetricsProvider.
func (p *StatsProvider) NewWorkDurationMetric(name string) workqueue.HistogramMetric {
	return observer(p.Queue(name).dones.Inc) // called when an item is done
}

// NewUnfinishedWorkSecondsMetric implements workqueue.MetricsProvider.
func (p *StatsProvider) NewUnfinishedWorkSecondsMetric(name string) workqueue.SettableGaugeMetric {
	return &p.Queue(name).unfinished
}

// NewLongestRunningProcessorSecondsMetric implements workqueue.MetricsProvider.
func (p *StatsProvider) NewLongestRunningProcessorSecondsMetric(name string) workqueue.SettableGaugeMetric {
	return &p.Queue(name).longest
}

// A ReportedQueue is what a StatsProvider knows about a queue. The functions WatchFIFO of the
// modules page and prometheus accept it.
type ReportedQueue struct{ ready, gets, dones, adds, retries, unfinished, longest number }

// Stats returns what the queue has reported. Unlike in typedqueue, Ready includes items that were
// added while they are being processed, and Retries includes all items that were added with a
// delay. The times can be half a second old. What client-go has no metric for, such as Waiting, is 0.
func (q *ReportedQueue) Stats() typedqueue.Stats {
	dones := q.dones.Load() // before gets, so that Processing is not negative
	s := typedqueue.Stats{
		Ready:      int(q.ready.Load()),
		Processing: int(q.gets.Load() - dones),
		Adds:       uint64(q.adds.Load()),
		Dones:      uint64(dones),
		Retries:    uint64(q.retries.Load()),
	}
	if s.Processing > 0 { // after a shutdown the queue no longer updates the times
		s.UnfinishedWork, s.LongestProcessing = time.Duration(q.unfinished.Load()), time.Duration(q.longest.Load())
	}
	return s
}

// Keys returns nil, because queues do not report their items.
func (q *ReportedQueue) Keys() []string { return nil }

// ShuttingDown returns false, because queues do not report that either.
func (q *ReportedQueue) ShuttingDown() bool { return false }

// number is a metric: a count, or a time in nanoseconds.
type number struct{ atomic.Int64 }

func (n *number) Inc()                { n.Add(1) }
func (n *number) Dec()                { n.Add(-1) }
func (n *number) Set(seconds float64) { n.Store(int64(math.Round(seconds * float64(time.Second)))) }

type observer func()

func (o observer) Observe(float64) { o() }
