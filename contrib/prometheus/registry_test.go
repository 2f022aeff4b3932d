package prometheus_test

import (
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"example.com/typedqueue"
	queueprom "example.com/typedqueue/contrib/prometheus"
)

// Sharing a registry with Kubernetes is tested in the repository's test module,
// to keep its libraries out of this module's dependencies.

func TestWatchReportsConflictingMetrics(t *testing.T) {
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(prometheus.NewGauge(prometheus.GaugeOpts{Name: "workqueue_depth"}))

	var q typedqueue.Queue[int]
	err := queueprom.Watch(registry, "orders", &q)
	for _, want := range []string{"workqueue_depth", "WrapRegistererWithPrefix"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Watch() = %v, want an error that mentions %s", err, want)
		}
	}
	if got := gather(t, registry, "orders"); len(got) > 0 {
		t.Errorf("got %d metrics, want none", len(got))
	}
	if q.OnGet != nil || q.OnDone != nil {
		t.Error("Watch modified the queue")
	}
}

func TestWatchSuggestsPrefixOnlyForConflicts(t *testing.T) {
	// Registration fails because the metrics already have this label.
	labels := prometheus.Labels{"name": "shop"}
	registry := prometheus.WrapRegistererWith(labels, prometheus.NewRegistry())

	err := queueprom.Watch(registry, "orders", new(typedqueue.Queue[int]))
	if err == nil || strings.Contains(err.Error(), "WrapRegistererWithPrefix") {
		t.Errorf("Watch() = %v, want an error that does not suggest a prefix", err)
	}
}

func TestWrappedRegistererAddsLabels(t *testing.T) {
	registry := prometheus.NewPedanticRegistry()
	shards := map[string]string{"orders": "east", "invoices": "east", "emails": "west"}
	for name, shard := range shards {
		wrapped := prometheus.WrapRegistererWith(prometheus.Labels{"shard": shard}, registry)
		newWatchedQueue(t, wrapped, name)
	}

	for name, want := range shards {
		gathered := gather(t, registry, name)
		if len(gathered) == 0 {
			t.Errorf("queue %q has no metrics", name)
		}
		for metric, m := range gathered {
			if got := labelValue(m, "shard"); got != want {
				t.Errorf("%s of queue %q has shard %q, want %q", metric, name, got, want)
			}
		}
	}
}

func TestNestedRegistryExportsQueues(t *testing.T) {
	inner := prometheus.NewRegistry()
	newWatchedQueue(t, inner, "orders").Add(1)
	outer := prometheus.NewPedanticRegistry()
	outer.MustRegister(inner)

	checkValues(t, outer, "orders", map[string]float64{
		"workqueue_depth":      1,
		"workqueue_adds_total": 1,
	})
}

func TestRemoveLeavesNoCollectorInUnusedRegistry(t *testing.T) {
	registry := prometheus.NewPedanticRegistry()
	queueprom.Remove(registry, "orders")

	descs := make(chan *prometheus.Desc)
	go func() {
		registry.Describe(descs)
		close(descs)
	}()
	for desc := range descs {
		t.Errorf("registry describes %v, want no metrics", desc)
	}
}
