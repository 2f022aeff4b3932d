package kube_test

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"k8s.io/client-go/util/workqueue"
	"pgregory.net/rapid"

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

func TestReportMetricsAgreesWithStats(t *testing.T) {
	ignoreUnreported := cmpopts.IgnoreFields(typedqueue.Stats{},
		"Delayed", "Failing", "Deduplicated", "UnmatchedDones")
	items := rapid.IntRange(1, 5)

	rapid.Check(t, func(t *rapid.T) {
		rapid.SyncTest(t, func(t *rapid.T) {
			var provider kube.StatsProvider
			var q typedqueue.RateLimitingQueue[int]
			q.Limiter = typedqueue.NewItemExponentialFailureRateLimiter[int](time.Second, time.Minute)
			update := kube.ReportMetrics(&provider, "pods", &q.Queue)

			t.Repeat(map[string]func(*rapid.T){
				"Add":            func(t *rapid.T) { q.Add(items.Draw(t, "item")) },
				"AddRateLimited": func(t *rapid.T) { q.AddRateLimited(items.Draw(t, "item")) },
				"TryGet":         func(t *rapid.T) { q.TryGet() },
				"Done":           func(t *rapid.T) { q.Done(items.Draw(t, "item")) },
				"wait":           func(t *rapid.T) { advance(time.Second / 3) },
				"": func(t *rapid.T) { // runs after every action
					update()
					got := provider.Queue("pods").Stats()
					if diff := cmp.Diff(q.Stats(), got, ignoreUnreported); diff != "" {
						t.Fatalf("metrics mismatch (-want +got):\n%s", diff)
					}
				},
			})
		})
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
				for range q.Consume(t.Context()) {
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
