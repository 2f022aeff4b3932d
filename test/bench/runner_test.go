package bench

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
)

var workerCounts = []int{1, 8, 64}

var poolWorkloads = []struct {
	name  string
	pools map[string]newPoolFunc

	// run passes items through a new pool and returns when all have succeeded.
	run func(newPool newPoolFunc, workers int, items []string)

	// failurePercent is the share of the items whose first attempt fails.
	failurePercent int
}{
	// pond cannot hold its workers back, and neither it nor a channel retries.
	{name: "Prefilled", pools: poolsExcept("pond"), run: runPrefilled},
	{name: "Burst", pools: pools, run: runBurst},
	{name: "Failing", pools: poolsExcept("pond", "channel"), run: runFailing, failurePercent: 10},
	{name: "OneAtATime", pools: pools, run: runOneAtATime},
}

func BenchmarkRunner(b *testing.B) {
	items := makeItems(benchItems)
	for _, w := range poolWorkloads {
		for _, workers := range workerCounts {
			b.Run(fmt.Sprintf("%s/workers=%d", w.name, workers), func(b *testing.B) {
				compare(b, w.pools, func(b *testing.B, newPool newPoolFunc) {
					measure(b, func() { w.run(newPool, workers, items) })
				})
			})
		}
	}
}

// runPrefilled adds all items before the workers start.
func runPrefilled(newPool newPoolFunc, workers int, items []string) {
	var remaining sync.WaitGroup
	remaining.Add(len(items))
	p := newPool(workers, func(context.Context, string) error {
		remaining.Done()
		return nil
	})
	defer p.stop()

	for _, item := range items {
		p.add(item)
	}
	p.start()
	remaining.Wait()
}

// runBurst adds items as fast as it can while the workers run.
func runBurst(newPool newPoolFunc, workers int, items []string) {
	var remaining sync.WaitGroup
	remaining.Add(len(items))
	p := newPool(workers, func(context.Context, string) error {
		remaining.Done()
		return nil
	})
	defer p.stop()

	p.start()
	for _, item := range items {
		p.add(item)
	}
	remaining.Wait()
}

var errFirstAttempt = errors.New("first attempt failed")

// runFailing is like runPrefilled, but every tenth item fails once.
func runFailing(newPool newPoolFunc, workers int, items []string) {
	// No lock is needed, because no item is processed twice at once.
	failed := make([]bool, len(items))

	newFailingPool := func(workers int, process processFunc) pool {
		return newPool(workers, func(ctx context.Context, item string) error {
			i, err := strconv.Atoi(strings.TrimPrefix(item, itemPrefix))
			must(err)
			if i%10 == 0 && !failed[i] {
				failed[i] = true
				return errFirstAttempt
			}
			return process(ctx, item)
		})
	}
	runPrefilled(newFailingPool, workers, items)
}

// runOneAtATime waits for each item to be processed before it adds the next.
func runOneAtATime(newPool newPoolFunc, workers int, items []string) {
	processed := make(chan struct{}, 1)
	p := newPool(workers, func(context.Context, string) error {
		processed <- struct{}{}
		return nil
	})
	defer p.stop()

	p.start()
	for _, item := range items {
		p.add(item)
		<-processed
	}
}

func poolsExcept(names ...string) map[string]newPoolFunc {
	others := maps.Clone(pools)
	for _, name := range names {
		delete(others, name)
	}
	return others
}

func TestPoolWorkloadsProcessEveryItem(t *testing.T) {
	const workers = 8
	items := makeItems(testItems)

	for _, w := range poolWorkloads {
		for name, newPool := range w.pools {
			t.Run(w.name+"/"+name, func(t *testing.T) {
				var attempts attemptLog
				w.run(attempts.observe(newPool), workers, items)

				if diff := cmp.Diff(items, attempts.succeeded, anyOrder); diff != "" {
					t.Errorf("successful items (-want +got):\n%s", diff)
				}
				if got, want := attempts.failures, len(items)*w.failurePercent/100; got != want {
					t.Errorf("got %d failures, want %d", got, want)
				}
			})
		}
	}
}

// An attemptLog records the results of a pool's attempts.
type attemptLog struct {
	mu        sync.Mutex
	succeeded []string
	failures  int
}

// observe wraps newPool so that its pools record their attempts in l.
func (l *attemptLog) observe(newPool newPoolFunc) newPoolFunc {
	return func(workers int, process processFunc) pool {
		return newPool(workers, func(ctx context.Context, item string) error {
			err := process(ctx, item)

			l.mu.Lock()
			defer l.mu.Unlock()
			if err != nil {
				l.failures++
			} else {
				l.succeeded = append(l.succeeded, item)
			}
			return err
		})
	}
}
