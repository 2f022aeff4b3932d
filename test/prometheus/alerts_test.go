package prometheus_test

import (
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"text/template"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"

	"example.com/typedqueue"
	"example.com/typedqueue/test/internal/tools"
)

func TestAlertRulesPassUnitTests(t *testing.T) {
	run(t, contribDir, tools.Require(t, "promtool"), "test", "rules", "alerts_test.yml")
}

func TestAlertsUseExportedMetrics(t *testing.T) {
	exported := exportedMetrics(t)
	for _, metric := range findAll(t, `(workqueue_\w+)`, readContribFile(t, "alerts.yml")) {
		if !exported.Contains(metric) {
			t.Errorf("alerts.yml uses %s, which is not exported", metric)
		}
	}
}

func TestEveryAlertIsDocumentedAndTested(t *testing.T) {
	rules := readContribFile(t, "alerts.yml")
	alerts := findAll(t, `alert: (\w+)`, rules)

	patterns := map[string]string{
		"README.md":       "(?m)^\\| `(WorkQueue\\w+)`",
		"RUNBOOK.md":      `(?m)^## (WorkQueue\w+)$`,
		"alerts_test.yml": `alertname: (\w+)`,
	}
	for file, pattern := range patterns {
		got := slices.Compact(findAll(t, pattern, readContribFile(t, file)))
		if diff := cmp.Diff(alerts, got); diff != "" {
			t.Errorf("alerts in %s (-want +got):\n%s", file, diff)
		}
	}

	anchors := findAll(t, `RUNBOOK\.md#(\w+)`, rules)
	if !slices.EqualFunc(anchors, alerts, strings.EqualFold) {
		t.Errorf("runbook links lead to %q, want %q", anchors, alerts)
	}
}

// The unit tests use handwritten series. This test checks the assumptions behind
// them by evaluating the rules on metrics recorded from real queues.
func TestAlertsDiagnoseRealQueues(t *testing.T) {
	tests := []struct {
		name  string
		start func(*testing.T, *queue)
		want  []string // the alerts that are firing at the end
	}{
		{
			name: "paused with a backlog",
			start: func(t *testing.T, q *queue) {
				q.Pause()
				addItems(q, 5000)
			},
			want: []string{"WorkQueuePaused"},
		},
		{
			name:  "no workers",
			start: func(t *testing.T, q *queue) { addItems(q, 1) },
			want:  []string{"WorkQueueStalled"},
		},
		{
			name:  "one item of many always fails",
			start: withOneBadItem(errUnavailable),
			want:  []string{"WorkQueueItemsFailing"},
		},
		{
			name:  "one item of many is always postponed",
			start: withOneBadItem(typedqueue.RetryAfter(30*time.Second, nil)),
			want:  []string{"WorkQueueItemsPostponed"},
		},
		{
			name: "the only item is postponed for hours",
			start: func(t *testing.T, q *queue) {
				q.AddAfter("bad", 5*time.Minute)
				startRunner(t, q, func(string) error { return typedqueue.RetryAfter(6*time.Hour, nil) })
			},
			want: []string{"WorkQueueItemsPostponed"},
		},
		{
			name:  "busy queue during an outage",
			start: withOutage(2 * recordingTime),
			want:  []string{"WorkQueueItemsFailing"},
		},
		{
			name:  "busy queue after an outage",
			start: withOutage(recordingTime - 15*time.Minute),
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			checkFiringAlerts(t, recordMetrics(t, tt.start), tt.want)
		})
	}
}

func addItems(q *queue, n int) {
	for i := range n {
		q.Add(strconv.Itoa(i))
	}
}

// withOneBadItem returns a periodic workload in which one item always returns
// err and the others succeed.
func withOneBadItem(err error) func(*testing.T, *queue) {
	return func(t *testing.T, q *queue) {
		addItems(q, 10)
		q.Add("bad")
		startRunner(t, q, func(item string) error {
			if item == "bad" {
				return err
			}
			return typedqueue.RequeueAfter(10 * time.Second)
		})
	}
}

// withOutage returns a periodic workload in which every attempt fails for the
// given duration. After that, one in five does, so that a few items are failing
// at any time.
func withOutage(duration time.Duration) func(*testing.T, *queue) {
	return func(t *testing.T, q *queue) {
		start := time.Now()
		attempts := 0
		addItems(q, 100)
		startRunner(t, q, func(string) error {
			attempts++
			if time.Since(start) < duration || attempts%5 == 0 {
				return errUnavailable
			}
			return typedqueue.RequeueAfter(3 * time.Second)
		})
	}
}

// recordingTime is long enough for every alert to fire.
const recordingTime = 90 * time.Minute

// recordMetrics runs a workload in virtual time and returns the values of each
// gauge and counter, sampled once a minute.
func recordMetrics(t *testing.T, start func(*testing.T, *queue)) map[string][]float64 {
	series := make(map[string][]float64)
	synctest.Test(t, func(t *testing.T) {
		registry := prometheus.NewRegistry()
		start(t, newWatchedQueue(t, registry, "orders"))

		for range recordingTime/time.Minute + 1 {
			synctest.Wait()
			for _, family := range gather(t, registry) {
				name := family.GetName()
				switch m := family.Metric[0]; {
				case m.Gauge != nil:
					series[name] = append(series[name], m.Gauge.GetValue())
				case m.Counter != nil:
					series[name] = append(series[name], m.Counter.GetValue())
				}
			}
			time.Sleep(time.Minute)
		}
	})
	return series
}

var promtoolTest = template.Must(template.New("test").Parse(`
rule_files: [alerts.yml]
tests:
- interval: 1m
  input_series:
  {{- range $name, $values := .Series}}
  - series: {{$name}}{name="orders"}
    values: {{range $values}} {{.}}{{end}}
  {{- end}}
  promql_expr_test:
  - expr: count by (alertname) (ALERTS{alertstate="firing"})
    eval_time: {{.End}}
    exp_samples:
    {{- range .Want}}
    - {labels: '{alertname="{{.}}"}', value: 1}
    {{- end}}
`))

// checkFiringAlerts checks that exactly the wanted alerts are firing at the end
// of the recorded series.
func checkFiringAlerts(t *testing.T, series map[string][]float64, want []string) {
	t.Helper()
	var test strings.Builder
	data := map[string]any{"Series": series, "End": recordingTime, "Want": want}
	if err := promtoolTest.Execute(&test, data); err != nil {
		t.Fatal(err)
	}

	dir := t.TempDir()
	writeFile(t, dir, "alerts.yml", readContribFile(t, "alerts.yml"))
	writeFile(t, dir, "test.yml", test.String())
	run(t, dir, tools.Require(t, "promtool"), "test", "rules", "test.yml")
}
