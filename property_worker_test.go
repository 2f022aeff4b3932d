package typedqueue_test

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp/cmpopts"
	"pgregory.net/rapid"

	"example.com/typedqueue"
)

// This file states what concurrent workers and producers can rely on.

// A worker leaves a ready item waiting only during a pause, while the item's
// group is at its limit, or for less than BatchWait. After a shutdown, Get does
// not wait for an item to become ready.
func TestPropertyNoWorkerIdles(t *testing.T) {
	checkProperty(t, noWorkerIdles)
}

func noWorkerIdles(t *rapid.T) {
	config := drawSimConfig(t)
	if !config.useRunners {
		config.batchWait = 0
	}

	pauses := 0
	processing := make(map[string]int) // by group
	atLimit := func(item int) bool {
		return config.maxPerGroup > 0 && processing[simGroup(item)] == config.maxPerGroup
	}
	availableSince := make(map[int]time.Duration)
	for _, e := range simulate(t, config).events {
		switch e.op {
		case opFinished:
			return
		case opPause:
			pauses++
		case opResume:
			pauses--
		case opGet:
			processing[simGroup(e.item)]++
			maps.DeleteFunc(availableSince, func(item int, _ time.Duration) bool {
				return item == e.item || atLimit(item)
			})
		case opDone:
			processing[simGroup(e.item)]--
		case opCancel:
			delete(availableSince, e.item)
		case opIdleWorker:
			if len(e.items) == 0 {
				t.Fatalf("%v: Get is still blocked after the shutdown", e)
			}
			for _, item := range e.items {
				if pauses > 0 || atLimit(item) {
					continue
				}
				if _, ok := availableSince[item]; !ok {
					availableSince[item] = e.at
				}
				if e.at >= availableSince[item]+config.batchWait {
					t.Fatalf("%v: item %d was available at %v", e, item, availableSince[item])
				}
			}
		}
	}
}

// Producers that use AddContext never overfill the queue, and none of them
// waits while there is room.
func TestPropertyProducersWaitOnlyWhileFull(t *testing.T) {
	checkProperty(t, producersWaitOnlyWhileFull)
}

func producersWaitOnlyWhileFull(t *rapid.T) {
	rapid.SyncTest(t, func(t *rapid.T) {
		q := typedqueue.Queue[int]{Capacity: rapid.IntRange(1, numSimItems-1).Draw(t, "Capacity")}
		defer q.ShutDown()
		var waiting atomic.Int64

		repeatActions(t, map[string]func(*rapid.T){
			"AddContext": func(t *rapid.T) {
				item, timeout := drawItem(t), drawDelay(t, "timeout")
				waiting.Add(1)
				go func() {
					ctx, cancel := context.WithTimeout(context.Background(), timeout)
					defer cancel()
					q.AddContext(ctx, item)
					waiting.Add(-1)
				}()
			},
			"Get":    func(*rapid.T) { q.TryGet() },
			"Done":   func(t *rapid.T) { q.Done(drawItem(t)) },
			"Cancel": func(t *rapid.T) { q.Cancel(drawItem(t)) },
			"Sleep":  func(*rapid.T) { time.Sleep(time.Second) },
			"": func(t *rapid.T) { // after each of the others
				synctest.Wait()
				n := len(q.Remaining())
				if n > q.Capacity || (n < q.Capacity && waiting.Load() > 0) {
					t.Fatalf("%d of %d items, and %d producers waiting", n, q.Capacity, waiting.Load())
				}
			},
		})
	})
}

// No group ever has more than MaxPerGroup items processing.
func TestPropertyGroupsKeepTheirLimit(t *testing.T) {
	checkProperty(t, groupsKeepTheirLimit)
}

func groupsKeepTheirLimit(t *rapid.T) {
	config := drawSimConfig(t)
	config.grouped = true
	config.maxPerGroup = rapid.IntRange(1, 2).Draw(t, "limit")

	processing := make(map[string]int)
	for _, e := range simulate(t, config).events {
		group := simGroup(e.item)
		switch e.op {
		case opGet:
			processing[group]++
			if got := processing[group]; got > config.maxPerGroup {
				t.Fatalf("%v: group has %d attempts, want at most %d", e, got, config.maxPerGroup)
			}
		case opDone:
			processing[group]--
		}
	}
}

// An Add does not shorten a RetryAfter, the second that follows a discard or,
// unless RetryOnAdd is set, the backoff of a Runner. Only Cancel does.
func TestPropertyBackoffIsRespected(t *testing.T) {
	checkProperty(t, backoffIsRespected)
}

