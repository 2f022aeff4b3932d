//go:build unix

package bench

import (
	"context"
	"fmt"
	"log/slog"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/util/workqueue"

	"example.com/typedqueue"
	"example.com/typedqueue/worker"
)

// The programs' items are a controller's keys.
type (
	key            = types.NamespacedName
	keyPool        = poolOf[key]
	processKeyFunc = processFuncOf[key]
	newKeyPoolFunc = newPoolFuncOf[key]
)

// The settings of the README's programs, the guide's service and examples/indexer.
const (
	readmeWorkers = 4
	readmeTimeout = time.Minute

	serviceWorkers  = 8
	serviceTimeout  = 10 * time.Second
	serviceCapacity = 100

	batchWorkers = 4
	batchTimeout = time.Minute
	batchSize    = 500
)

// A program is one that the documentation teaches, beside its equivalent on client-go.
type program struct {
	name           string
	ours, clientGo newKeyPoolFunc
	workers        int
	run            func(newPool newKeyPoolFunc, workers int, keys []key)
}

var programs = []program{
	{name: "Loop/Burst", ours: newReadmeLoop, clientGo: newClientGoLoop, workers: readmeWorkers, run: runBurst[key]},
	{name: "Loop/OneAtATime", ours: newReadmeLoop, clientGo: newClientGoLoop, workers: readmeWorkers, run: runOneAtATime[key]},
	{name: "Pool/Burst", ours: newReadmePool, clientGo: newClientGoLoop, workers: readmeWorkers, run: runBurst[key]},
	{name: "Pool/OneAtATime", ours: newReadmePool, clientGo: newClientGoLoop, workers: readmeWorkers, run: runOneAtATime[key]},
	{name: "Service", ours: newService, clientGo: newClientGoService, workers: serviceWorkers, run: runBurst[key]},

	// In a burst, the sizes of the batches would depend on the speed of the workers.
	{name: "Batches", ours: eachKey(newBatchPool), clientGo: eachKey(newClientGoBatchLoop), workers: batchWorkers, run: runPrefilled[key]},
}

func (p program) pools() map[string]newKeyPoolFunc {
	return map[string]newKeyPoolFunc{"typedqueue": p.ours, "client-go": p.clientGo}
}

func BenchmarkProgram(b *testing.B) {
	keys := makeKeys(benchItems)
	for _, p := range programs {
		b.Run(p.name, func(b *testing.B) {
			compare(b, p.pools(), func(b *testing.B, newPool newKeyPoolFunc) {
				measure(b, func() {
					stop := watchdog()
					defer stop()
					p.run(newPool, p.workers, keys)
				})
			})
		})
	}
}

// makeKeys returns a key for each of makeItems(n).
func makeKeys(n int) []key {
	keys := make([]key, n)
	for i, item := range makeItems(n) {
		keys[i].Namespace, keys[i].Name, _ = strings.Cut(item, "/")
	}
	return keys
}

// newReadmeLoop returns the worker loop of the README.
func newReadmeLoop(workers int, process processKeyFunc) keyPool {
	q := new(typedqueue.RateLimitingQueue[key])
	processNext := func(ctx context.Context) bool {
		k, err := q.GetContext(ctx)
		if err != nil {
			return false
		}
		defer q.Done(k)

		if err := attempt(ctx, readmeTimeout, process, k); err != nil {
			q.AddRateLimited(k)
			return true
		}
		q.Forget(k)
		return true
	}

	p := newCancelablePool(workers, func(ctx context.Context) {
		for processNext(ctx) {
		}
	})
	p.add = q.Add
	return p
}

// attempt is the README's: it adds a timeout, and turns a panic into an error.
func attempt[T any](ctx context.Context, timeout time.Duration, process func(context.Context, T) error, arg T) (err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	defer func() {
		if v := recover(); v != nil {
			err = fmt.Errorf("panic: %v\n%s", v, debug.Stack())
		}
	}()
	return process(ctx, arg)
}

// newReadmePool returns the Pool of the README. It calls Run, since RunUntilIdle
// would return before the first item arrives.
func newReadmePool(workers int, process processKeyFunc) keyPool {
	return adaptPool(&worker.Pool[key]{
		Process:      process,
		Workers:      workers,
		Timeout:      readmeTimeout,
		MaxRetryTime: 10 * time.Minute,
		Logger:       slog.New(slog.DiscardHandler),
	})
}

func newClientGoLoop(workers int, process processKeyFunc) keyPool {
	return newClientGoLoopWithTimeout(workers, readmeTimeout, process)
}

