package prometheus_test

import (
	"fmt"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/client-go/util/workqueue"
	"k8s.io/component-base/metrics/legacyregistry"
	_ "k8s.io/component-base/metrics/prometheus/workqueue" // exports the metrics of client-go
	"sigs.k8s.io/controller-runtime/pkg/controller/priorityqueue"
	"sigs.k8s.io/controller-runtime/pkg/metrics"
)

func TestSharesRegistryWithComponentBase(t *testing.T) {
	t.Parallel()
	testSharedRegistry(t, legacyregistry.Registerer(), legacyregistry.DefaultGatherer, func() {
		q := workqueue.NewTypedRateLimitingQueueWithConfig(
			workqueue.DefaultTypedControllerRateLimiter[string](),
			workqueue.TypedRateLimitingQueueConfig[string]{Name: "kubernetes"},
		)
		t.Cleanup(q.ShutDown)
		q.Add("a")
	})
}

func TestSharesRegistryWithControllerRuntime(t *testing.T) {
	t.Parallel()
	testSharedRegistry(t, metrics.Registry, metrics.Registry, func() {
		q := priorityqueue.New[string]("kubernetes")
		t.Cleanup(q.ShutDown)
		q.Add("a")
	})
}

// testSharedRegistry follows the README's instructions for sharing a registry,
// and checks that Prometheus sees both kinds of queue under the same metric
// names, whichever was created first.
func testSharedRegistry(
	t *testing.T, registry prometheus.Registerer, gatherer prometheus.Gatherer, startKubeQueue func(),
) {
	prefixed := prometheus.WrapRegistererWithPrefix("typedqueue_", registry)
	newExportedQueue(t, prefixed, "before")
	startKubeQueue()
	newExportedQueue(t, prefixed, "after")

	relabeling := codeBlocks(t, "README.md", "yaml")[0]
	s := startServer(t, gatherer, serverOptions{scrapeConfig: relabeling})

	sharedMetrics := []string{
		"workqueue_depth",
		"workqueue_adds_total",
		"workqueue_retries_total",
		"workqueue_queue_duration_seconds_count",
		"workqueue_work_duration_seconds_count",
		"workqueue_unfinished_work_seconds",
		"workqueue_longest_running_processor_seconds",
	}
	for _, metric := range sharedMetrics {
		for _, name := range []string{"before", "kubernetes", "after"} {
			s.waitForData(t, fmt.Sprintf("%s{name=%q}", metric, name))
		}
	}
	s.waitForData(t, "count(workqueue_paused) == 2")
}
