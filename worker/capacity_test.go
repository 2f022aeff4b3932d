package worker_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"example.com/typedqueue/internal/check"
	"example.com/typedqueue/worker"
)

func TestTryAddFailsOnlyAtAPositiveCapacity(t *testing.T) {
	for capacity, want := range map[int]int{-1: longBacklog, 0: longBacklog, 10_000: 10_000} {
		p := worker.Pool[int]{Capacity: capacity}
		accepted := 0
		for accepted < longBacklog && p.TryAdd(accepted) == nil {
			accepted++
		}
		check.Equal(t, fmt.Sprint("items accepted with a Capacity of ", capacity), accepted, want)
		check.ErrorIs(t, "TryAdd() of a duplicate", p.TryAdd(0), nil)
	}
}

func TestItemThatIsOnlyRememberedOrScheduledNeedsRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPool[string]()
		p.Capacity = 1
		run := runManually(t, p)
		run.attempt(errTerminal, "discarded")
		p.AddAfter("scheduled", time.Hour)
		run.start("a")

		check.ErrorIs(t, "TryAdd() during the cooldown", p.TryAdd("discarded"), worker.ErrFull)
		check.ErrorIs(t, "TryAdd() of a scheduled item", p.TryAdd("scheduled"), worker.ErrFull)
		run.end("a", nil)
	})
}

func TestAddContextWaitsOnlyForRoomAndAddsNothingOnceContextIsDone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := worker.Pool[string]{Capacity: 1}
		p.Add("a")
		ctx := stopAfter(t, time.Minute)
		check.ErrorIs(t, "AddContext() of a duplicate", p.AddContext(ctx, "a"), nil)
		check.ErrorIs(t, "AddContext() without room", p.AddContext(ctx, "b"), context.DeadlineExceeded)

		p.Cancel("a")
		check.ErrorIs(t, "AddContext() with room", p.AddContext(ctx, "b"), context.DeadlineExceeded)
		check.Equal(t, "Remaining()", p.Remaining(), nil)
	})
}

func TestRoomForOneItemWakesOneAdder(t *testing.T) {
	const numAdders = 100
	for _, capacity := range []int{1, 1000} {
		check.Bubble(t, fmt.Sprint("Capacity=", capacity), func(t *testing.T) {
			items := numberedItems(capacity + 1 + numAdders)
			fillers, first, rest := items[:capacity], items[capacity], items[capacity+1:]
			p := worker.Pool[int]{Capacity: capacity}
			p.AddAll(fillers...)
			go p.AddContext(t.Context(), first)
			synctest.Wait()

			others := &probeContext{Context: t.Context()}
			for _, item := range rest {
				go p.AddContext(others, item)
			}
			synctest.Wait()
			others.errCalls.Store(0)

			p.Cancel(fillers[0])
			synctest.Wait()
			check.Equal(t, "Remaining()", inOrder(p.Remaining()), slices.Concat(fillers[1:], []int{first}))
			check.Equal(t, "wakeups of the others", others.errCalls.Load(), 0)
		})
	}
}

// A batch makes room for many items at once, all of which a busy producer could take
// before another has woken.
func TestBusyProducersDoNotStarveAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const batchTime = 10 * time.Millisecond
		p := newPool[int]()
		p.Capacity, p.BatchSize = 200, 100
		p.ProcessBatch = func(context.Context, []int) error {
			time.Sleep(batchTime)
			return nil
		}
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer cancel()

		for first := range 3 {
			running.Go(func() {
				for item := first; p.AddContext(ctx, item) == nil; item += 3 {
				}
			})
		}
		synctest.Wait() // or the first batch could be too small to make room for all
		running.Go(func() { p.Run(ctx) })

		for i := range 100 {
			time.Sleep(batchTime / 2)
			check.ErrorIs(t, "AddContext()", p.AddContext(stopAfter(t, batchTime+1), -1-i), nil)
		}
	})
}

func TestAddContextThatGivesUpKeepsNoReference(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := worker.Pool[*string]{Capacity: 1}
		p.Add(new(string))

		item := new(string)
		ref := weak.Make(item)
		check.ErrorIs(t, "AddContext()", p.AddContext(stopAfter(t, time.Second), item), context.DeadlineExceeded)
		checkGarbageCollected(t, ref)
		check.Equal(t, "Ready", p.Stats().Ready, 1)
	})
}

