package prometheus_test

import (
	"maps"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"example.com/typedqueue"
	queueprom "example.com/typedqueue/contrib/prometheus"
)

// newWatchedQueue returns a queue that is exported until the test ends.
func newWatchedQueue(
	t *testing.T, registry prometheus.Registerer, name string,
) *typedqueue.RateLimitingQueue[int] {
	t.Helper()
	q := new(typedqueue.RateLimitingQueue[int])
	if err := queueprom.Watch(registry, name, &q.Queue); err != nil {
		t.Errorf("Watch(%q) = %v, want nil", name, err)
	}
	t.Cleanup(q.ShutDown) // also keeps q alive
	return q
}

func identity(n int) int { return n }

// gather returns the metrics of the named queue, keyed by metric name.
func gather(t *testing.T, registry prometheus.Gatherer, name string) map[string]*dto.Metric {
	t.Helper()
	families, err := registry.Gather()
	if err != nil {
		t.Errorf("Gather: %v", err)
	}

	byName := make(map[string]*dto.Metric)
	for _, family := range families {
		for _, m := range family.Metric {
			if labelValue(m, "name") == name {
				byName[family.GetName()] = m
			}
		}
	}
	return byName
}

func labelValue(m *dto.Metric, name string) string {
	for _, label := range m.Label {
		if label.GetName() == name {
			return label.GetValue()
		}
	}
	return ""
}

// nonzeroValues returns the nonzero values of the named queue's metrics. A
// histogram is represented by its _count and _sum.
func nonzeroValues(t *testing.T, registry prometheus.Gatherer, name string) map[string]float64 {
	t.Helper()
	values := make(map[string]float64)
	for metric, m := range gather(t, registry, name) {
		switch {
		case m.Gauge != nil:
			values[metric] = m.Gauge.GetValue()
		case m.Counter != nil:
			values[metric] = m.Counter.GetValue()
		case m.Histogram != nil:
			values[metric+"_count"] = float64(m.Histogram.GetSampleCount())
			values[metric+"_sum"] = m.Histogram.GetSampleSum()
		}
	}
	maps.DeleteFunc(values, func(_ string, v float64) bool { return v == 0 })
	return values
}

// checkValues checks that the named queue's metrics have the wanted values and
// that all its other metrics are zero.
func checkValues(t *testing.T, registry prometheus.Gatherer, name string, want map[string]float64) {
	t.Helper()
	if diff := cmp.Diff(want, nonzeroValues(t, registry, name)); diff != "" {
		t.Errorf("metrics of queue %q (-want +got):\n%s", name, diff)
	}
}
