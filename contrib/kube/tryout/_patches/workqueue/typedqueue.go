package workqueue

import (
	"os"
	"sync"
	"time"

	"k8s.io/utils/clock"

	"example.com/typedqueue"
)

// Typed is a work queue: one of typedqueue, or the original if the configuration needs that.
type Typed[T comparable] struct{ TypedInterface[T] }

// NewTypedWithConfig returns a new work queue.
func NewTypedWithConfig[T comparable](config TypedQueueConfig[T]) *Typed[T] {
	if keepOriginal(config.Clock, config.Queue != nil) {
		return &Typed[T]{originalNewTypedWithConfig(config)}
	}
	return &Typed[T]{newTypedqueue[T](nil, config.Name, config.MetricsProvider)}
}

// NewTypedDelayingQueueWithConfig returns a new work queue that can also add items later.
func NewTypedDelayingQueueWithConfig[T comparable](config TypedDelayingQueueConfig[T]) TypedDelayingInterface[T] {
	if keepOriginal(config.Clock, config.Queue != nil) {
		return originalNewTypedDelayingQueueWithConfig(config)
	}
	return newTypedqueue[T](nil, config.Name, config.MetricsProvider)
}

// NewTypedRateLimitingQueueWithConfig returns a new work queue that can also add items when limiter
// allows it.
func NewTypedRateLimitingQueueWithConfig[T comparable](limiter TypedRateLimiter[T], config TypedRateLimitingQueueConfig[T]) TypedRateLimitingInterface[T] {
	if keepOriginal(config.Clock, config.DelayingQueue != nil) {
		return originalNewTypedRateLimitingQueueWithConfig(limiter, config)
	}
	return newTypedqueue(limiter, config.Name, config.MetricsProvider)
}

// keepOriginal reports whether a queue must be the original, and notes for tryout what it will be.
func keepOriginal(c clock.WithTicker, custom bool) bool {
	kind := "work queues by typedqueue"
	own := c != nil && c != (clock.RealClock{})
	if own {
		kind = "work queues by client-go, because they have a clock of their own"
	} else if custom {
		kind = "work queues by client-go, because they are built on a queue of the caller"
	}
	// Without O_CREATE, as a process that outlives tryout must leave nothing behind.
	if f, err := os.OpenFile(os.Getenv("TYPEDQUEUE_TRYOUT"), os.O_APPEND|os.O_WRONLY, 0); err == nil {
		f.WriteString(kind + "\n")
		f.Close()
	}
	return own || custom
}

// newTypedqueue returns a queue of typedqueue that reports to provider, as the original does.
func newTypedqueue[T comparable](limiter TypedRateLimiter[T], name string, provider MetricsProvider) TypedRateLimitingInterface[T] {
	q := new(typedqueue.RateLimitingQueue[T])
	q.Limiter = limiter
	q.RetryOnAdd = true
	if provider == nil {
		provider = globalMetricsProvider
	}
	if name == "" || provider == (noopMetricsProvider{}) {
		return q
	}
	m := &measured[T]{
		RateLimitingQueue: q,
		depth:             provider.NewDepthMetric(name),
		adds:              provider.NewAddsMetric(name),
		retries:           provider.NewRetriesMetric(name),
		unfinished:        provider.NewUnfinishedWorkSecondsMetric(name),
		longest:           provider.NewLongestRunningProcessorSecondsMetric(name),
	}
	latency, work := provider.NewLatencyMetric(name), provider.NewWorkDurationMetric(name)
	q.OnGet = func(_ T, waited time.Duration) { m.update(); latency.Observe(waited.Seconds()) }
	q.OnDone = func(_ T, worked time.Duration) { m.update(); work.Observe(worked.Seconds()) }
	m.tick()
	return m
}

// measured is a queue with metrics.
type measured[T comparable] struct {
	*typedqueue.RateLimitingQueue[T]
	depth               GaugeMetric
	adds, retries       CounterMetric
	unfinished, longest SettableGaugeMetric

	mu       sync.Mutex       // held from reading the Stats until the metrics show them
	reported typedqueue.Stats // what the metrics show
}

func (m *measured[T]) Add(item T) {
	m.RateLimitingQueue.Add(item)
	m.update()
}

func (m *measured[T]) AddWithPriority(item T, priority int) {
	m.RateLimitingQueue.AddWithPriority(item, priority)
	m.update()
}

func (m *measured[T]) AddAfter(item T, delay time.Duration) {
	m.RateLimitingQueue.AddAfter(item, delay)
	m.retried()
}

func (m *measured[T]) AddRateLimited(item T) {
	m.RateLimitingQueue.AddRateLimited(item)
	m.retried()
}

func (m *measured[T]) AddAfterWithPriority(item T, delay time.Duration, priority int) {
	m.RateLimitingQueue.AddAfterWithPriority(item, delay, priority)
	m.retried()
}

func (m *measured[T]) AddRateLimitedWithPriority(item T, priority int) {
	m.RateLimitingQueue.AddRateLimitedWithPriority(item, priority)
	m.retried()
}

func (m *measured[T]) retried() {
	if !m.ShuttingDown() {
		m.retries.Inc()
	}
	m.update()
}

// tick updates the metrics now and every half a second, as items also come and age without a call.
func (m *measured[T]) tick() {
	if !m.ShuttingDown() {
		m.update()
		time.AfterFunc(time.Second/2, m.tick)
	}
}

func (m *measured[T]) update() {
	m.mu.Lock()
	defer m.mu.Unlock()
	last, now := m.reported, m.Stats()
	m.reported = now
	for range now.Ready - last.Ready {
		m.depth.Inc()
	}
	for range last.Ready - now.Ready {
		m.depth.Dec()
	}
	for range now.Adds - last.Adds {
		m.adds.Inc()
	}
	m.unfinished.Set(now.UnfinishedWork.Seconds())
	m.longest.Set(now.LongestProcessing.Seconds())
}