func TestOnlyServeMakesPoolRefuseItemsAndOnlyUntilNextRun(t *testing.T) {
	for _, method := range runMethods {
		check.Bubble(t, method, func(t *testing.T) {
			p := newPool[int]()
			p.Process, p.GracePeriod = alwaysReturn[int](nil), time.Second
			runPool(stopAfter(t, time.Second), p, "Serve", 0)

			check.ErrorIs(t, "TryAdd() after Serve", p.TryAdd(1), worker.ErrStopped)
			check.ErrorIs(t, "AddContext() after Serve", p.AddContext(t.Context(), 2), worker.ErrStopped)
			check.Equal(t, "Stats", p.Stats(), worker.Stats{})
			p.Add(3)
			check.ErrorIs(t, "TryAdd() of a duplicate", p.TryAdd(3), worker.ErrStopped)

			p.Process = func(_ context.Context, item int) error {
				if item == 3 {
					check.ErrorIs(t, "TryAdd() in the next run", p.TryAdd(4), nil)
				}
				return nil
			}
			runPool(stopAfter(t, time.Second), p, method, 0)
			check.Equal(t, "Succeeded", p.Stats().Succeeded, 2)
			check.Equal(t, "whether TryAdd fails after that run", p.TryAdd(5) != nil, method == "Serve")
		})
	}
}

// Whatever else is in use, an item is refused, processed or reported when a service is
// stopped, and only one of those. The producers wait in AddContext from before the run, and
// the stop does not cancel their context.
func TestStoppedServiceAccountsForEveryItem(t *testing.T) {
	const numItems, stopAt, grace = 10_000, 5 * time.Second, 25 * time.Second
	type pool = *worker.Pool[int]
	features := map[string]func(pool){
		"alone":   func(pool) {},
		"batches": func(p pool) { p.Process, p.BatchSize, p.BatchWait = nil, 64, time.Second },
		"groups":  func(p pool) { p.GroupBy, p.MaxPerGroup = func(item int) string { return fmt.Sprint(item % 7) }, 2 },
		"a pause": func(p pool) { time.AfterFunc(stopAt+grace/2, p.Pause()) },
		"a gate":  func(p pool) { p.Gate() },
	}
	for name, enable := range features {
		for _, outage := range []time.Duration{10 * time.Second, time.Hour} {
			check.Bubble(t, fmt.Sprint(name, "/outage=", outage), func(t *testing.T) {
				var mu sync.Mutex
				var refused, processed []int
				record := func(list *[]int, items ...int) {
					mu.Lock()
					defer mu.Unlock()
					*list = append(*list, items...)
				}
				process := func(_ context.Context, items []int) error {
					if check.Elapsed() < outage {
						return errTest
					}
					record(&processed, items...)
					return nil
				}

				p := newPool[int]()
				p.Workers, p.Capacity, p.GracePeriod = 4, 100, grace
				p.Process = func(ctx context.Context, item int) error { return process(ctx, []int{item}) }
				if enable(p); p.Process == nil {
					p.ProcessBatch = process
				}

				var producers sync.WaitGroup
				var late []int
				items := numberedItems(numItems)
				for _, item := range items {
					switch item % 4 {
					case 0:
						producers.Go(func() {
							if err := p.AddContext(t.Context(), item); err != nil {
								check.ErrorIs(t, "AddContext()", err, worker.ErrStopped)
								record(&refused, item)
							}
						})
					case 1:
						p.AddAfter(item, 30*24*time.Hour)
						late = append(late, item)
					default:
						p.AddAfter(item, time.Duration(item)*time.Millisecond)
					}
				}
				synctest.Wait()

				_, remaining := reportedIn(runPool(stopAfter(t, stopAt), p, "Serve", 0))
				producers.Wait()
				check.Equal(t, "all items", inOrder(slices.Concat(refused, processed, remaining)), items)
				if outage < grace && name != "a gate" {
					check.Equal(t, "Remaining", remaining, late)
					check.Equal(t, "refused items", refused, nil)
					check.Equal(t, "whether Serve sat out its grace period", check.Elapsed() >= stopAt+grace, false)
				}
			})
		}
	}
}

// A producer that may not lose an item calls Add after ErrStopped.
func TestServeReportsItemThatListenAddsAfterErrStopped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second := newPool[string](), newPool[string]()
		first.GracePeriod, second.GracePeriod = time.Minute, time.Second
		second.Process = alwaysReturn[string](nil)
		first.Process = func(ctx context.Context, item string) error {
			time.Sleep(10 * time.Second)
			check.ErrorIs(t, "AddContext()", second.AddContext(ctx, item), worker.ErrStopped)
			second.Add(item)
			return nil
		}
		first.AddAll("a", "b")

		err := second.Serve(cancelAfter(t, time.Second), func(ctx context.Context) error {
			return first.Serve(ctx, blockUntilDone)
		})
		checkIncomplete(t, err, worker.IncompleteError[string]{Remaining: []string{"a", "b"}, Cause: errOutOfTime})
	})
}
