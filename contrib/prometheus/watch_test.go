package prometheus_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	dto "github.com/prometheus/client_model/go"

	"example.com/typedqueue"
	queueprom "example.com/typedqueue/contrib/prometheus"
)

func TestWatch_Values(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := prometheus.NewPedanticRegistry()
		q := newQueue(t, r, "q")
		q.AddAll("a", "b", "a")
		time.Sleep(2 * time.Second)
		q.Get() // a, after 2 s
		time.Sleep(3 * time.Second)
		q.AddRateLimited("a") // in 1 s
		q.Done("a")           // after 3 s
		q.Done("x")
		time.Sleep(time.Second)
		q.Get() // b, after 6 s
		time.Sleep(500 * time.Millisecond)
		q.AddAfter("c", time.Hour)

		want := map[string]float64{
			"workqueue_depth":                             1, // a
			"workqueue_adds_total":                        3,
			"workqueue_unfinished_work_seconds":           0.5,
			"workqueue_longest_running_processor_seconds": 0.5,
			"workqueue_retries_total":                     1,
			"workqueue_failing":                           1, // a
			"workqueue_given_up_total":                    0,
			"workqueue_succeeded_total":                   0,
			"workqueue_done_total":                        1,
			"workqueue_paused":                            0,
			"workqueue_processing":                        1, // b
			"workqueue_waiting":                           1, // c
			"workqueue_merged_total":                      1,
			"workqueue_dropped_total":                     0,
			"workqueue_stray_done_total":                  1,
		}
		got := gather(t, r)
		wantValues(t, got, "q", want)
		wantHistogram(t, got, "workqueue_queue_duration_seconds", "q", 2, 2+6)
		wantHistogram(t, got, "workqueue_work_duration_seconds", "q", 1, 3)

		q.ShutDown()
		q.Get() // a, after 500 ms
		time.Sleep(time.Second)
		want["workqueue_depth"], want["workqueue_processing"] = 0, 2
		want["workqueue_waiting"], want["workqueue_dropped_total"] = 0, 1
		want["workqueue_unfinished_work_seconds"], want["workqueue_longest_running_processor_seconds"] = 2.5, 1.5
		got = gather(t, r)
		wantValues(t, got, "q", want)
		wantHistogram(t, got, "workqueue_queue_duration_seconds", "q", 3, 2+6+0.5)
	})
}

// What becomes of the items is counted by Run.
func TestWatch_Run(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := prometheus.NewPedanticRegistry()
		q := newQueue(t, r, "q")
		q.MaxAttempts = 2
		q.OnFailure = func(typedqueue.Failure[string]) {}
		want := func(when string, succeeded, failing, givenUp, paused float64) {
			t.Helper()
			all := gather(t, r)
			for name, want := range map[string]float64{
				"succeeded_total": succeeded, "failing": failing, "given_up_total": givenUp, "paused": paused,
			} {
				if got := value(all, "workqueue_"+name, "q"); got != want {
					t.Errorf("%s: %s is %v, want %v", when, name, got, want)
				}
			}
		}

		resume := q.Pause()
		q.AddAll("good", "bad")
		go q.Run(t.Context(), 1, func(_ context.Context, item string) error {
			if item == "bad" {
				return errors.New("it is bad")
			}
			return nil
		})
		synctest.Wait()
		want("during the pause", 0, 0, 0, 1)
		resume()
		synctest.Wait()
		want("after the first failure", 1, 1, 0, 0)
		time.Sleep(time.Second)
		synctest.Wait()
		want("after the last failure", 1, 0, 1, 0)
	})
}

// wantValues compares all gauges and counters of a queue.
func wantValues(t *testing.T, families map[string]*dto.MetricFamily, queue string, want map[string]float64) {
	t.Helper()
	got := make(map[string]float64)
	for name, f := range families {
		if m := find(families, name, queue); m != nil && f.GetType() != dto.MetricType_HISTOGRAM {
			got[name] = value(families, name, queue)
		}
	}
	if !maps.Equal(got, want) {
		t.Errorf("got  %v\nwant %v", got, want)
	}
}

