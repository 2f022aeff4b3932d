package prometheus_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"example.com/typedqueue"
	queueprom "example.com/typedqueue/contrib/prometheus"
)

// The registry may have metrics with the same names but other help texts and labels, as those of client-go's
// queues are. They may also be registered later. The module kube tests this with the real ones.
func TestWatch_SharedRegistry(t *testing.T) {
	for _, later := range []bool{false, true} {
		for _, labels := range [][]string{{"name"}, {"name", "controller"}, {"name", "priority", "controller"}} {
			r := prometheus.NewPedanticRegistry()
			register := func() {
				theirs := prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: "workqueue_depth", Help: `[BETA] Their "depth"`}, labels)
				r.MustRegister(theirs)
				theirs.WithLabelValues(append([]string{"theirs"}, labels[1:]...)...).Set(5)
				worked := prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: "workqueue_work_duration_seconds", Help: "Theirs"}, labels)
				r.MustRegister(worked)
				worked.WithLabelValues(append([]string{"theirs"}, labels[1:]...)...).Observe(5)
			}
			if !later {
				register()
			}
			q := newQueue(t, r, "ours")
			q.AddAll("a", "b")
			q.Done(first(q.Get()))
			if later {
				gather(t, r)
				register()
			}

			families := gather(t, r)
			if theirs, ours := value(families, "workqueue_depth", "theirs"), value(families, "workqueue_depth", "ours"); theirs != 5 || ours != 1 {
				t.Errorf("labels %q, later %v: the depths are %v and %v, want 5 and 1", labels, later, theirs, ours)
			}
			wantHistogram(t, families, "workqueue_work_duration_seconds", "theirs", 1, 5)
			for _, metric := range []string{"workqueue_depth", "workqueue_work_duration_seconds"} {
				want := ""
				if slices.Contains(labels, "controller") {
					want = "ours"
				}
				if got := label(find(families, metric, "ours"), "controller"); got != want {
					t.Errorf("labels %q: the controller of %s is %q, want %q", labels, metric, got, want)
				}
			}
		}
	}
}

func first[A, B any](a A, _ B) A { return a }

// If somebody else reports the metrics that client-go has too, Watch adds the others.
func TestWatch_ReportedQueue(t *testing.T) {
	r := prometheus.NewPedanticRegistry()
	adds := prometheus.NewCounterVec(prometheus.CounterOpts{Name: "workqueue_adds_total", Help: "Theirs"}, []string{"name"})
	r.MustRegister(adds)
	adds.WithLabelValues("theirs").Add(7)
	for range 2 { // the second time, a queue of ours had each name before
		for name, want := range map[string]float64{"theirs": 7, "ours": 2} {
			q := newQueue(t, r, name)
			q.AddAll("a", "b", "b")
			families := gather(t, r)
			if got := value(families, "workqueue_adds_total", name); got != want {
				t.Errorf("%s has %v adds, want %v", name, got, want)
			}
			if got := value(families, "workqueue_merged_total", name); got != 1 {
				t.Errorf("%s has merged %v, want 1", name, got)
			}
			q.ShutDown()
		}
	}
}

// A registry can be collected by another one. It is locked then, and a Register that waits for the lock makes all
// others wait too.
func TestWatch_CollectedRegistry(t *testing.T) {
	inner, outer := prometheus.NewRegistry(), prometheus.NewRegistry()
	newQueue(t, inner, "q")
	inner.MustRegister(registering{prometheus.NewGauge(prometheus.GaugeOpts{Name: "first"}), inner})
	outer.MustRegister(inner)
	if got := queues(gather(t, outer)); !slices.Contains(got, "q") {
		t.Errorf("there are metrics of %q", got)
	}
}

// registering registers something while it is collected.
type registering struct {
	prometheus.Gauge
	registry *prometheus.Registry
}

func (r registering) Collect(chan<- prometheus.Metric) {
	go r.registry.Register(prometheus.NewGauge(prometheus.GaugeOpts{Name: "second"}))
	time.Sleep(100 * time.Millisecond) // until that waits
}

// A registerer that adds labels does not tell which metrics there are.
func TestWatch_WrappedRegistry(t *testing.T) {
	r := prometheus.NewPedanticRegistry()
	shard := func(n string) prometheus.Registerer {
		return prometheus.WrapRegistererWith(prometheus.Labels{"shard": n}, r)
	}
	newQueue(t, shard("7"), "a")
	newQueue(t, shard("7"), "b")
	newQueue(t, shard("8"), "c")
	families := gather(t, r)
	for queue, want := range map[string]string{"a": "7", "b": "7", "c": "8"} {
		for _, metric := range []string{"workqueue_depth", "workqueue_failing", "workqueue_work_duration_seconds"} {
			if got := label(find(families, metric, queue), "shard"); got != want {
				t.Errorf("%s of %s is in shard %q, want %s", metric, queue, got, want)
			}
		}
	}
}

// If the metrics cannot be made to fit, it is Watch that fails, not every scrape.
func TestWatch_Mismatch(t *testing.T) {
	r := prometheus.NewPedanticRegistry()
	r.MustRegister(prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: "workqueue_depth", Help: "Theirs"}, []string{"name"}))
	wrapped := prometheus.WrapRegistererWith(prometheus.Labels{"shard": "7"}, r)
	for range 2 {
		var q typedqueue.Queue[string]
		err := queueprom.Watch(wrapped, "q", &q)
		if err == nil || !strings.HasPrefix(err.Error(), "typedqueue: ") || !strings.Contains(err.Error(), "workqueue_depth") {
			t.Errorf("Watch returned %v", err)
		}
		if q.OnGet != nil {
			t.Error("Watch failed, but has changed the queue")
		}
	}
	if got := queues(gather(t, r)); !slices.Equal(got, nil) {
		t.Errorf("there are metrics of %q", got)
	}
}
