package kube

import (
	"context"
	"time"

	"k8s.io/client-go/util/workqueue"
	"k8s.io/utils/ptr"
	"sigs.k8s.io/controller-runtime/pkg/controller/priorityqueue"
	"sigs.k8s.io/controller-runtime/pkg/log"

	"example.com/typedqueue"
)

// The queues implement their counterparts' interfaces, and the rate limiters are
// interchangeable in both directions.
var (
	_ workqueue.TypedInterface[int]             = (*typedqueue.Queue[int])(nil)
	_ workqueue.TypedDelayingInterface[int]     = (*typedqueue.DelayingQueue[int])(nil)
	_ workqueue.TypedRateLimitingInterface[int] = (*typedqueue.RateLimitingQueue[int])(nil)
	_ priorityqueue.PriorityQueue[int]          = (*PriorityQueue[int])(nil)

	_ workqueue.TypedRateLimiter[int] = typedqueue.RateLimiter[int](nil)
	_ typedqueue.RateLimiter[int]     = workqueue.TypedRateLimiter[int](nil)
)

// These match controller-runtime's own priority queue.
const (
	metricsInterval = 500 * time.Millisecond
	logInterval     = 10 * time.Second
	logVerbosity    = 5
)

// A PriorityQueue is a [typedqueue.RateLimitingQueue] that implements
// controller-runtime's [priorityqueue.PriorityQueue], so a controller reconciles
// real changes ahead of the initial list and resyncs.
//
// Create one with [NewPriorityQueue]. Its fields, including promoted ones such
// as MinInterval and GroupBy, may be set before first use. The exceptions are
// Queue.OnGet and Queue.OnDone, which record the metrics: set the
// PriorityQueue's own OnGet and OnDone instead.
type PriorityQueue[T comparable] struct {
	typedqueue.RateLimitingQueue[T]

	// OnGet, if non-nil, is called as described for [typedqueue.Queue.OnGet].
	OnGet func(item T, waited time.Duration)

	// OnDone, if non-nil, is called as described for [typedqueue.Queue.OnDone].
	OnDone func(item T, worked time.Duration)

	retries workqueue.CounterMetric // nil if the queue has no metrics
	depth   *depthReporter          // nil if the queue does not report its depth by priority
}

// NewQueue is [NewPriorityQueue] with the signature that the options of a
// controller-runtime controller require:
//
//	controller.Options{NewQueue: kube.NewQueue[reconcile.Request]}
func NewQueue[T comparable](
	name string, limiter workqueue.TypedRateLimiter[T],
) workqueue.TypedRateLimitingInterface[T] {
	return NewPriorityQueue(name, limiter)
}

// NewPriorityQueue returns an empty queue that uses limiter and has RetryOnAdd
// set.
//
// Like controller-runtime's own queue, it reports the workqueue metrics unless
// name is empty, and logs its contents every ten seconds at verbosity 5. The
// timers for both run until the queue is shut down, which a controller does
// when it stops.
func NewPriorityQueue[T comparable](name string, limiter workqueue.TypedRateLimiter[T]) *PriorityQueue[T] {
	q := new(PriorityQueue[T])
	q.Limiter = limiter
	q.RetryOnAdd = true
	q.Queue.OnGet = func(item T, waited time.Duration) {
		q.updateDepthIfShutDown()
		if q.OnGet != nil {
			q.OnGet(item, waited)
		}
	}
	q.Queue.OnDone = func(item T, worked time.Duration) {
		q.updateDepthIfShutDown()
		if q.OnDone != nil {
			q.OnDone(item, worked)
		}
	}

	q.startMetrics(name)
	q.startLogging(name)
	return q
}

// AddWithOpts adds items with the priority and delay given by opts. If opts has
// both After and RateLimited, each item is added twice: after that delay and
// after its backoff.
func (q *PriorityQueue[T]) AddWithOpts(opts priorityqueue.AddOpts, items ...T) {
	priority := ptr.Deref(opts.Priority, 0)
	for _, item := range items {
		if opts.RateLimited {
			q.AddRateLimitedWithPriority(item, priority)
		}
		if opts.After > 0 {
			q.AddAfterWithPriority(item, opts.After, priority)
		} else if !opts.RateLimited {
			q.AddWithPriority(item, priority)
		}
	}
}

// AddAfter is like AddAfterWithPriority with priority 0.
func (q *PriorityQueue[T]) AddAfter(item T, delay time.Duration) {
	q.AddAfterWithPriority(item, delay, 0)
}

// AddAfterWithPriority schedules item to be added after delay. As in
// controller-runtime, a positive delay counts as a retry in the metrics.
func (q *PriorityQueue[T]) AddAfterWithPriority(item T, delay time.Duration, priority int) {
	q.RateLimitingQueue.AddAfterWithPriority(item, delay, priority)
	if delay > 0 && q.retries != nil && !q.ShuttingDown() {
		q.retries.Inc()
	}
}

// ShutDown shuts the queue down. Unlike [typedqueue.Queue.ShutDown], it also
// stops the delivery of ready items, because a controller must not keep working
// after its manager has stopped or lost the leader election.
func (q *PriorityQueue[T]) ShutDown() {
	// With a canceled context, Drain stops delivery without waiting.
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	q.Drain(ctx)

	// Release any caller of ShutDownWithDrain.
	q.RateLimitingQueue.ShutDown()
}

func (q *PriorityQueue[T]) startMetrics(name string) {
	provider := controllerRuntimeProvider()
	if provider == nil || name == "" {
		return
	}

	if gauge, ok := newPriorityGauge(provider, name); ok {
		q.depth = &depthReporter{lenByPriority: q.LenByPriority, gauge: gauge}
		q.repeatUntilShutDown(metricsInterval, q.depth.update)
		provider = providerWithoutDepth{MetricsProvider: provider}
	}

	q.retries = provider.NewRetriesMetric(name)
	update := ReportMetrics(provider, name, &q.Queue)
	q.repeatUntilShutDown(metricsInterval, update)
}

// updateDepthIfShutDown keeps the depth current while workers drain the queue.
// Before the shutdown a timer does so, since LenByPriority visits every group
// and is too slow to call on every attempt.
func (q *PriorityQueue[T]) updateDepthIfShutDown() {
	if q.depth != nil && q.ShuttingDown() {
		q.depth.update()
	}
}

func (q *PriorityQueue[T]) startLogging(name string) {
	logger := log.Log.WithValues("controller", name).V(logVerbosity)
	q.repeatUntilShutDown(logInterval, func() {
		if logger.Enabled() && !q.ShuttingDown() {
			logger.Info("workqueue_items", "items", q.Snapshot())
		}
	})
}

// repeatUntilShutDown arranges for f to be called once per interval, ending
// with one call after the shutdown. The calls do not overlap.
func (q *PriorityQueue[T]) repeatUntilShutDown(interval time.Duration, f func()) {
	time.AfterFunc(interval, func() {
		isLast := q.ShuttingDown()
		f()
		if !isLast {
			q.repeatUntilShutDown(interval, f)
		}
	})
}
