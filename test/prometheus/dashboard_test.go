package prometheus_test

import (
	"encoding/json"
	"fmt"
	"image"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"

	"example.com/typedqueue"
)

// A dashboard holds the parts of a Grafana dashboard that the tests inspect.
type dashboard struct {
	Panels     []panel
	Templating struct{ List []variable }
}

type variable struct {
	Name       string
	Type       string
	Datasource datasource
	Definition string
}

type panel struct {
	ID         int
	Title      string
	Datasource datasource
	GridPos    struct{ X, Y, W, H int }
	Targets    []target
}

type target struct {
	RefID        string
	Datasource   datasource
	Expr         string
	LegendFormat string
}

type datasource struct{ Type, UID string }

func (p panel) bounds() image.Rectangle {
	pos := p.GridPos
	return image.Rect(pos.X, pos.Y, pos.X+pos.W, pos.Y+pos.H)
}

func readDashboard(t *testing.T) dashboard {
	t.Helper()
	var d dashboard
	if err := json.Unmarshal([]byte(readContribFile(t, "dashboard.json")), &d); err != nil {
		t.Fatal(err)
	}
	return d
}

func TestDashboardShowsEveryMetric(t *testing.T) {
	shown := findAll(t, `(workqueue_\w+?)(?:_bucket)?\b`, readContribFile(t, "dashboard.json"))
	if diff := cmp.Diff(exportedMetrics(t), typedqueue.SetOf(shown...)); diff != "" {
		t.Errorf("metrics on the dashboard (-want +got):\n%s", diff)
	}
}

func TestDashboardFiltersAndLabelsByQueue(t *testing.T) {
	const want = `{job=~"$job", instance=~"$instance", name=~"$name"}`
	for _, p := range readDashboard(t).Panels {
		for _, target := range p.Targets {
			for _, got := range findAll(t, `workqueue_\w+({.*?})?`, target.Expr) {
				if got != want {
					t.Errorf("%s: selector = %s, want %s", p.Title, got, want)
				}
			}
			if !strings.Contains(target.LegendFormat, "{{name}}") {
				t.Errorf("%s: legend %q does not name the queue", p.Title, target.LegendFormat)
			}
		}
	}
}

func TestDashboardUsesSelectedDatasource(t *testing.T) {
	check := func(user string, got datasource) {
		t.Helper()
		if want := (datasource{Type: "prometheus", UID: "${datasource}"}); got != want {
			t.Errorf("%s: data source = %v, want %v", user, got, want)
		}
	}

	d := readDashboard(t)
	if got := d.Templating.List[0]; got.Name != "datasource" || got.Type != "datasource" {
		t.Errorf("first variable = %+v, want the data source", got)
	}
	for _, v := range d.Templating.List[1:] {
		check(v.Name, v.Datasource)
	}
	for _, p := range d.Panels {
		check(p.Title, p.Datasource)
		for _, target := range p.Targets {
			check(p.Title, target.Datasource)
		}
	}
}

func TestDashboardPanelsFitTheGrid(t *testing.T) {
	const gridWidth = 24
	panels := readDashboard(t).Panels
	for i, p := range panels {
		b := p.bounds()
		if b.Empty() || b.Min.X < 0 || b.Min.Y < 0 || b.Max.X > gridWidth {
			t.Errorf("%s: bounds %v are empty or outside the grid", p.Title, b)
		}
		for _, other := range panels[:i] {
			if b.Overlaps(other.bounds()) {
				t.Errorf("%s overlaps %s", p.Title, other.Title)
			}
		}
	}
}

func TestDashboardIDsAreUnique(t *testing.T) {
	panelIDs := make(typedqueue.Set[int])
	for _, p := range readDashboard(t).Panels {
		if p.ID == 0 || !panelIDs.Insert(p.ID) {
			t.Errorf("%s: missing or duplicate ID %d", p.Title, p.ID)
		}
		refIDs := make(typedqueue.Set[string])
		for _, target := range p.Targets {
			if target.RefID == "" || !refIDs.Insert(target.RefID) {
				t.Errorf("%s: missing or duplicate query ID %q", p.Title, target.RefID)
			}
		}
	}
}

func TestDashboardQueriesReturnData(t *testing.T) {
	t.Parallel()
	registry := prometheus.NewRegistry()
	q := newWatchedQueue(t, registry, "orders")
	q.Add("periodic")
	startRunner(t, q, func(string) error { return typedqueue.RequeueAfter(100 * time.Millisecond) })

	// These are Grafana's substitutions when every variable is set to All.
	expand := strings.NewReplacer(
		"$job", ".*", "$instance", ".*", "$name", ".*", "$__rate_interval", "1m",
	).Replace
	d := readDashboard(t)

	for _, native := range []bool{false, true} {
		t.Run(fmt.Sprint("nativeHistograms=", native), func(t *testing.T) {
			t.Parallel()
			s := startServer(t, registry, serverOptions{nativeHistograms: native})

			for _, v := range d.Templating.List[1:] {
				series := findAll(t, `^label_values\((.*), `+v.Name+`\)$`, v.Definition)[0]
				s.waitForData(t, fmt.Sprintf(`%s and {%s!=""}`, expand(series), v.Name))
			}
			for _, p := range d.Panels {
				for _, target := range p.Targets {
					s.waitForData(t, expand(target.Expr))
				}
			}
			if native {
				// The queries must not have fallen back on classic buckets.
				s.waitForData(t, "absent(workqueue_work_duration_seconds_bucket)")
			}
		})
	}
}
