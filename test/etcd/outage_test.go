package etcd_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"example.com/typedqueue/contrib/debugpage"
	"example.com/typedqueue/contrib/etcd"
	queuemetrics "example.com/typedqueue/contrib/prometheus"
)

// TestOutageIsVisible stops etcd while a replica has a backlog, and checks what
// an operator sees in the metrics, on the debug page and in the log.
func TestOutageIsVisible(t *testing.T) {
	t.Parallel()
	const (
		numOrders     = 400
		shippedBefore = 30
		pausedNotice  = "1 queue is paused"
	)
	c := startCluster(t, 1)
	c.putObjects(numOrders, "x")
	r := newReplica(t, c.newClient(), "a")
	r.TTL = shortTTL

	registry := prometheus.NewRegistry()
	registry.MustRegister(queuemetrics.NewCollector("orders", &r.Queue.Queue))
	var page debugpage.Page
	if err := debugpage.Watch(&page, "orders", &r.Queue.Queue); err != nil {
		t.Fatal(err)
	}

	// Ship a few orders, and then hold every worker until etcd is down.
	stopped, markStopped := context.WithCancel(t.Context())
	var started atomic.Int64
	r.start(t, func(ctx context.Context, task *task) error {
		if started.Add(1) > shippedBefore {
			<-stopped.Done()
		}
		return writeEffect(ctx, task)
	})
	waitFor(t, "tasks started", shippedBefore+numWorkers, started.Load)
	c.nodes[0].stop()
	markStopped()

	r.log.waitFor("etcd: membership lost; queue paused")
	r.log.waitFor("no response from " + c.addr())
	waitFor(t, "Stats during the outage", etcd.Stats{MembershipsLost: 1}, r.Stats)
	waitForMetrics(t, registry, map[string]float64{
		"workqueue_paused":          1,
		"workqueue_depth":           numOrders - shippedBefore,
		"workqueue_succeeded_total": shippedBefore,
	})
	if html := render(t, &page); !strings.Contains(html, pausedNotice) {
		t.Errorf("page during the outage lacks %q:\n%s", pausedNotice, html)
	}

	c.nodes[0].start(t)
	r.log.waitFor("etcd: membership restored; queue resumed")
	c.waitReconciled()
	waitFor(t, "Stats after the outage", etcd.Stats{Members: 1, Owned: numOrders, MembershipsLost: 1}, r.Stats)
	waitForMetrics(t, registry, map[string]float64{"workqueue_paused": 0, "workqueue_depth": 0})
	if html := render(t, &page); strings.Contains(html, pausedNotice) {
		t.Errorf("page after the outage still has %q:\n%s", pausedNotice, html)
	}
}

// etcd renews every lease when it restarts, including those that have been
// abandoned. A replica must not wait for its old one to expire.
func TestReplicaRevokesAbandonedLease(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1)
	client, network := c.newProxiedClient()
	c.putObjects(1, "x")
	reconcile, nextTask := manualTasks(t)
	r := newReplica(t, client, "a")
	r.TTL = shortTTL
	r.start(t, reconcile)

	// Keep the lease alive from here, so that only revoking it frees the name.
	task := nextTask()
	if _, err := c.client.KeepAlive(t.Context(), task.Lease); err != nil {
		t.Fatal(err)
	}
	network.disconnect()
	receive(t, "the task to be canceled", task.ctx.Done())

	network.connect(c.addr())
	waitForGroup(t, r)
}

// waitForMetrics waits until the named gauges and counters have the given values.
func waitForMetrics(t *testing.T, registry prometheus.Gatherer, want map[string]float64) {
	t.Helper()
	retry(t, func() error {
		families, err := registry.Gather()
		if err != nil {
			return err
		}
		got := make(map[string]float64)
		for _, family := range families {
			if _, ok := want[family.GetName()]; !ok {
				continue
			}
			for _, metric := range family.GetMetric() {
				got[family.GetName()] += metric.GetGauge().GetValue() + metric.GetCounter().GetValue()
			}
		}
		return compare("metrics", want, got)
	})
}

// render returns the HTML of the page's overview.
func render(t *testing.T, page http.Handler) string {
	t.Helper()
	req := httptest.NewRequest(http.MethodGet, "http://localhost/", nil)
	req.RemoteAddr = anyPort
	resp := httptest.NewRecorder()
	page.ServeHTTP(resp, req)
	if resp.Code != http.StatusOK {
		t.Fatalf("page status = %d, want %d", resp.Code, http.StatusOK)
	}
	return resp.Body.String()
}
