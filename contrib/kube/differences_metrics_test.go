package kube_test

import (
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/client-go/util/workqueue"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/kube"
)

// A meteredQueue is a queue together with the provider it reports to.
type meteredQueue struct {
	workQueue
	kube.StatsProvider

	update     func() // brings the metrics up to date
	unfinished gauge  // recorded here because a StatsProvider hides stale values
}

func (q *meteredQueue) NewUnfinishedWorkSecondsMetric(string) workqueue.SettableGaugeMetric {
	return &q.unfinished
}

func (q *meteredQueue) stats() typedqueue.Stats {
	q.update()
	return q.Queue("test").Stats()
}

type gauge float64

func (g *gauge) Set(value float64) { *g = gauge(value) }

var meteredQueues = pair[constructor[*meteredQueue]]{
	upstream: func(t *testing.T) *meteredQueue {
		metered := &meteredQueue{update: synctest.Wait}
		metered.workQueue = newClientGoQueue("test", metered)
		t.Cleanup(metered.ShutDown)
		return metered
	},
	typedqueue: func(*testing.T) *meteredQueue {
		q := new(typedqueue.RateLimitingQueue[string])
		metered := &meteredQueue{workQueue: q}
		metered.update = kube.ReportMetrics(metered, "test", &q.Queue)
		return metered
	},
}

func TestDepthExcludesProcessingItems(t *testing.T) {
	wantDepth := pair[int]{upstream: 1, typedqueue: 0}
	compare(t, meteredQueues, wantDepth, func(q *meteredQueue) int {
		q.Add("a")
		q.Get()
		q.Add("a")
		return q.stats().Ready
	})
}

func TestAddAfterIsNotARetry(t *testing.T) {
	wantRetries := pair[uint64]{upstream: 1, typedqueue: 0}
	compare(t, meteredQueues, wantRetries, func(q *meteredQueue) uint64 {
		q.AddAfter("a", time.Second)
		return q.stats().Retries
	})
}

func TestUnfinishedWorkClearsAfterShutDown(t *testing.T) {
	wantSeconds := pair[gauge]{upstream: 1, typedqueue: 0}
	compare(t, meteredQueues, wantSeconds, func(q *meteredQueue) gauge {
		q.Add("a")
		q.Get()
		time.Sleep(time.Second)
		q.update()

		q.ShutDown()
		q.Done("a")
		advance(time.Minute)
		return q.unfinished
	})
}
