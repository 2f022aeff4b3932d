//go:build unix

package bench

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"k8s.io/client-go/util/workqueue"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/kube"
	queueprom "example.com/typedqueue/contrib/prometheus"
	"example.com/typedqueue/worker"
)

// metricsItems is the number of items in a pass. It is small because there are many rows.
const metricsItems = 10_000

const queueName = "bench"

var inFlightCounts = []int{1, 1000}

// The ways to export the metrics of a plain queue and of a Pool, beside client-go's.
var (
	meteredQueues = []struct {
		name   string
		queues map[string]newMeteredQueueFunc
	}{
		{name: "ReportMeter", queues: queuesWith(func(p provider, m *typedqueue.Meter[string]) {
			kube.ReportMeter(p, queueName, m)
		})},
		{name: "MeterCollector", queues: queuesWith(func(p provider, m *typedqueue.Meter[string]) {
			p.MustRegister(queueprom.NewMeterCollector(queueName, m))
		})},
	}

	meteredPools = []struct {
		name  string
		pools map[string]newMeteredPoolFunc
	}{
		{name: "ReportMetrics", pools: poolsWith(func(p provider, pool *worker.Pool[string]) {
			kube.ReportMetrics(p, queueName, pool)
		})},
		{name: "PoolCollector", pools: poolsWith(func(p provider, pool *worker.Pool[string]) {
			p.MustRegister(queueprom.NewCollector(queueName, pool))
		})},
	}
)

func BenchmarkMetrics(b *testing.B) {
	items := makeItems(metricsItems)
	for _, w := range meteredQueues {
		for _, inFlight := range inFlightCounts {
			b.Run(fmt.Sprintf("%s/inflight=%d", w.name, inFlight), func(b *testing.B) {
				compare(b, w.queues, func(b *testing.B, newQueue newMeteredQueueFunc) {
					q := newQueue(newProvider())
					defer q.ShutDown()
					measureItems(b, len(items), overlap(q, inFlight, items))
				})
			})
		}
	}
	for _, w := range meteredPools {
		for _, inFlight := range inFlightCounts {
			b.Run(fmt.Sprintf("%s/inflight=%d", w.name, inFlight), func(b *testing.B) {
				compare(b, w.pools, func(b *testing.B, newPool newMeteredPoolFunc) {
					pass, stop := occupy(newPool, newProvider(), inFlight, items)
					defer stop()
					measureItems(b, len(items), pass)
				})
			})
		}
	}
}

// overlap starts inFlight attempts on q. It returns a pass that, for each of items,
// ends the oldest attempt and starts another.
func overlap(q queue, inFlight int, items []string) (pass func()) {
	start := func(item string) {
		q.Add(item)
		q.Get()
	}

	// Begin as the previous pass would have ended.
	oldest := len(items) - inFlight
	for _, item := range items[oldest:] {
		start(item)
	}
	byAge := slices.Concat(items[oldest:], items[:oldest])
	return func() {
		for i, item := range items {
			q.Done(byAge[i])
			start(item)
		}
	}
}

// occupy starts a pool of inFlight workers, and blocks all but one of them in an attempt
// until stop is called. It returns a pass that adds items and waits for that one worker
// to process them.
func occupy(newPool newMeteredPoolFunc, metrics provider, inFlight int, items []string) (pass, stop func()) {
	const slowPrefix = "slow/"
	var remaining sync.WaitGroup
	stopping := make(chan struct{})
	p := newPool(metrics, inFlight, func(_ context.Context, item string) error {
		remaining.Done()
		if strings.HasPrefix(item, slowPrefix) {
			<-stopping
		}
		return nil
	})
	addAndWait := func(items []string) {
		remaining.Add(len(items))
		for _, item := range items {
			p.add(item)
		}
		remaining.Wait()
	}

	slow := make([]string, inFlight-1)
	for i := range slow {
		slow[i] = fmt.Sprint(slowPrefix, i)
	}
	p.start()
	addAndWait(slow)

	pass = func() { addAndWait(items) }
	stop = func() {
		close(stopping)
		p.stop()
	}
	return pass, stop
}

type (
	newMeteredQueueFunc func(provider) rateLimitingQueue
	newMeteredPoolFunc  func(p provider, workers int, process processFunc) pool
)

// queuesWith returns client-go's queue, and one of ours whose Meter is passed to export.
func queuesWith(export func(provider, *typedqueue.Meter[string])) map[string]newMeteredQueueFunc {
	return map[string]newMeteredQueueFunc{
		"client-go": newMeteredClientGoQueue,
		"typedqueue": func(p provider) rateLimitingQueue {
			q := newRateLimitingQueue()
			export(p, typedqueue.NewMeter(&q.Queue))
			return q
		},
	}
}

