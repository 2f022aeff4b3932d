package prometheus_test

import (
	"os"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/expfmt"

	"example.com/typedqueue"
	queueprom "example.com/typedqueue/contrib/prometheus"
)

func Example() {
	registry := prometheus.NewRegistry() // or use prometheus.DefaultRegisterer

	var q typedqueue.RateLimitingQueue[string]
	if err := queueprom.Watch(registry, "orders", &q.Queue); err != nil {
		panic(err)
	}

	q.AddAll("a", "b", "c")
	q.Get()
	show(registry, "workqueue_depth", "workqueue_adds_total")
	// Output:
	// # HELP workqueue_adds_total Additions, retries included, that were neither merged nor dropped.
	// # TYPE workqueue_adds_total counter
	// workqueue_adds_total{name="orders"} 3
	// # HELP workqueue_depth Items that are ready.
	// # TYPE workqueue_depth gauge
	// workqueue_depth{name="orders"} 2
}

// show prints the metrics with these names.
func show(g prometheus.Gatherer, names ...string) {
	families, err := g.Gather()
	if err != nil {
		panic(err)
	}
	for _, f := range families {
		for _, name := range names {
			if f.GetName() == name {
				if _, err := expfmt.MetricFamilyToText(os.Stdout, f); err != nil {
					panic(err)
				}
			}
		}
	}
}