func newClientGoLoopWithTimeout(workers int, timeout time.Duration, process processKeyFunc) keyPool {
	q := newClientGoKeyQueue()
	return adaptClientGoQueue(q, workers, func(ctx context.Context) bool {
		k, shutdown := q.Get()
		if shutdown {
			return false
		}
		defer q.Done(k)

		if err := attempt(ctx, timeout, process, k); err != nil {
			q.AddRateLimited(k)
		} else {
			q.Forget(k)
		}
		return true
	})
}

// newService returns the service of the guide, without its channel of requests. That
// would add the same cost to both implementations, and hide their difference.
func newService(workers int, process processKeyFunc) keyPool {
	wp := &worker.Pool[key]{
		Process:      process,
		Workers:      workers,
		Timeout:      serviceTimeout,
		MaxRetryTime: 24 * time.Hour,
		GracePeriod:  25 * time.Second,
		Capacity:     serviceCapacity,
		Logger:       slog.New(slog.DiscardHandler),
	}
	listen := func(ctx context.Context) error {
		<-ctx.Done()
		return nil
	}

	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	return keyPool{
		add:   func(k key) { must(wp.AddContext(ctx, k)) },
		start: func() { wg.Go(func() { must(wp.Serve(ctx, listen)) }) },
		stop: func() {
			cancel()
			wg.Wait()
		},
	}
}

// newClientGoService bounds client-go's queue with a semaphore. That is the least that
// a bound can cost, but the keys must be distinct: a duplicate would never free its slot.
func newClientGoService(workers int, process processKeyFunc) keyPool {
	slots := make(chan struct{}, serviceCapacity)
	loop := newClientGoLoopWithTimeout(workers, serviceTimeout, func(ctx context.Context, k key) error {
		if err := process(ctx, k); err != nil {
			return err
		}
		<-slots
		return nil
	})

	ctx, cancel := context.WithCancel(context.Background())
	return keyPool{
		add: func(k key) {
			select {
			case slots <- struct{}{}:
				loop.add(k)
			case <-ctx.Done():
				panic(ctx.Err())
			}
		},
		start: loop.start,
		stop: func() {
			cancel()
			loop.stop()
		},
	}
}

type (
	processBatchFunc = processFuncOf[[]key]
	newBatchPoolFunc func(workers int, process processBatchFunc) keyPool
)

// newBatchPool returns a Pool that takes whatever is ready, up to batchSize. It has no
// BatchWait, because client-go's Get cannot time out.
func newBatchPool(workers int, process processBatchFunc) keyPool {
	return adaptPool(&worker.Pool[key]{
		ProcessBatch: process,
		BatchSize:    batchSize,
		Workers:      workers,
		Timeout:      batchTimeout,
		MaxRetryTime: 10 * time.Minute,
		Logger:       slog.New(slog.DiscardHandler),
	})
}

func newClientGoBatchLoop(workers int, process processBatchFunc) keyPool {
	q := newClientGoKeyQueue()

	// Without the lock, another worker could take a key that Len has counted, and Get
	// would block with a partial batch. Waiting for a sync.Mutex would stop a bubble's clock.
	lock := make(chan struct{}, 1)
	getBatch := func() (batch []key, shutdown bool) {
		lock <- struct{}{}
		defer func() { <-lock }()

		first, shutdown := q.Get()
		if shutdown {
			return nil, true
		}
		batch = make([]key, min(1+q.Len(), batchSize))
		batch[0] = first
		for i := 1; i < len(batch); i++ {
			batch[i], _ = q.Get()
		}
		return batch, false
	}

	return adaptClientGoQueue(q, workers, func(ctx context.Context) bool {
		batch, shutdown := getBatch()
		if shutdown {
			return false
		}

		err := attempt(ctx, batchTimeout, process, batch)
		for _, k := range batch {
			if err != nil {
				q.AddRateLimited(k)
			} else {
				q.Forget(k)
			}
			q.Done(k)
		}
		return true
	})
}

// eachKey adapts newPool to a function that processes one key at a time.
func eachKey(newPool newBatchPoolFunc) newKeyPoolFunc {
	return func(workers int, process processKeyFunc) keyPool {
		return newPool(workers, func(ctx context.Context, batch []key) error {
			for _, k := range batch {
				if err := process(ctx, k); err != nil {
					return err
				}
			}
			return nil
		})
	}
}

func newClientGoKeyQueue() workqueue.TypedRateLimitingInterface[key] {
	limiter := workqueue.NewTypedItemExponentialFailureRateLimiter[key](baseDelay, maxDelay)
	return workqueue.NewTypedRateLimitingQueue(limiter)
}