// poolsWith returns client-go's queue in a worker loop, and a Pool that is passed to export.
func poolsWith(export func(provider, *worker.Pool[string])) map[string]newMeteredPoolFunc {
	return map[string]newMeteredPoolFunc{
		"client-go": func(p provider, workers int, process processFunc) pool {
			return newWorkerLoopPool(newMeteredClientGoQueue(p), workers, process)
		},
		"worker": func(p provider, workers int, process processFunc) pool {
			wp := &worker.Pool[string]{Process: process, Workers: workers, Limiter: newRateLimitingQueue().Limiter}
			export(p, wp)

			ctx, cancel := context.WithCancel(context.Background())
			var wg sync.WaitGroup
			return pool{
				add:   wp.Add,
				start: func() { wg.Go(func() { wp.Run(ctx) }) },
				stop: func() {
					cancel()
					wg.Wait()
				},
			}
		},
	}
}

func newMeteredClientGoQueue(p provider) rateLimitingQueue {
	config := workqueue.TypedRateLimitingQueueConfig[string]{Name: queueName, MetricsProvider: p}
	return workqueue.NewTypedRateLimitingQueueWithConfig(newClientGoLimiter(), config)
}

// A provider is a workqueue.MetricsProvider that registers the metrics of one queue
// with Prometheus. Its histograms have the same buckets as the collector's.
type provider struct{ *prometheus.Registry }

func newProvider() provider { return provider{prometheus.NewRegistry()} }

func (p provider) NewDepthMetric(string) workqueue.GaugeMetric {
	return p.gauge("workqueue_depth")
}

func (p provider) NewAddsMetric(string) workqueue.CounterMetric {
	return p.counter("workqueue_adds_total")
}

func (p provider) NewRetriesMetric(string) workqueue.CounterMetric {
	return p.counter("workqueue_retries_total")
}

func (p provider) NewLatencyMetric(string) workqueue.HistogramMetric {
	return p.histogram("workqueue_queue_duration_seconds")
}

func (p provider) NewWorkDurationMetric(string) workqueue.HistogramMetric {
	return p.histogram("workqueue_work_duration_seconds")
}

func (p provider) NewUnfinishedWorkSecondsMetric(string) workqueue.SettableGaugeMetric {
	return p.gauge("workqueue_unfinished_work_seconds")
}

func (p provider) NewLongestRunningProcessorSecondsMetric(string) workqueue.SettableGaugeMetric {
	return p.gauge("workqueue_longest_running_processor_seconds")
}

func (p provider) gauge(name string) prometheus.Gauge {
	return promauto.With(p).NewGauge(prometheus.GaugeOpts{Name: name})
}

func (p provider) counter(name string) prometheus.Counter {
	return promauto.With(p).NewCounter(prometheus.CounterOpts{Name: name})
}

func (p provider) histogram(name string) prometheus.Histogram {
	return promauto.With(p).NewHistogram(prometheus.HistogramOpts{
		Name:    name,
		Buckets: prometheus.ExponentialBuckets(0.001, 2, 21),

		NativeHistogramBucketFactor:     1.1,
		NativeHistogramMaxBucketNumber:  100,
		NativeHistogramMinResetDuration: time.Hour,
	})
}

// attemptCounts holds the numbers of attempts that a provider has recorded.
type attemptCounts struct{ Finished, InFlight int }

// attempts returns what p has recorded of a queue in which no item is waiting.
func (p provider) attempts() attemptCounts {
	families, err := p.Gather()
	must(err)

	var adds, finished int
	for _, family := range families {
		switch metric := family.GetMetric()[0]; family.GetName() {
		case "workqueue_adds_total":
			adds = int(metric.GetCounter().GetValue())
		case "workqueue_work_duration_seconds":
			finished = int(metric.GetHistogram().GetSampleCount())
		}
	}
	return attemptCounts{Finished: finished, InFlight: adds - finished}
}

func TestOverlapReportsEveryAttempt(t *testing.T) {
	const inFlight = 10
	for _, w := range meteredQueues {
		for name, newQueue := range w.queues {
			t.Run(w.name+"/"+name, func(t *testing.T) {
				metrics := newProvider()
				q := newQueue(metrics)
				defer q.ShutDown()

				items := makeItems(testItems)
				pass := overlap(q, inFlight, items)
				pass()
				pass()
				q.Done(items[testItems-1]) // ReportMeter refreshes the metrics after an attempt
				want := attemptCounts{Finished: 2*testItems + 1, InFlight: inFlight - 1}
				if diff := cmp.Diff(want, metrics.attempts()); diff != "" {
					t.Errorf("attempts (-want +got):\n%s", diff)
				}
			})
		}
	}
}

func TestOccupyReportsEveryAttempt(t *testing.T) {
	const inFlight = 10
	for _, w := range meteredPools {
		for name, newPool := range w.pools {
			t.Run(w.name+"/"+name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					metrics := newProvider()
					pass, stop := occupy(newPool, metrics, inFlight, makeItems(testItems))
					defer stop()

					pass()
					pass()
					synctest.Wait()
					want := attemptCounts{Finished: 2 * testItems, InFlight: inFlight - 1}
					if diff := cmp.Diff(want, metrics.attempts()); diff != "" {
						t.Errorf("attempts (-want +got):\n%s", diff)
					}
				})
			})
		}
	}
}