func wantHistogram(t *testing.T, families map[string]*dto.MetricFamily, metric, queue string, count uint64, sum float64) {
	t.Helper()
	h := find(families, metric, queue).GetHistogram()
	if h.GetSampleCount() != count || math.Abs(h.GetSampleSum()-sum) > 1e-9 {
		t.Errorf("%s: %d of %v s in all, want %d of %v s", metric, h.GetSampleCount(), h.GetSampleSum(), count, sum)
	}
}

func TestWatch_Text(t *testing.T) {
	r := prometheus.NewPedanticRegistry()
	var q typedqueue.Queue[int]
	if err := queueprom.Watch(r, "items", &q); err != nil {
		t.Fatal(err)
	}
	q.AddAll(1, 2, 2)
	f := typedqueue.NewFIFO(itself)
	if err := queueprom.WatchFIFO(r, "objects", f); err != nil {
		t.Fatal(err)
	}
	f.Replace([]int{1, 2, 3})

	const want = `
# HELP workqueue_adds_total Additions, retries included, that were neither merged nor dropped.
# TYPE workqueue_adds_total counter
workqueue_adds_total{name="items"} 2
workqueue_adds_total{name="objects"} 3
# HELP workqueue_depth Items that are ready.
# TYPE workqueue_depth gauge
workqueue_depth{name="items"} 2
workqueue_depth{name="objects"} 3
# HELP workqueue_done_total Items that have been processed, successfully or not.
# TYPE workqueue_done_total counter
workqueue_done_total{name="items"} 0
workqueue_done_total{name="objects"} 0
# HELP workqueue_dropped_total Additions that were dropped because the queue was shut down.
# TYPE workqueue_dropped_total counter
workqueue_dropped_total{name="items"} 0
workqueue_dropped_total{name="objects"} 0
# HELP workqueue_failing Items that have failed, and have neither succeeded nor been given up since.
# TYPE workqueue_failing gauge
workqueue_failing{name="items"} 0
workqueue_failing{name="objects"} 0
# HELP workqueue_given_up_total Items that Run has given up.
# TYPE workqueue_given_up_total counter
workqueue_given_up_total{name="items"} 0
workqueue_given_up_total{name="objects"} 0
# HELP workqueue_longest_running_processor_seconds How long the oldest item that is being processed has taken so far.
# TYPE workqueue_longest_running_processor_seconds gauge
workqueue_longest_running_processor_seconds{name="items"} 0
workqueue_longest_running_processor_seconds{name="objects"} 0
# HELP workqueue_merged_total Additions that were merged with an earlier one.
# TYPE workqueue_merged_total counter
workqueue_merged_total{name="items"} 1
workqueue_merged_total{name="objects"} 0
# HELP workqueue_paused 1 while the queue is paused and hands out nothing, 0 otherwise.
# TYPE workqueue_paused gauge
workqueue_paused{name="items"} 0
workqueue_paused{name="objects"} 0
# HELP workqueue_processing Items that have been handed out and are not done.
# TYPE workqueue_processing gauge
workqueue_processing{name="items"} 0
workqueue_processing{name="objects"} 0
# HELP workqueue_queue_duration_seconds How long items were ready before they were handed out.
# TYPE workqueue_queue_duration_seconds histogram
workqueue_queue_duration_seconds_bucket{name="items",le="1e-08"} 0
workqueue_queue_duration_seconds_bucket{name="items",le="1e-07"} 0
workqueue_queue_duration_seconds_bucket{name="items",le="1e-06"} 0
workqueue_queue_duration_seconds_bucket{name="items",le="9.999999999999999e-06"} 0
workqueue_queue_duration_seconds_bucket{name="items",le="9.999999999999999e-05"} 0
workqueue_queue_duration_seconds_bucket{name="items",le="0.001"} 0
workqueue_queue_duration_seconds_bucket{name="items",le="0.01"} 0
workqueue_queue_duration_seconds_bucket{name="items",le="0.1"} 0
workqueue_queue_duration_seconds_bucket{name="items",le="1"} 0
workqueue_queue_duration_seconds_bucket{name="items",le="10"} 0
workqueue_queue_duration_seconds_bucket{name="items",le="100"} 0
workqueue_queue_duration_seconds_bucket{name="items",le="1000"} 0
workqueue_queue_duration_seconds_bucket{name="items",le="+Inf"} 0
workqueue_queue_duration_seconds_sum{name="items"} 0
workqueue_queue_duration_seconds_count{name="items"} 0
# HELP workqueue_retries_total Failures after which a retry was scheduled.
# TYPE workqueue_retries_total counter
workqueue_retries_total{name="items"} 0
workqueue_retries_total{name="objects"} 0
# HELP workqueue_stray_done_total Calls of Done for items that were not processing, which is a bug in the program.
# TYPE workqueue_stray_done_total counter
workqueue_stray_done_total{name="items"} 0
workqueue_stray_done_total{name="objects"} 0
# HELP workqueue_succeeded_total Items that Run has processed successfully.
# TYPE workqueue_succeeded_total counter
workqueue_succeeded_total{name="items"} 0
workqueue_succeeded_total{name="objects"} 0
# HELP workqueue_unfinished_work_seconds How long the items that are being processed have taken so far, in total.
# TYPE workqueue_unfinished_work_seconds gauge
workqueue_unfinished_work_seconds{name="items"} 0
workqueue_unfinished_work_seconds{name="objects"} 0
# HELP workqueue_waiting Items that are due later.
# TYPE workqueue_waiting gauge
workqueue_waiting{name="items"} 0
workqueue_waiting{name="objects"} 0
# HELP workqueue_work_duration_seconds How long items were processed.
# TYPE workqueue_work_duration_seconds histogram
workqueue_work_duration_seconds_bucket{name="items",le="1e-08"} 0
workqueue_work_duration_seconds_bucket{name="items",le="1e-07"} 0
workqueue_work_duration_seconds_bucket{name="items",le="1e-06"} 0
workqueue_work_duration_seconds_bucket{name="items",le="9.999999999999999e-06"} 0
workqueue_work_duration_seconds_bucket{name="items",le="9.999999999999999e-05"} 0
workqueue_work_duration_seconds_bucket{name="items",le="0.001"} 0
workqueue_work_duration_seconds_bucket{name="items",le="0.01"} 0
workqueue_work_duration_seconds_bucket{name="items",le="0.1"} 0
workqueue_work_duration_seconds_bucket{name="items",le="1"} 0
workqueue_work_duration_seconds_bucket{name="items",le="10"} 0
workqueue_work_duration_seconds_bucket{name="items",le="100"} 0
workqueue_work_duration_seconds_bucket{name="items",le="1000"} 0
workqueue_work_duration_seconds_bucket{name="items",le="+Inf"} 0
workqueue_work_duration_seconds_sum{name="items"} 0
workqueue_work_duration_seconds_count{name="items"} 0
`
	if err := testutil.GatherAndCompare(r, strings.NewReader(want)); err != nil {
		t.Error(err)
	}
	problems, err := testutil.GatherAndLint(r)
	if err != nil || len(problems) != 0 {
		t.Error(problems, err)
	}
	runtime.KeepAlive(&q)
	runtime.KeepAlive(f)
}

