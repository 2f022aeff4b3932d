package bench

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/alitto/pond/v2"
	"k8s.io/client-go/util/workqueue"
	"sigs.k8s.io/controller-runtime/pkg/controller/priorityqueue"

	"example.com/typedqueue"
)

// The exponential backoff of every pool that can retry.
const (
	baseDelay = time.Millisecond
	maxDelay  = time.Second
)

// A pool is a queue with workers that process its items.
type pool struct {
	add   func(item string)
	start func() // starts the workers
	stop  func() // stops the workers and waits for them
}

type processFunc func(ctx context.Context, item string) error

// A newPoolFunc returns a pool whose workers have not been started.
type newPoolFunc func(workers int, process processFunc) pool

var pools = map[string]newPoolFunc{
	"typedqueue":         newRunnerPool,
	"client-go":          newClientGoPool,
	"controller-runtime": newControllerRuntimePool,
	"pond":               newPondPool,
	"channel":            newChannelPool,
}

func newRunnerPool(workers int, process processFunc) pool {
	// The default backoff is cheaper than a Limiter, but the other queues have
	// to call one, so this one does too.
	q := &typedqueue.RateLimitingQueue[string]{
		Limiter: typedqueue.NewItemExponentialFailureRateLimiter[string](baseDelay, maxDelay),
	}
	runner := &typedqueue.Runner[string]{
		Queue:   q,
		Process: process,
		Workers: workers,
		Logger:  slog.New(slog.DiscardHandler), // The other pools don't log either.
	}

	var wg sync.WaitGroup
	return pool{
		add: q.Add,
		start: func() {
			wg.Go(func() { must(runner.Run(context.Background())) })
		},
		stop: func() {
			q.ShutDown()
			wg.Wait()
		},
	}
}

func newClientGoPool(workers int, process processFunc) pool {
	limiter := workqueue.NewTypedItemExponentialFailureRateLimiter[string](baseDelay, maxDelay)
	return newWorkerLoopPool(workqueue.NewTypedRateLimitingQueue(limiter), workers, process)
}

func newControllerRuntimePool(workers int, process processFunc) pool {
	return newWorkerLoopPool(newPriorityQueue(), workers, process)
}

// newPriorityQueue returns controller-runtime's queue. It has no name, which
// turns its metrics off.
func newPriorityQueue() priorityqueue.PriorityQueue[string] {
	limiter := workqueue.NewTypedItemExponentialFailureRateLimiter[string](baseDelay, maxDelay)
	return priorityqueue.New("", func(opts *priorityqueue.Opts[string]) {
		opts.RateLimiter = limiter
	})
}

// newWorkerLoopPool serves q with the usual loop of a Kubernetes controller.
func newWorkerLoopPool(q rateLimitingQueue, workers int, process processFunc) pool {
	processNext := func() bool {
		item, shutdown := q.Get()
		if shutdown {
			return false
		}
		defer q.Done(item)

		if err := process(context.Background(), item); err != nil {
			q.AddRateLimited(item)
		} else {
			q.Forget(item)
		}
		return true
	}

	var wg sync.WaitGroup
	return pool{
		add: q.Add,
		start: func() {
			for range workers {
				wg.Go(func() {
					for processNext() {
					}
				})
			}
		},
		stop: func() {
			q.ShutDown()
			wg.Wait()
		},
	}
}

// newPondPool submits tasks with Go, which unlike Submit allocates no future.
func newPondPool(workers int, process processFunc) pool {
	p := pond.NewPool(workers)
	return pool{
		add: func(item string) {
			task := func() { must(process(context.Background(), item)) }
			must(p.Go(task))
		},
		start: func() {}, // pond starts workers on demand.
		stop:  p.StopAndWait,
	}
}

// newChannelPool uses a channel with room for all items, so that add never
// blocks, as in the other pools.
func newChannelPool(workers int, process processFunc) pool {
	items := make(chan string, benchItems)

	var wg sync.WaitGroup
	return pool{
		add: func(item string) { items <- item },
		start: func() {
			for range workers {
				wg.Go(func() {
					for item := range items {
						must(process(context.Background(), item))
					}
				})
			}
		},
		stop: func() {
			close(items)
			wg.Wait()
		},
	}
}
