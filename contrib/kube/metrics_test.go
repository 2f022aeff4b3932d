package kube_test

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/client-go/util/workqueue"
	"sigs.k8s.io/controller-runtime/pkg/controller/priorityqueue"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/kube"
)

// A testProvider also remembers what the histograms observe.
type testProvider struct {
	kube.StatsProvider
	waited, worked histogram
}

type histogram []float64

func (h *histogram) Observe(seconds float64) { *h = append(*h, seconds) }

func (p *testProvider) NewLatencyMetric(name string) workqueue.HistogramMetric {
	return both{p.StatsProvider.NewLatencyMetric(name), &p.waited}
}

func (p *testProvider) NewWorkDurationMetric(name string) workqueue.HistogramMetric {
	return both{p.StatsProvider.NewWorkDurationMetric(name), &p.worked}
}

type both [2]workqueue.HistogramMetric

func (b both) Observe(seconds float64) {
	b[0].Observe(seconds)
	b[1].Observe(seconds)
}

// reportable returns s without the values for which client-go has no metrics.
func reportable(s typedqueue.Stats) typedqueue.Stats {
	s.Waiting, s.Failing, s.Merged, s.Dropped, s.StrayDones = 0, 0, 0, 0, 0
	return s
}

func checkStats(t *testing.T, when string, got, want typedqueue.Stats) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %+v, want %+v", when, got, want)
	}
}

func TestReportMetrics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p testProvider
		var q typedqueue.RateLimitingQueue[string]
		var got, done []string
		q.OnGet = func(item string, _ time.Duration) { got = append(got, item) }
		q.OnDone = func(item string, _ time.Duration) { done = append(done, item) }
		update := kube.ReportMetrics(&p, "pods", &q.Queue)

		q.AddAll("a", "b", "c")
		time.Sleep(2 * time.Second)
		q.Get()
		checkStats(t, "after Get", p.Queue("pods").Stats(), typedqueue.Stats{Ready: 2, Processing: 1, Adds: 3})
		q.Get()
		time.Sleep(3 * time.Second)
		q.AddRateLimited("a")
		q.Done("a")
		want := typedqueue.Stats{Ready: 1, Processing: 1, Adds: 4, Dones: 1, Retries: 1, UnfinishedWork: 3 * time.Second, LongestProcessing: 3 * time.Second}
		checkStats(t, "after Done", p.Queue("pods").Stats(), want)

		q.Add("d")
		checkStats(t, "before update", p.Queue("pods").Stats(), want)
		update()
		want.Ready, want.Adds = 2, 5
		checkStats(t, "after update", p.Queue("pods").Stats(), want)

		if !slices.Equal(p.waited, histogram{2, 2}) || !slices.Equal(p.worked, histogram{3}) {
			t.Errorf("waited %v, worked %v", p.waited, p.worked)
		}
		if !slices.Equal(got, []string{"a", "b"}) || !slices.Equal(done, []string{"a"}) {
			t.Errorf("OnGet was called for %q, OnDone for %q", got, done)
		}
	})
}

func TestReportMetrics_Randomly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p kube.StatsProvider
		q := typedqueue.RateLimitingQueue[int]{Limiter: typedqueue.NewItemExponentialFailureRateLimiter[int](time.Second, time.Minute)}
		update := kube.ReportMetrics(&p, "pods", &q.Queue)
		random := rand.New(rand.NewPCG(1, 2))
		for range 2000 {
			item := random.IntN(5)
			switch random.IntN(5) {
			case 0:
				q.Add(item)
			case 1:
				q.AddRateLimited(item)
			case 2:
				q.TryGet()
			case 3:
				q.Done(item)
			case 4:
				time.Sleep(time.Duration(random.IntN(1e9)))
			}
			update()
			checkStats(t, "after update", p.Queue("pods").Stats(), reportable(q.Stats()))
		}
	})
}

// After the last Done the metrics are right, in whatever order the workers update them.
func TestReportMetrics_Concurrently(t *testing.T) {
	var p kube.StatsProvider
	var queues sync.WaitGroup
	for range 2 { // of the same name
		var q typedqueue.Queue[string]
		update := kube.ReportMetrics(&p, "pods", &q)
		for range 3 {
			queues.Go(func() {
				for range q.Consume(t.Context()) {
				}
			})
		}
		queues.Go(func() {
			for i := range 1000 {
				q.Add(strconv.Itoa(i))
				update()
			}
			q.ShutDown()
		})
	}
	queues.Wait()
	checkStats(t, "at the end", p.Queue("pods").Stats(), typedqueue.Stats{Adds: 2000, Dones: 2000})
}

func TestReportMetrics_Nil(t *testing.T) {
	for want, f := range map[string]func(){
		"typedqueue: nil MetricsProvider": func() { kube.ReportMetrics(nil, "pods", new(typedqueue.Queue[int])) },
		"typedqueue: nil queue":           func() { kube.ReportMetrics[int](new(kube.StatsProvider), "pods", nil) },
	} {
		func() {
			defer func() {
				if r := recover(); r != want {
					t.Errorf("panic: %v, want %s", r, want)
				}
			}()
			f()
		}()
	}
}

func TestStatsProvider(t *testing.T) {
	for library, newQueue := range map[string]func(limiter, *kube.StatsProvider) queue{
		"client-go": func(l limiter, p *kube.StatsProvider) queue {
			return workqueue.NewTypedRateLimitingQueueWithConfig(l, workqueue.TypedRateLimitingQueueConfig[string]{Name: "pods", MetricsProvider: p})
		},
		"controller-runtime": func(l limiter, p *kube.StatsProvider) queue {
			return priorityqueue.New("pods", func(o *priorityqueue.Opts[string]) { o.RateLimiter, o.MetricProvider = l, p })
		},
	} {
		t.Run(library, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var p kube.StatsProvider
				testStatsProvider(t, &p, newQueue(typedqueue.NewItemExponentialFailureRateLimiter[string](time.Second, time.Hour), &p))
			})
		})
	}
}

// testStatsProvider uses q, which reports to p, and shuts it down.
func testStatsProvider(t *testing.T, p *kube.StatsProvider, q queue) {
	check := func(when string, want typedqueue.Stats) {
		t.Helper()
		synctest.Wait()
		checkStats(t, when, p.Queue("pods").Stats(), want)
	}
	q.Add("a")
	q.Add("b")
	q.AddRateLimited("c")
	check("two ready, one waiting", typedqueue.Stats{Ready: 2, Adds: 2, Retries: 1})
	time.Sleep(100 * time.Millisecond)
	q.Get()
	q.Get()
	check("two processing", typedqueue.Stats{Processing: 2, Adds: 2, Retries: 1})
	time.Sleep(500 * time.Millisecond)
	check("half a second later", typedqueue.Stats{Processing: 2, Adds: 2, Retries: 1, UnfinishedWork: 800 * time.Millisecond, LongestProcessing: 400 * time.Millisecond})
	q.Done("a")
	time.Sleep(500 * time.Millisecond)
	q.ShutDown()
	q.Done("b")
	check("after shutdown", typedqueue.Stats{Ready: 1, Adds: 3, Dones: 2, Retries: 1})
}
