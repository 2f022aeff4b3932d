package kube_test

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/client-go/util/workqueue"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/kube"
)

// A histogramProvider records the observations of a queue's two histograms.
type histogramProvider struct {
	kube.StatsProvider
	latency      histogram
	workDuration histogram
}

func (p *histogramProvider) NewLatencyMetric(string) workqueue.HistogramMetric {
	return &p.latency
}

func (p *histogramProvider) NewWorkDurationMetric(string) workqueue.HistogramMetric {
	return &p.workDuration
}

type histogram []float64

func (h *histogram) Observe(seconds float64) { *h = append(*h, seconds) }

func TestReportMetricsObservesDurationsAndKeepsHooks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var started, completed []string
		q := typedqueue.Queue[string]{
			OnGet:  func(item string, _ time.Duration) { started = append(started, item) },
			OnDone: func(item string, _ time.Duration) { completed = append(completed, item) },
		}
		var provider histogramProvider
		kube.ReportMetrics(&provider, "pods", &q)

		q.AddAll("a", "b")
		time.Sleep(2 * time.Second)
		q.Get()
		q.Get()
		time.Sleep(3 * time.Second)
		q.Done("a")

		checkEqual(t, "latency", provider.latency, histogram{2, 2})
		checkEqual(t, "work duration", provider.workDuration, histogram{3})
		checkEqual(t, "OnGet calls", started, []string{"a", "b"})
		checkEqual(t, "OnDone calls", completed, []string{"a"})
	})
}

func TestReportMetricsRefreshesOnGetDoneAndUpdate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var queue typedqueue.RateLimitingQueue[string]
		provider := new(kube.StatsProvider)
		update := kube.ReportMetrics(provider, "pods", &queue.Queue)
		reported := provider.Queue("pods")

		queue.AddAll("a", "b", "c")
		queue.Get()
		want := typedqueue.Stats{Ready: 2, Processing: 1, Adds: 3}
		checkEqual(t, "metrics after Get", reported.Stats(), want)

		queue.Get()
		time.Sleep(3 * time.Second)
		queue.AddRateLimited("a")
		queue.Done("a")
		want = typedqueue.Stats{
			Ready:             1,
			Processing:        1,
			Adds:              4,
			Completed:         1,
			Retries:           1,
			UnfinishedWork:    3 * time.Second,
			LongestProcessing: 3 * time.Second,
		}
		checkEqual(t, "metrics after Done", reported.Stats(), want)

		queue.Add("d")
		checkEqual(t, "metrics after Add", reported.Stats(), want)

		update()
		want.Ready++
		want.Adds++
		checkEqual(t, "metrics after update", reported.Stats(), want)
	})
}

func TestReportMetricsIsExactAfterConcurrentUpdates(t *testing.T) {
	const numQueues, numWorkers, numItems = 2, 3, 1000
	var provider kube.StatsProvider
	var wg sync.WaitGroup
	for range numQueues {
		var q typedqueue.Queue[int]
		update := kube.ReportMetrics(&provider, "shared", &q)
		for range numWorkers {
			wg.Go(func() {
				for {
					item, shutdown := q.Get()
					if shutdown {
						return
					}
					q.Done(item)
				}
			})
		}
		wg.Go(func() {
			for item := range numItems {
				q.Add(item)
				update()
			}
			q.ShutDown()
		})
	}
	wg.Wait()

	want := typedqueue.Stats{Adds: numQueues * numItems, Completed: numQueues * numItems}
	checkEqual(t, "metrics", provider.Queue("shared").Stats(), want)
}

func TestReportMetricsPanicsOnNil(t *testing.T) {
	checkPanic(t, "typedqueue: nil MetricsProvider", func() {
		kube.ReportMetrics(nil, "pods", new(typedqueue.Queue[int]))
	})
	checkPanic(t, "typedqueue: nil queue", func() {
		kube.ReportMetrics[int](new(kube.StatsProvider), "pods", nil)
	})
}