func TestWatch_NativeHistograms(t *testing.T) {
	r := prometheus.NewPedanticRegistry()
	q := newQueue(t, r, "q")
	q.OnGet("item", 1500*time.Millisecond)
	h := find(gather(t, r), "workqueue_queue_duration_seconds", "q").GetHistogram()
	if len(h.GetPositiveSpan()) != 1 || h.GetSchema() != 3 {
		t.Errorf("no native histogram of factor 1.1: %v", h)
	}
}

func TestWatch_CreatedTimestamps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := prometheus.NewPedanticRegistry()
		created := time.Now()
		newQueue(t, r, "q")
		time.Sleep(time.Hour)
		adds := find(gather(t, r), "workqueue_adds_total", "q").GetCounter().GetCreatedTimestamp().AsTime()
		if !adds.Equal(created) {
			t.Errorf("the counter began at %v, want %v", adds, created)
		}
	})
}

// Watch keeps the functions that the queue had.
func TestWatch_Hooks(t *testing.T) {
	r := prometheus.NewPedanticRegistry()
	var q typedqueue.Queue[string]
	var calls []string
	q.OnGet = func(item string, _ time.Duration) { calls = append(calls, "get "+item) }
	q.OnDone = func(item string, _ time.Duration) { calls = append(calls, "done "+item) }
	if err := queueprom.Watch(r, "q", &q); err != nil {
		t.Fatal(err)
	}
	q.Add("a")
	q.Get()
	q.Done("a")
	if want := []string{"get a", "done a"}; !slices.Equal(calls, want) {
		t.Errorf("got %q, want %q", calls, want)
	}
	if n := find(gather(t, r), "workqueue_work_duration_seconds", "q").GetHistogram().GetSampleCount(); n != 1 {
		t.Errorf("%d items were measured, want 1", n)
	}
	runtime.KeepAlive(&q)
}

