package prometheus_test

import (
	"bytes"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"runtime"
	"slices"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"example.com/typedqueue"
	queueprom "example.com/typedqueue/contrib/prometheus"
)

// newQueue returns a queue whose metrics are in r until the test ends.
func newQueue(t testing.TB, r prometheus.Registerer, name string) *typedqueue.RateLimitingQueue[string] {
	t.Helper()
	var q typedqueue.RateLimitingQueue[string]
	if err := queueprom.Watch(r, name, &q.Queue); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { runtime.KeepAlive(&q) })
	return &q
}

func itself(i int) int { return i }

// gather returns the metrics of r by name.
func gather(t testing.TB, r prometheus.Gatherer) map[string]*dto.MetricFamily {
	t.Helper()
	all, err := r.Gather()
	if err != nil {
		t.Fatal(err)
	}
	byName := make(map[string]*dto.MetricFamily)
	for _, f := range all {
		byName[f.GetName()] = f
	}
	return byName
}

// value returns the gauge or counter of a queue, or 0 if there is none.
func value(families map[string]*dto.MetricFamily, metric, queue string) float64 {
	m := find(families, metric, queue)
	return m.GetGauge().GetValue() + m.GetCounter().GetValue()
}

func find(families map[string]*dto.MetricFamily, metric, queue string) *dto.Metric {
	for _, m := range families[metric].GetMetric() {
		if label(m, "name") == queue {
			return m
		}
	}
	return nil
}

func label(m *dto.Metric, name string) string {
	for _, l := range m.GetLabel() {
		if l.GetName() == name {
			return l.GetValue()
		}
	}
	return ""
}

// queues returns the names of the queues in families, sorted.
func queues(families map[string]*dto.MetricFamily) []string {
	names := make(map[string]bool)
	for _, f := range families {
		for _, m := range f.GetMetric() {
			names[label(m, "name")] = true
		}
	}
	return slices.Sorted(maps.Keys(names))
}

// scrape gets and parses the metrics of server. It may be called from any goroutine.
func scrape(t *testing.T, server *httptest.Server) map[string]*dto.MetricFamily {
	t.Helper()
	response, err := server.Client().Get(server.URL)
	if err != nil {
		t.Error(err)
		return nil
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusOK {
		t.Errorf("%v, %v:\n%s", response.Status, err, body)
	}
	parser := expfmt.NewTextParser(model.LegacyValidation)
	families, err := parser.TextToMetricFamilies(bytes.NewReader(body))
	if err != nil {
		t.Error(err)
	}
	return families
}

// serve serves the metrics of g until the test ends.
func serve(t *testing.T, g prometheus.Gatherer) *httptest.Server {
	server := httptest.NewServer(promhttp.HandlerFor(g, promhttp.HandlerOpts{}))
	t.Cleanup(server.Close)
	return server
}
