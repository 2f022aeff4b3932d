package kube_test

import (
	"testing"
	"testing/synctest"
	"time"

	"sigs.k8s.io/controller-runtime/pkg/controller/priorityqueue"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/kube"
)

func TestStatsProviderTracksClientGoQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var provider kube.StatsProvider
		testReportedQueue(t, newClientGoQueue("pods", &provider), provider.Queue("pods"))
	})
}

func TestStatsProviderTracksControllerRuntimeQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var provider kube.StatsProvider
		q := priorityqueue.New("pods", func(opts *priorityqueue.Opts[string]) {
			opts.RateLimiter = newLimiter()
			opts.MetricProvider = &provider
		})
		testReportedQueue(t, q, provider.Queue("pods"))
	})
}

// testReportedQueue checks that reported follows q from creation to shutdown.
func testReportedQueue(t *testing.T, q workQueue, reported *kube.ReportedQueue) {
	q.Add("a")
	q.Add("b")
	q.AddRateLimited("c")
	advance(100 * time.Millisecond)
	want := typedqueue.Stats{Ready: 2, Adds: 2, Retries: 1}
	checkEqual(t, "Stats after Add", reported.Stats(), want)

	q.Get()
	q.Get()
	synctest.Wait()
	want = typedqueue.Stats{Processing: 2, Adds: 2, Retries: 1}
	checkEqual(t, "Stats after Get", reported.Stats(), want)

	// The queue refreshes the durations 500 ms after its creation.
	advance(500 * time.Millisecond)
	want.LongestProcessing = 400 * time.Millisecond
	want.UnfinishedWork = 2 * want.LongestProcessing
	checkEqual(t, "Stats after a refresh", reported.Stats(), want)

	q.Done("a")
	advance(500 * time.Millisecond)
	q.ShutDown()
	q.Done("b")
	synctest.Wait()
	want = typedqueue.Stats{Ready: 1, Adds: 3, Completed: 2, Retries: 1}
	checkEqual(t, "Stats after ShutDown", reported.Stats(), want)
}
