package priorityqueue

import (
	"context"
	"time"

	"k8s.io/client-go/util/workqueue"
)

// New returns a queue of typedqueue that also understands AddWithOpts.
func New[T comparable](name string, options ...Opt[T]) PriorityQueue[T] {
	o := Opts[T]{RateLimiter: workqueue.NewTypedItemExponentialFailureRateLimiter[T](5*time.Millisecond, 1000*time.Second)}
	for _, set := range options {
		set(&o)
	}
	q := workqueue.NewTypedRateLimitingQueueWithConfig(o.RateLimiter, workqueue.TypedRateLimitingQueueConfig[T]{
		Name:            name,
		MetricsProvider: o.MetricProvider,
	})
	return typedPriorityQueue[T]{q.(prioritized[T])} // client-go is patched, too
}

// prioritized is what a RateLimitingQueue of typedqueue can do beyond client-go's.
type prioritized[T comparable] interface {
	workqueue.TypedRateLimitingInterface[T]
	GetWithPriority() (item T, priority int, shutdown bool)
	AddWithPriority(item T, priority int)
	AddAfterWithPriority(item T, delay time.Duration, priority int)
	AddRateLimitedWithPriority(item T, priority int)
	Drain(ctx context.Context) (left []T)
}

type typedPriorityQueue[T comparable] struct{ prioritized[T] }

func (q typedPriorityQueue[T]) AddWithOpts(o AddOpts, items ...T) {
	priority := 0
	if o.Priority != nil {
		priority = *o.Priority
	}
	for _, item := range items {
		if o.RateLimited {
			q.AddRateLimitedWithPriority(item, priority)
		}
		if o.After > 0 {
			q.AddAfterWithPriority(item, o.After, priority)
		} else if !o.RateLimited {
			q.AddWithPriority(item, priority)
		}
	}
}

// ShutDown also sees to it that nothing is handed out any more, as the original does.
func (q typedPriorityQueue[T]) ShutDown() {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	q.Drain(ctx)             // does not wait
	q.prioritized.ShutDown() // ends a ShutDownWithDrain
}