func TestWatch_Names(t *testing.T) {
	r := prometheus.NewPedanticRegistry()
	var q, other typedqueue.Queue[int]
	const special = "gr\u00f6\u00dfe\"\\\n{d}"
	if err := queueprom.Watch(r, special, &q); err != nil {
		t.Fatal(err)
	}
	if got := queues(scrape(t, serve(t, r))); !slices.Equal(got, []string{special}) {
		t.Errorf("got %q, want %q", got, special)
	}
	for _, name := range []string{"", "\xff", "a\xc3", special} {
		if err := queueprom.Watch(r, name, &other); err == nil || !strings.HasPrefix(err.Error(), "typedqueue: ") {
			t.Errorf("Watch with the name %q returned %v", name, err)
		}
	}
	if other.OnGet != nil {
		t.Error("Watch failed, but has changed the queue")
	}
	runtime.KeepAlive(&q)
}

func TestWatch_Nil(t *testing.T) {
	for want, f := range map[string]func() error{
		"typedqueue: nil registry": func() error { return queueprom.Watch(nil, "q", new(typedqueue.Queue[int])) },
		"typedqueue: nil queue": func() error {
			return queueprom.Watch(prometheus.NewRegistry(), "q", (*typedqueue.Queue[int])(nil))
		},
	} {
		func() {
			defer func() {
				if p := recover(); p != want {
					t.Errorf("the panic is %v, want %s", p, want)
				}
			}()
			_ = f()
		}()
	}
}

// The metrics of a queue that was shut down stay until another queue takes its name.
func TestWatch_AfterShutDown(t *testing.T) {
	type queue interface {
		Add(int)
		ShutDown()
	}
	r := prometheus.NewPedanticRegistry()
	for name, watch := range map[string]func(name string) (queue, error){
		"Queue": func(name string) (queue, error) {
			q := new(typedqueue.Queue[int])
			return q, queueprom.Watch(r, name, q)
		},
		"FIFO": func(name string) (queue, error) {
			q := typedqueue.NewFIFO(itself)
			return q, queueprom.WatchFIFO(r, name, q)
		},
	} {
		first, err := watch(name)
		if err != nil {
			t.Fatal(err)
		}
		first.Add(1)
		if _, err := watch(name); err == nil {
			t.Errorf("%s: two queues have one name", name)
		}
		first.ShutDown()
		if got := value(gather(t, r), "workqueue_adds_total", name); got != 1 {
			t.Errorf("%s: after ShutDown adds are %v, want 1", name, got)
		}
		second, err := watch(name)
		if err != nil {
			t.Errorf("%s: after ShutDown the name is not free: %v", name, err)
		}
		if got := value(gather(t, r), "workqueue_adds_total", name); got != 0 {
			t.Errorf("%s: the adds of the next queue are %v, want 0", name, got)
		}
		runtime.KeepAlive(first)
		runtime.KeepAlive(second)
	}
}

