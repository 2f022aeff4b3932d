// Package kubernetes tests that the metrics of typedqueue can share a registry with those of Kubernetes.
package kubernetes

import (
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/client-go/util/workqueue"
	"k8s.io/component-base/metrics/legacyregistry"
	_ "k8s.io/component-base/metrics/prometheus/workqueue"
	"sigs.k8s.io/controller-runtime/pkg/controller/priorityqueue"
	"sigs.k8s.io/controller-runtime/pkg/metrics"

	"example.com/typedqueue"
	queueprom "example.com/typedqueue/contrib/prometheus"
)

func TestComponentBase(t *testing.T) {
	testRegistry(t, legacyregistry.Registerer(), func() {
		config := workqueue.TypedRateLimitingQueueConfig[string]{Name: "theirs"}
		q := workqueue.NewTypedRateLimitingQueueWithConfig(workqueue.DefaultTypedControllerRateLimiter[string](), config)
		q.Add("a")
	})
}

func TestControllerRuntime(t *testing.T) {
	testRegistry(t, metrics.Registry, func() {
		q := priorityqueue.New[string]("theirs")
		q.Add("a")
		q.Get() // waits until a has been added
	})
}

// testRegistry watches a queue before and after addTheirs adds an item to the queue "theirs", and looks for all
// three in registry.
func testRegistry(t *testing.T, registry prometheus.Registerer, addTheirs func()) {
	var before, after, same typedqueue.Queue[string]
	defer before.ShutDown()
	defer same.ShutDown()
	defer after.ShutDown() // until then they are in use, so they are not garbage-collected
	if err := queueprom.Watch(registry, "before", &before); err != nil {
		t.Fatal(err)
	}
	addTheirs()
	if err := queueprom.Watch(registry, "after", &after); err != nil {
		t.Fatal(err)
	}
	if err := queueprom.Watch(registry, "theirs", &same); err != nil { // adds the metrics that only typedqueue has
		t.Fatal(err)
	}
	before.Add("a")
	after.Add("a")

	families, err := registry.(prometheus.Gatherer).Gather()
	if err != nil {
		t.Fatal(err)
	}
	metrics := 0
	for _, f := range families {
		if !strings.HasPrefix(f.GetName(), "workqueue_") {
			continue
		}
		metrics++
		var queues []string
		for _, m := range f.Metric {
			for _, label := range m.Label {
				if label.GetName() == "name" {
					queues = append(queues, label.GetValue())
				}
			}
		}
		if slices.Sort(queues); !slices.Equal(queues, []string{"after", "before", "theirs"}) {
			t.Errorf("%s has the queues %q, want all three", f.GetName(), queues)
		}
	}
	if metrics != 17 {
		t.Errorf("there are %d metrics, want 17", metrics)
	}
}
