package prometheus_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"example.com/typedqueue"
	queueprom "example.com/typedqueue/contrib/prometheus"
)

// A fakeQueue reports fixed Stats.
type fakeQueue struct{ stats typedqueue.Stats }

func (q *fakeQueue) Stats() typedqueue.Stats { return q.stats }

func TestEachStatHasItsOwnMetric(t *testing.T) {
	q := &fakeQueue{stats: typedqueue.Stats{
		Paused:            true,
		Ready:             2,
		Processing:        3,
		Scheduled:         4,
		Delayed:           5,
		Failing:           6,
		Adds:              7,
		Deduplicated:      8,
		Rejected:          9,
		Completed:         10,
		Succeeded:         11,
		Retries:           12,
		Postponed:         13,
		Discarded:         14,
		UnmatchedDones:    15,
		LongestProcessing: 1500 * time.Millisecond,
		UnfinishedWork:    2500 * time.Millisecond,
	}}
	registry := prometheus.NewPedanticRegistry()
	if err := queueprom.WatchStats(registry, "orders", q); err != nil {
		t.Fatal(err)
	}

	checkValues(t, registry, "orders", map[string]float64{
		"workqueue_paused":                            1,
		"workqueue_depth":                             2,
		"workqueue_processing":                        3,
		"workqueue_scheduled":                         4,
		"workqueue_delayed":                           5,
		"workqueue_failing":                           6,
		"workqueue_adds_total":                        7,
		"workqueue_deduplicated_total":                8,
		"workqueue_rejected_total":                    9,
		"workqueue_completed_total":                   10,
		"workqueue_succeeded_total":                   11,
		"workqueue_retries_total":                     12,
		"workqueue_postponed_total":                   13,
		"workqueue_discarded_total":                   14,
		"workqueue_unmatched_dones_total":             15,
		"workqueue_longest_running_processor_seconds": 1.5,
		"workqueue_unfinished_work_seconds":           2.5,
	})
}

func TestMetricsMeasureTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		registry := prometheus.NewPedanticRegistry()
		q := newWatchedQueue(t, registry, "orders")

		q.AddAll(1, 2, 3)
		time.Sleep(2 * time.Second)
		q.Get()
		q.Get()
		time.Sleep(3 * time.Second)
		q.Done(1)
		q.Get()
		time.Sleep(time.Second)

		checkValues(t, registry, "orders", map[string]float64{
			"workqueue_adds_total":                        3,
			"workqueue_completed_total":                   1,
			"workqueue_processing":                        2,
			"workqueue_queue_duration_seconds_count":      3,
			"workqueue_queue_duration_seconds_sum":        2 + 2 + 5,
			"workqueue_work_duration_seconds_count":       1,
			"workqueue_work_duration_seconds_sum":         3,
			"workqueue_longest_running_processor_seconds": 4,
			"workqueue_unfinished_work_seconds":           4 + 1,
		})
	})
}

func TestMetricsCountRunnerOutcomes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		registry := prometheus.NewPedanticRegistry()
		q := newWatchedQueue(t, registry, "orders")
		results := []error{
			nil,
			errors.New("unavailable"),
			typedqueue.Terminal(errors.New("invalid")),
			typedqueue.RetryAfter(time.Hour, nil),
			typedqueue.RequeueAfter(time.Hour),
		}
		for i := range results {
			q.Add(i)
		}

		r := typedqueue.Runner[int]{
			Queue:   q,
			Process: func(_ context.Context, i int) error { return results[i] },
			Logger:  slog.New(slog.DiscardHandler),
		}
		go r.Run(t.Context())
		synctest.Wait()

		checkValues(t, registry, "orders", map[string]float64{
			"workqueue_adds_total":                   7, // includes the two delayed items
			"workqueue_completed_total":              5,
			"workqueue_succeeded_total":              2,
			"workqueue_retries_total":                1,
			"workqueue_discarded_total":              1,
			"workqueue_postponed_total":              1,
			"workqueue_failing":                      1,
			"workqueue_delayed":                      2,
			"workqueue_scheduled":                    1,
			"workqueue_queue_duration_seconds_count": 5,
			"workqueue_work_duration_seconds_count":  5,
		})
	})
}

