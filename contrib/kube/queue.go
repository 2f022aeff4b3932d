package kube

import (
	"context"
	"sync"
	"time"

	"k8s.io/client-go/util/workqueue"
	"sigs.k8s.io/controller-runtime/pkg/controller/priorityqueue"
	"sigs.k8s.io/controller-runtime/pkg/log"

	"example.com/typedqueue"
)

// NewQueue returns a [PriorityQueue] with the given limiter, and with RetryOnAdd. Use it in the options
// of a controller-runtime controller:
//
//	controller.Options{NewQueue: kube.NewQueue[reconcile.Request]}
//
// Like the queue that it replaces, it reports the workqueue metrics of controller-runtime under name,
// unless that is empty, and logs what it contains every ten seconds at level 5, until it is shut down.
func NewQueue[T comparable](name string, limiter workqueue.TypedRateLimiter[T]) workqueue.TypedRateLimitingInterface[T] {
	q := new(PriorityQueue[T])
	q.Limiter = limiter
	q.RetryOnAdd = true
	if provider := metricsProvider(); provider != nil && name != "" {
		q.retries = provider.NewRetriesMetric(name)
		update, updateDepth := ReportMetrics(withoutDepth{provider}, name, &q.Queue), depthReporter(provider, name)
		q.every(500*time.Millisecond, func() {
			update()
			updateDepth(q.Priorities())
		})
	}
	logger := log.Log.WithValues("controller", name)
	q.every(10*time.Second, func() {
		if l := logger.V(5); l.Enabled() {
			l.Info("workqueue_items", "items", q.Snapshot())
		}
	})
	return q
}

// metricsProvider returns the provider of controller-runtime's workqueue metrics. It is in an internal
// package, but New puts it into options that have none. If a future version does not, there are no metrics.
var metricsProvider = sync.OnceValue(func() workqueue.MetricsProvider {
	var options *priorityqueue.Opts[int]
	priorityqueue.New("", func(o *priorityqueue.Opts[int]) { options = o }).ShutDown()
	return options.MetricProvider
})

// every calls f again and again, until q is shut down.
func (q *PriorityQueue[T]) every(interval time.Duration, f func()) {
	time.AfterFunc(interval, func() {
		if !q.ShuttingDown() {
			f()
			q.every(interval, f)
		}
	})
}

// A PriorityQueue is a RateLimitingQueue that controller-runtime uses like its own priority queue:
// objects from the first list, and those that have not changed, come last. Make it with [NewQueue].
type PriorityQueue[T comparable] struct {
	typedqueue.RateLimitingQueue[T]

	// These fields of RateLimitingQueue cannot be set here. The first three are for Run, but
	// controller-runtime runs the workers itself: to give up, return a reconcile.TerminalError. The other
	// two are used by the metrics.
	MaxAttempts, OnFailure, Grace, OnGet, OnDone cannotBeSet

	retries workqueue.CounterMetric // nil if there are no metrics
}

type cannotBeSet struct{}

// AddWithOpts adds items as o says. If o asks for both a delay and a rate limit, it adds them after
// each.
func (q *PriorityQueue[T]) AddWithOpts(o priorityqueue.AddOpts, items ...T) {
	priority := 0
	if o.Priority != nil {
		priority = *o.Priority
	}
	for _, item := range items {
		if o.RateLimited {
			q.AddRateLimitedWithPriority(item, priority)
		}
		if o.After > 0 || !o.RateLimited {
			q.AddAfterWithPriority(item, o.After, priority)
		}
	}
}

// AddAfter adds item with priority 0 after delay.
func (q *PriorityQueue[T]) AddAfter(item T, delay time.Duration) {
	q.AddAfterWithPriority(item, delay, 0)
}

// AddAfterWithPriority adds item after delay. In the metrics, a delay counts as a retry.
func (q *PriorityQueue[T]) AddAfterWithPriority(item T, delay time.Duration, priority int) {
	if delay > 0 && q.retries != nil {
		q.retries.Inc()
	}
	q.RateLimitingQueue.AddAfterWithPriority(item, delay, priority)
}

// ShutDown shuts the queue down, and nothing is handed out any more, because a controller must not
// continue when its manager stops or is no longer the leader.
func (q *PriorityQueue[T]) ShutDown() {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	q.Drain(ctx)                   // does not wait
	q.RateLimitingQueue.ShutDown() // ends a ShutDownWithDrain
}