// adaptClientGoQueue returns a pool whose workers call processNext until it reports
// that q is shut down.
func adaptClientGoQueue(q workqueue.TypedInterface[key], workers int, processNext func(context.Context) bool) keyPool {
	p := newCancelablePool(workers, func(ctx context.Context) {
		for processNext(ctx) {
		}
	})
	return keyPool{
		add:   q.Add,
		start: p.start,
		stop: func() {
			q.ShutDown()
			p.stop()
		},
	}
}

func adaptPool(wp *worker.Pool[key]) keyPool {
	p := newCancelablePool(1, func(ctx context.Context) { wp.Run(ctx) })
	p.add = wp.Add
	return p
}

// newCancelablePool returns a pool that calls work in some goroutines, with a context
// that stop cancels. The caller must set add.
func newCancelablePool(goroutines int, work func(context.Context)) keyPool {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	return keyPool{
		start: func() {
			for range goroutines {
				wg.Go(func() { work(ctx) })
			}
		},
		stop: func() {
			cancel()
			wg.Wait()
		},
	}
}

// testPrograms runs test in a bubble, for both implementations of each program.
func testPrograms(t *testing.T, test func(*testing.T, program, newKeyPoolFunc)) {
	for _, p := range programs {
		for name, newPool := range p.pools() {
			t.Run(p.name+"/"+name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					stop := watchdog()
					defer stop()
					test(t, p, newPool)
				})
			})
		}
	}
}

func TestProgramsProcessEveryKeyOnce(t *testing.T) {
	keys := makeKeys(batchSize + 1)
	byName := cmpopts.SortSlices(func(a, b key) bool { return a.Name < b.Name })

	testPrograms(t, func(t *testing.T, p program, newPool newKeyPoolFunc) {
		var attempts attemptLog[key]
		p.run(attempts.observe(newPool), p.workers, keys)

		if diff := cmp.Diff(keys, attempts.succeeded, byName); diff != "" {
			t.Errorf("successful keys (-want +got):\n%s", diff)
		}
	})
}

func TestProgramsTimeOutAndRetryAfterPanic(t *testing.T) {
	testPrograms(t, func(t *testing.T, p program, newPool newKeyPoolFunc) {
		var firstAttempt time.Duration
		newPanickingPool := func(workers int, process processKeyFunc) keyPool {
			return newPool(workers, func(ctx context.Context, k key) error {
				if firstAttempt > 0 {
					return process(ctx, k)
				}
				start := time.Now()
				<-ctx.Done()
				firstAttempt = time.Since(start)
				panic(errFirstAttempt)
			})
		}
		p.run(newPanickingPool, p.workers, makeKeys(1)) // returns only after a retry

		want := readmeTimeout
		switch p.name {
		case "Service":
			want = serviceTimeout
		case "Batches":
			want = batchTimeout
		}
		if firstAttempt != want {
			t.Errorf("the first attempt was canceled after %v, want %v", firstAttempt, want)
		}
	})
}

func TestServicesBlockProducerAtCapacity(t *testing.T) {
	for name, newPool := range map[string]newKeyPoolFunc{"typedqueue": newService, "client-go": newClientGoService} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				release := make(chan struct{})
				p := newPool(serviceWorkers, func(context.Context, key) error {
					<-release
					return nil
				})
				defer p.stop()
				p.start()

				var added atomic.Int64
				var producer sync.WaitGroup
				producer.Go(func() {
					for _, k := range makeKeys(2 * serviceCapacity) {
						p.add(k)
						added.Add(1)
					}
				})
				synctest.Wait()
				if got := added.Load(); got != serviceCapacity {
					t.Errorf("added %d keys while the workers were blocked, want %d", got, serviceCapacity)
				}

				close(release)
				producer.Wait()
			})
		})
	}
}

func TestPrefilledBatchesAreFull(t *testing.T) {
	const batches = 2 * batchWorkers
	for name, newPool := range map[string]newBatchPoolFunc{"typedqueue": newBatchPool, "client-go": newClientGoBatchLoop} {
		t.Run(name, func(t *testing.T) {
			var (
				mu    sync.Mutex
				sizes []int
			)
			newObservedPool := func(workers int, process processBatchFunc) keyPool {
				return newPool(workers, func(ctx context.Context, batch []key) error {
					mu.Lock()
					defer mu.Unlock()
					sizes = append(sizes, len(batch))
					return process(ctx, batch)
				})
			}
			runPrefilled(eachKey(newObservedPool), batchWorkers, makeKeys(batches*batchSize))

			if diff := cmp.Diff(slices.Repeat([]int{batchSize}, batches), sizes); diff != "" {
				t.Errorf("sizes of the batches (-want +got):\n%s", diff)
			}
		})
	}
}