// Watch does not keep queues alive. When they are garbage-collected, their metrics disappear, and
// their names are free.
func TestWatch_GarbageCollection(t *testing.T) {
	r := prometheus.NewPedanticRegistry()
	newQueue(t, r, "kept")
	for name, watch := range map[string]func(name string) error{
		"RateLimitingQueue": func(name string) error {
			var q typedqueue.RateLimitingQueue[int]
			err := queueprom.Watch(r, name, &q.Queue)
			q.AddAll(1, 2)
			q.AddAfter(3, time.Hour)
			q.TryGet()
			return err
		},
		"FIFO": func(name string) error { return queueprom.WatchFIFO(r, name, typedqueue.NewFIFO(itself)) },
		"DeltaFIFO": func(name string) error {
			return queueprom.WatchFIFO(r, name, typedqueue.NewDeltaFIFO(itself))
		},
	} {
		if err := watch(name); err != nil {
			t.Error(err)
		}
		collected := func() bool { return !slices.Contains(queues(gather(t, r)), name) }
		if !eventually(collected) {
			t.Errorf("the %s is still there", name)
		}
		if err := watch(name); err != nil {
			t.Error(err)
		}
		if !eventually(func() bool { return watch(name) == nil }) { // without a scrape
			t.Errorf("the name of the %s is not free", name)
		}
	}
	if !eventually(func() bool { return slices.Equal(queues(gather(t, r)), []string{"kept"}) }) {
		t.Errorf("there are %q", queues(gather(t, r)))
	}
}

// eventually reports whether f returns true after some garbage collections.
func eventually(f func() bool) bool {
	for range 10 {
		runtime.GC()
		if f() {
			return true
		}
	}
	return false
}

// No scrape fails while queues work, are shut down and are replaced.
func TestWatch_Concurrent(t *testing.T) {
	r := prometheus.NewPedanticRegistry()
	server := serve(t, r)
	done := make(chan struct{})
	var scraping, working sync.WaitGroup
	scraping.Go(func() {
		for {
			select {
			case <-done:
				return
			default:
				scrape(t, server)
			}
		}
	})
	for i := range 4 {
		working.Go(func() {
			for range 50 {
				workOff(newQueue(t, r, fmt.Sprint("q", i)))
			}
		})
	}
	working.Wait()
	close(done)
	scraping.Wait()
}

// workOff adds items to q, processes them, and shuts q down.
func workOff(q *typedqueue.RateLimitingQueue[string]) {
	for i := range 20 {
		q.Add(fmt.Sprint(i))
	}
	q.AddAfter("later", time.Hour)
	var workers sync.WaitGroup
	for range 2 {
		workers.Go(func() {
			for item := range q.Consume(context.Background()) {
				if item == "7" {
					q.AddRateLimited(item)
				}
			}
		})
	}
	q.ShutDownWithDrain()
	workers.Wait()
}

// No counter ever falls, and at the end each is exact.
func TestWatch_Counters(t *testing.T) {
	const items, adders = 2000, 2
	r := prometheus.NewPedanticRegistry()
	q := newQueue(t, r, "q")
	var work sync.WaitGroup
	for n := range adders {
		work.Go(func() {
			for i := range items {
				q.Add(fmt.Sprint(n, i))
			}
		})
		work.Go(func() {
			for range items {
				item, _ := q.Get()
				q.Done(item)
				q.Done(item)
			}
		})
	}
	done := make(chan struct{})
	go func() { defer close(done); work.Wait() }()

	counts := make(map[string]float64)
	for finished := false; !finished; {
		select {
		case <-done:
			finished = true // one more scrape
		default:
		}
		for name, n := range counters(gather(t, r)) {
			if n < counts[name] {
				t.Fatalf("%s fell from %v to %v", name, counts[name], n)
			}
			counts[name] = n
		}
	}
	want := map[string]float64{
		"workqueue_adds_total":             items * adders,
		"workqueue_queue_duration_seconds": items * adders,
		"workqueue_work_duration_seconds":  items * adders,
		"workqueue_retries_total":          0,
		"workqueue_given_up_total":         0,
		"workqueue_succeeded_total":        0,
		"workqueue_done_total":             items * adders,
		"workqueue_merged_total":           0,
		"workqueue_dropped_total":          0,
		"workqueue_stray_done_total":       items * adders,
	}
	if !maps.Equal(counts, want) {
		t.Errorf("got  %v\nwant %v", counts, want)
	}
}

// counters returns the counters of the queue q, and the sample counts of its histograms.
func counters(families map[string]*dto.MetricFamily) map[string]float64 {
	counts := make(map[string]float64)
	for name, f := range families {
		switch m := find(families, name, "q"); f.GetType() {
		case dto.MetricType_COUNTER:
			counts[name] = m.GetCounter().GetValue()
		case dto.MetricType_HISTOGRAM:
			counts[name] = float64(m.GetHistogram().GetSampleCount())
		}
	}
	return counts
}
