package prometheus_test

import (
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"

	"example.com/typedqueue"
	queueprom "example.com/typedqueue/contrib/prometheus"
)

func TestWatchKeepsExistingCallbacks(t *testing.T) {
	var calls []string
	q := typedqueue.Queue[string]{
		OnGet:  func(item string, _ time.Duration) { calls = append(calls, "OnGet "+item) },
		OnDone: func(item string, _ time.Duration) { calls = append(calls, "OnDone "+item) },
	}
	defer q.ShutDown()
	registry := prometheus.NewPedanticRegistry()
	if err := queueprom.Watch(registry, "orders", &q); err != nil {
		t.Fatal(err)
	}

	q.Add("a")
	q.Get()
	q.Done("a")

	if diff := cmp.Diff([]string{"OnGet a", "OnDone a"}, calls); diff != "" {
		t.Errorf("callbacks (-want +got):\n%s", diff)
	}
	if got := nonzeroValues(t, registry, "orders")["workqueue_work_duration_seconds_count"]; got != 1 {
		t.Errorf("measured %v attempts, want 1", got)
	}
}

func TestWatchAcceptsAnyUTF8Name(t *testing.T) {
	const name = "größe\"\\\n{}"
	registry := prometheus.NewPedanticRegistry()
	newWatchedQueue(t, registry, name).Add(1)

	checkValues(t, registry, name, map[string]float64{"workqueue_depth": 1, "workqueue_adds_total": 1})
}

func TestWatchRejectsInvalidAndDuplicateNames(t *testing.T) {
	registry := prometheus.NewPedanticRegistry()
	newWatchedQueue(t, registry, "taken")

	for _, name := range []string{"", "\xff", "a\xc3", "taken"} {
		var q typedqueue.Queue[int]
		err := queueprom.Watch(registry, name, &q)
		if err == nil || !strings.HasPrefix(err.Error(), "queueprom: queue name") {
			t.Errorf("Watch(%q) = %v, want an error about the name", name, err)
		}
		if q.OnGet != nil || q.OnDone != nil {
			t.Errorf("Watch(%q) modified the queue", name)
		}
	}
}

func TestWatchPanicsOnNilArguments(t *testing.T) {
	tests := []struct {
		registry prometheus.Registerer
		queue    *typedqueue.Queue[int]
		want     string
	}{
		{queue: new(typedqueue.Queue[int]), want: "typedqueue: nil registry"},
		{registry: prometheus.NewRegistry(), want: "typedqueue: nil queue"},
	}
	for _, tt := range tests {
		t.Run(tt.want, func(t *testing.T) {
			defer func() {
				if got := recover(); got != tt.want {
					t.Errorf("panic = %v, want %q", got, tt.want)
				}
			}()
			queueprom.Watch(tt.registry, "orders", tt.queue)
		})
	}
}

func TestWatchStatsExportsNoHistograms(t *testing.T) {
	q := typedqueue.NewFIFO(identity)
	defer q.ShutDown()
	q.Replace([]int{1, 2, 3})
	registry := prometheus.NewPedanticRegistry()
	if err := queueprom.WatchStats(registry, "orders", q); err != nil {
		t.Fatal(err)
	}

	checkValues(t, registry, "orders", map[string]float64{
		"workqueue_depth":      3,
		"workqueue_adds_total": 3,
	})
	for name, m := range gather(t, registry, "orders") {
		if m.Histogram != nil {
			t.Errorf("got histogram %s, want none", name)
		}
	}
}

func TestShutDownQueueKeepsMetricsUntilReplaced(t *testing.T) {
	registry := prometheus.NewPedanticRegistry()
	q := newWatchedQueue(t, registry, "orders")
	q.Add(1)
	q.ShutDown()
	checkValues(t, registry, "orders", map[string]float64{
		"workqueue_depth":      1,
		"workqueue_adds_total": 1,
	})

	// Nothing the old queue does, before or after, counts for its replacement.
	q.Get()
	newWatchedQueue(t, registry, "orders")
	q.Done(1)
	checkValues(t, registry, "orders", map[string]float64{})
}

func TestWatchDoesNotKeepQueuesAlive(t *testing.T) {
	registry := prometheus.NewPedanticRegistry()
	newWatchedQueue(t, registry, "kept")
	watchAndDrop := func() error {
		var q typedqueue.RateLimitingQueue[int]
		err := queueprom.Watch(registry, "dropped", &q.Queue)
		q.AddAll(1, 2)
		q.AddAfter(3, time.Hour)
		q.Get()
		return err
	}
	if err := watchAndDrop(); err != nil {
		t.Fatal(err)
	}

	if !collectGarbageUntil(func() bool { return watchAndDrop() == nil }) {
		t.Error("the name of an unreachable queue is still in use")
	}
	if !collectGarbageUntil(func() bool { return len(gather(t, registry, "dropped")) == 0 }) {
		t.Error("an unreachable queue still has metrics")
	}
	if len(gather(t, registry, "kept")) == 0 {
		t.Error("a reachable queue has lost its metrics")
	}
}

func TestWatchStatsKeepsQueueUntilRemoved(t *testing.T) {
	registry := prometheus.NewPedanticRegistry()
	q := &fakeQueue{stats: typedqueue.Stats{Ready: 3}}
	if err := queueprom.WatchStats(registry, "orders", q); err != nil {
		t.Fatal(err)
	}

	runtime.GC()
	checkValues(t, registry, "orders", map[string]float64{"workqueue_depth": 3})
	if err := queueprom.WatchStats(registry, "orders", new(fakeQueue)); err == nil {
		t.Error("WatchStats() = nil for a name in use, want an error")
	}

	queueprom.Remove(registry, "orders")
	if got := gather(t, registry, "orders"); len(got) > 0 {
		t.Errorf("got %d metrics after Remove, want none", len(got))
	}
	newWatchedQueue(t, registry, "orders") // the name is available again
}

// collectGarbageUntil reports whether cond holds within a few GC cycles.
func collectGarbageUntil(cond func() bool) bool {
	const maxCycles = 10
	for range maxCycles {
		runtime.GC()
		if cond() {
			return true
		}
	}
	return false
}

func TestScrapesSucceedWhileQueuesAreReplaced(t *testing.T) {
	const replacements = 25
	registry := prometheus.NewPedanticRegistry()

	var wg sync.WaitGroup
	for _, name := range []string{"a", "b", "c", "d"} {
		wg.Go(func() {
			for range replacements {
				q := newWatchedQueue(t, registry, name)
				q.Add(1)
				q.Get()
				q.Done(1)
				q.ShutDown()
				if got := nonzeroValues(t, registry, name)["workqueue_completed_total"]; got != 1 {
					t.Errorf("queue %q completed %v attempts, want 1", name, got)
				}
			}
		})
	}
	wg.Wait()
}