func backoffIsRespected(t *rapid.T) {
	config := drawSimConfig(t)
	config.useRunners = true

	notBefore := make(map[int]time.Duration)
	shutDown := false
	for _, e := range simulate(t, config).events {
		switch {
		case e.op == opShutDown:
			shutDown = true
		case e.op == opRetryAfter, e.op == opFail && !config.retryOnAdd:
			notBefore[e.item] = e.at + e.delay
		case e.op == opDiscard && !shutDown:
			notBefore[e.item] = e.at + time.Second
		case e.op == opCancel:
			delete(notBefore, e.item)
		case e.op == opGet && e.at < notBefore[e.item]:
			t.Fatalf("%v: item is held until %v", e, notBefore[e.item])
		}
	}
}

// If a bad item fails every call that it is part of, the other items of those
// batches still succeed, and only the bad ones are discarded.
func TestPropertyOnlyBadItemsAreDiscarded(t *testing.T) {
	checkProperty(t, onlyBadItemsAreDiscarded)
}

func onlyBadItemsAreDiscarded(t *rapid.T) {
	numItems := rapid.IntRange(2, 50).Draw(t, "items")
	bad := rapid.SliceOfNDistinct(rapid.IntRange(0, numItems-1), 1, 4, rapid.ID).Draw(t, "bad")
	isBad := func(item int) bool { return slices.Contains(bad, item) }
	failure := rapid.SampledFrom([]error{errTest, typedqueue.Terminal(errTest)}).Draw(t, "error")
	latency := drawDelay(t, "latency")

	rapid.SyncTest(t, func(t *rapid.T) {
		var q typedqueue.RateLimitingQueue[int]
		q.Limiter = fixedBackoff(drawDelay(t, "backoff"))
		if rapid.Bool().Draw(t, "grouped") {
			q.GroupBy = simGroup
		}
		for item := range numItems {
			// Late items meet the retries of earlier ones.
			q.AddAfterWithPriority(item, drawDelay(t, "delay"), drawPriority(t))
		}

		var mu sync.Mutex
		var discarded []int
		r := typedqueue.Runner[int]{
			Queue:       &q,
			Workers:     rapid.IntRange(1, maxSimWorkers).Draw(t, "Workers"),
			BatchSize:   rapid.IntRange(2, numItems).Draw(t, "BatchSize"),
			BatchWait:   drawDelay(t, "BatchWait"),
			MaxAttempts: rapid.IntRange(1, 8).Draw(t, "MaxAttempts"),
			Logger:      slog.New(slog.DiscardHandler),
			ProcessBatch: func(_ context.Context, items []int) error {
				time.Sleep(time.Second + latency)
				if slices.ContainsFunc(items, isBad) {
					return failure
				}
				return nil
			},
			OnFailure: func(f typedqueue.Failure[int]) {
				mu.Lock()
				defer mu.Unlock()
				if f.Discarded {
					discarded = append(discarded, f.Item)
				}
			},
		}
		ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
		defer cancel()
		r.Run(ctx)

		requireEqual(t, "discarded items", discarded, bad, cmpopts.SortSlices(cmp.Less[int]))
		requireEqual(t, "Succeeded", int(q.Stats().Succeeded), numItems-len(bad))
	})
}

// Whatever its Runners are doing, a queue's Snapshot has as many items in each
// state as its Stats. The two kinds of scheduled items share one sorted list.
func TestPropertySnapshotAgreesWithStats(t *testing.T) {
	checkProperty(t, snapshotAgreesWithStats)
}

func snapshotAgreesWithStats(t *rapid.T) {
	config := drawSimConfig(t)
	config.useRunners = true
	config.afterStep = func(t *rapid.T, q *typedqueue.RateLimitingQueue[int]) {
		stats, all, first := q.Stats(), q.Snapshot(math.MaxInt), q.Snapshot(1)
		requireEqual(t, "number of ready items", len(all.Ready), stats.Ready)
		requireEqual(t, "number of processing items", len(all.Processing), stats.Processing)
		requireEqual(t, "number of scheduled items", len(all.Scheduled), stats.Scheduled)
		requireEqual(t, "number of failing items", len(all.Failing), stats.Failing)
		if !q.ShuttingDown() {
			requireEqual(t, "number of held items", len(all.Held), stats.Held)
		}

		failing := 0
		for _, g := range all.Groups {
			failing += g.Failing
		}
		if config.grouped {
			requireEqual(t, "failing items of all groups", failing, stats.Failing)
		}

		soonestFirst := func(a, b typedqueue.WaitingItem[int]) int { return cmp.Compare(a.DueIn, b.DueIn) }
		if !slices.IsSortedFunc(all.Scheduled, soonestFirst) {
			t.Fatalf("scheduled items = %v, want the soonest first", all.Scheduled)
		}
		requireEqual(t, "scheduled items of Snapshot(1)", first.Scheduled, firstOf(all.Scheduled))
	}
	simulate(t, config)
}
