package prometheus_test

import (
	"encoding/json"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
)

// dashboard has the parts of a Grafana dashboard that the tests read.
type dashboard struct {
	Panels     []panel
	Templating struct {
		List []struct {
			Name, Type string
			Datasource datasource
			Definition string
		}
	}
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

func readDashboard(t *testing.T) dashboard {
	t.Helper()
	file, err := os.ReadFile("dashboard.json")
	if err != nil {
		t.Fatal(err)
	}
	var d dashboard
	if err := json.Unmarshal(file, &d); err != nil {
		t.Fatal(err)
	}
	return d
}

// selector is what all queries select.
const selector = `{job=~"$job", instance=~"$instance", name=~"$name"}`

// The dashboard shows exactly the metrics that queues have.
func TestDashboard_Metrics(t *testing.T) {
	r := prometheus.NewPedanticRegistry()
	newQueue(t, r, "q")
	shown := make(map[string]bool)
	for _, p := range readDashboard(t).Panels {
		for _, target := range p.Targets {
			for _, m := range regexp.MustCompile(`(workqueue_\w+?)(_bucket)?({.*?})`).FindAllStringSubmatch(target.Expr, -1) {
				shown[m[1]] = true
				if m[3] != selector {
					t.Errorf("%s: %s does not select %s", p.Title, target.Expr, selector)
				}
			}
			if !strings.Contains(target.LegendFormat, "{{name}}") {
				t.Errorf("%s: the legend %q does not tell the queues apart", p.Title, target.LegendFormat)
			}
		}
	}
	got, want := slices.Sorted(maps.Keys(shown)), slices.Sorted(maps.Keys(gather(t, r)))
	if !slices.Equal(got, want) {
		t.Errorf("the dashboard shows %q, want %q", got, want)
	}
}

// The user selects the data source, and each query uses it.
func TestDashboard_DataSource(t *testing.T) {
	d := readDashboard(t)
	chosen := datasource{"prometheus", "${datasource}"}
	if v := d.Templating.List[0]; v.Name != "datasource" || v.Type != "datasource" {
		t.Errorf("%+v", v)
	}
	for _, v := range d.Templating.List[1:] {
		if v.Datasource != chosen {
			t.Errorf("the variable %s has the data source %v", v.Name, v.Datasource)
		}
	}
	for _, p := range d.Panels {
		if p.Datasource != chosen {
			t.Errorf("%s has the data source %v", p.Title, p.Datasource)
		}
		for _, target := range p.Targets {
			if target.Datasource != chosen {
				t.Errorf("%s: %s has the data source %v", p.Title, target.RefID, target.Datasource)
			}
		}
	}
}

// Panels do not overlap on the grid, which is 24 wide, and all ids are unique.
func TestDashboard_Layout(t *testing.T) {
	type cell struct{ x, y int }
	ids, taken := make(map[int]string), make(map[cell]string)
	for _, p := range readDashboard(t).Panels {
		if other, ok := ids[p.ID]; ok || p.ID == 0 {
			t.Errorf("%s and %s have the id %d", p.Title, other, p.ID)
		}
		ids[p.ID] = p.Title
		at := p.GridPos
		if at.X < 0 || at.Y < 0 || at.W <= 0 || at.H <= 0 || at.X+at.W > 24 {
			t.Errorf("%s is at %+v", p.Title, at)
		}
		for x := at.X; x < at.X+at.W; x++ {
			for y := at.Y; y < at.Y+at.H; y++ {
				if other, ok := taken[cell{x, y}]; ok {
					t.Fatalf("%s lies over %s", p.Title, other)
				}
				taken[cell{x, y}] = p.Title
			}
		}
		refs := make(map[string]bool)
		for _, target := range p.Targets {
			if target.RefID == "" || refs[target.RefID] {
				t.Errorf("%s has two queries %q, or one without a name", p.Title, target.RefID)
			}
			refs[target.RefID] = true
		}
	}
}