func TestMetricsFollowNamingConventions(t *testing.T) {
	registry := prometheus.NewPedanticRegistry()
	newWatchedQueue(t, registry, "orders")

	problems, err := testutil.GatherAndLint(registry)
	if err != nil || len(problems) > 0 {
		t.Errorf("GatherAndLint() = %v, %v, want no problems", problems, err)
	}
}

func TestHistogramsAreClassicAndNative(t *testing.T) {
	registry := prometheus.NewPedanticRegistry()
	q := newWatchedQueue(t, registry, "orders")
	q.OnGet(1, time.Second)
	h := gather(t, registry, "orders")["workqueue_queue_duration_seconds"].GetHistogram()

	// The rounding errors matter: they are part of Kubernetes' label values.
	want := []float64{
		1e-8, 1e-7, 1e-6, 9.999999999999999e-6, 9.999999999999999e-5,
		0.001, 0.01, 0.1, 1, 10, 100, 1000,
	}
	var got []float64
	for _, bucket := range h.GetBucket() {
		got = append(got, bucket.GetUpperBound())
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("classic buckets (-want +got):\n%s", diff)
	}

	if schema, spans := h.GetSchema(), len(h.GetPositiveSpan()); schema != 3 || spans != 1 {
		t.Errorf("native histogram has schema %d and %d spans, want 3 and 1", schema, spans)
	}
}

func TestCountersCarryCreationTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		registry := prometheus.NewPedanticRegistry()
		want := time.Now()
		newWatchedQueue(t, registry, "orders")
		time.Sleep(time.Hour)

		adds := gather(t, registry, "orders")["workqueue_adds_total"].GetCounter()
		if got := adds.GetCreatedTimestamp().AsTime(); !got.Equal(want) {
			t.Errorf("created timestamp = %v, want %v", got, want)
		}
	})
}

func TestWatchStatsCountersHaveNoCreationTime(t *testing.T) {
	registry := prometheus.NewPedanticRegistry()
	var q typedqueue.Queue[int]
	q.Add(1)
	if err := queueprom.WatchStats(registry, "orders", &q); err != nil {
		t.Fatal(err)
	}

	adds := gather(t, registry, "orders")["workqueue_adds_total"].GetCounter()
	if got := adds.GetValue(); got != 1 {
		t.Errorf("adds = %v, want 1", got)
	}
	if got := adds.GetCreatedTimestamp(); got != nil {
		t.Errorf("created timestamp = %v, want none", got.AsTime())
	}
}

func TestCountersAreMonotonicAndExactUnderLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const items, scrapes = 2000, 20
		registry := prometheus.NewPedanticRegistry()
		q := newWatchedQueue(t, registry, "orders")

		var wg sync.WaitGroup
		for i := range items {
			wg.Go(func() {
				q.Add(i)
				item, _ := q.Get()
				q.Done(item)
			})
		}
		var previous map[string]float64
		for range scrapes {
			current := nonzeroValues(t, registry, "orders")
			for metric, before := range previous {
				isCounter := strings.HasSuffix(metric, "_total") || strings.HasSuffix(metric, "_count")
				if isCounter && current[metric] < before {
					t.Errorf("%s fell from %v to %v", metric, before, current[metric])
				}
			}
			previous = current
		}
		wg.Wait()

		checkValues(t, registry, "orders", map[string]float64{
			"workqueue_adds_total":                   items,
			"workqueue_completed_total":              items,
			"workqueue_queue_duration_seconds_count": items,
			"workqueue_work_duration_seconds_count":  items,
		})
	})
}
