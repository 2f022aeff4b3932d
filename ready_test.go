package typedqueue

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"path"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/exp/stats"
)

// Priorities.

func TestHigherPriorityIsDeliveredFirst(t *testing.T) {
	forEachGrouping(t, func(t *testing.T, q *Queue[string]) {
		q.AddWithPriority("low", -1)
		q.AddWithPriority("lowest", math.MinInt)
		q.Add("default")
		q.AddWithPriority("highest", math.MaxInt)
		q.AddWithPriority("high", 1)
		checkDeliveryOrder(t, q, "highest", "high", "default", "low", "lowest")
	})
}

func TestRaisedItemMovesBehindItsNewPriority(t *testing.T) {
	forEachGrouping(t, func(t *testing.T, q *Queue[string]) {
		q.AddAll("a", "b", "c")
		q.AddWithPriority("d", 5)
		q.AddWithPriority("b", 5)
		checkDeliveryOrder(t, q, "d", "b", "a", "c")
	})
}

func TestAddNeverLowersPriority(t *testing.T) {
	forEachGrouping(t, func(t *testing.T, q *Queue[string]) {
		q.AddWithPriority("a", 5)
		q.AddWithPriority("b", 5)
		q.AddWithPriority("a", 4)
		q.Add("a")
		checkDeliveryOrder(t, q, "a", "b")
	})
}

func TestHighestPriorityAddedDuringAttemptWins(t *testing.T) {
	forEachGrouping(t, func(t *testing.T, q *Queue[string]) {
		q.AddWithPriority("a", 9)
		mustGetItem(t, q, "a")
		q.AddWithPriority("a", -1)
		q.AddWithPriority("a", 2)
		q.Add("a")
		q.Done("a")
		checkEqual(t, "LenByPriority", q.LenByPriority(), map[int]int{2: 1})
	})
}

func TestRaisedItemKeepsStarvationProtection(t *testing.T) {
	forEachGrouping(t, func(t *testing.T, q *Queue[string]) {
		q.AddAll("canceled", "a", "b", "c")
		q.AddWithPriority("d", 2)

		// Move the oldest items behind "d", in reverse order of age.
		q.AddWithPriority("b", 2)
		q.AddWithPriority("a", 1)
		q.AddWithPriority("a", 2)
		q.AddWithPriority("canceled", 2)
		q.Cancel("canceled")

		want := map[string]int{"a": 16, "b": 32, "c": 48, "d": 64}
		checkEqual(t, "positions", positionsUnderLoad(q, 100), want)
	})
}

// Groups. Items are paths, and are grouped by directory.

func TestGroupsAreServedRoundRobin(t *testing.T) {
	q := Queue[string]{GroupBy: path.Dir}
	q.AddAll("a/1", "a/2", "a/3", "b/1", "c/1", "c/2", "b/2")
	checkDeliveryOrder(t, &q, "a/1", "b/1", "c/1", "a/2", "b/2", "c/2", "a/3")
}

func TestGroupsShareWorkers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner[string]()
		r.Queue.GroupBy = path.Dir
		r.Workers = 8
		for i := range 1000 {
			r.Queue.Add(fmt.Sprint("slow/", i))
		}
		var quick sync.WaitGroup
		for i := range 100 {
			quick.Add(1)
			r.Queue.Add(fmt.Sprint("quick/", i))
		}
		r.Process = func(ctx context.Context, item string) error {
			if path.Dir(item) == "slow" {
				sleep(ctx, 30*time.Second)
				return nil
			}
			time.Sleep(100 * time.Millisecond)
			quick.Done()
			return nil
		}

		go r.Run(t.Context())
		quick.Wait()
		checkEqual(t, "time for the quick group", elapsed(), 2500*time.Millisecond)
	})
}

func TestGroupWithHungAttemptDoesNotStarve(t *testing.T) {
	const backlog = 1000
	q := Queue[string]{GroupBy: path.Dir}
	addAndGet(t, &q, "a/hung")
	q.Add("a/next")
	for i := range backlog {
		q.Add(fmt.Sprint("b/", i))
	}

	overtaken := 0
	for completeNext(&q) != "a/next" {
		overtaken++
	}
	checkBetween(t, "deliveries ahead of the hung group", overtaken, 1, backlog/2)
}

func TestSmallGroupWaitsOneRoundWhateverTheBacklog(t *testing.T) {
	const busyGroups, backlog, samples = 5, 1000, 200
	q := Queue[string]{GroupBy: path.Dir}
	for i := range busyGroups * backlog {
		q.Add(fmt.Sprintf("%d/%d", i/backlog, i))
	}

	waits := make([]float64, samples)
	for i := range waits {
		// Arrive at a random point in the round.
		for range rand.IntN(busyGroups) {
			completeNext(&q)
		}
		q.Add("small/1")
		for completeNext(&q) != "small/1" {
			waits[i]++
		}
	}

	got := stats.Quantiles(waits, 0, 0.5, 1)
	want := []float64{busyGroups, busyGroups, busyGroups}
	checkEqual(t, "minimum, median and maximum wait in deliveries", got, want)
}

func TestPriorityComesBeforeRoundRobin(t *testing.T) {
	q := Queue[string]{GroupBy: path.Dir}
	q.AddAll("a/1", "a/2", "b/1")
	q.AddWithPriority("b/2", 1)
	q.AddWithPriority("b/3", 1)
	q.AddWithPriority("c/1", 1)
	checkDeliveryOrder(t, &q, "b/2", "c/1", "b/3", "a/1", "b/1", "a/2")
}

func TestGroupLosesPriorityOfCanceledItem(t *testing.T) {
	q := Queue[string]{GroupBy: path.Dir}
	q.AddWithPriority("a/low", -1)
	q.AddWithPriority("a/high", 1)
	q.Add("b/1")
	q.Cancel("a/high")
	checkDeliveryOrder(t, &q, "b/1", "a/low")
}

func TestChangeOvertakesLowPriorityBacklogOfManyGroups(t *testing.T) {
	changes := map[string]string{
		"new group":      "new/changed",
		"existing group": "999/changed",
		"existing item":  "999/resync",
	}
	for kind, item := range changes {
		for name, add := range addMethods[string]() {
			if kind == "existing item" && strings.HasPrefix(name, "Debounce") {
				continue // see TestDebounceDoesNotRaisePriorityOfReadyItem
			}
			runInBubble(t, kind+"/"+name, func(t *testing.T) {
				var q RateLimitingQueue[string]
				q.GroupBy = path.Dir
				for i := range 1000 {
					q.AddWithPriority(fmt.Sprintf("%d/resync", i), -100)
				}

				add(&q, item)
				advanceTime(time.Second)
				mustGetItem(t, &q, item)
			})
		}
	}
}

func TestLowPriorityDoesNotStarveInAnyGroup(t *testing.T) {
	q := Queue[string]{GroupBy: path.Dir}
	q.AddAll("a/1", "a/2", "b/1")

	want := map[string]int{"a/1": 16, "b/1": 32, "a/2": 48}
	checkEqual(t, "positions", positionsUnderLoad(&q, 100), want)
}

func TestGroupByRunsOnlyWhileAdding(t *testing.T) {
	for name, add := range addMethods[string]() {
		runInBubble(t, name, func(t *testing.T) {
			var q RateLimitingQueue[string]
			calls := 0
			q.GroupBy = func(item string) string {
				calls++
				return item
			}

			add(&q, "a")
			checkEqual(t, "calls after adding", calls, 1)

			completeNext(&q)
			checkEqual(t, "calls after delivery", calls, 1)
		})
	}
}

func TestGroupByPanicLeavesQueueUnchanged(t *testing.T) {
	methods := addMethods[string]()
	methods["AddAll after a valid item"] = func(q *RateLimitingQueue[string], item string) {
		q.AddAll("valid", item)
	}
	for name, add := range methods {
		runInBubble(t, name, func(t *testing.T) {
			q := RateLimitingQueue[string]{Limiter: fixedBackoff[string](time.Second)}
			q.GroupBy = func(item string) string {
				if item == "invalid" {
					panic("no group")
				}
				return item
			}
			q.Add("ready")
			before := q.Stats()

			checkEqual(t, "panic value", panicValue(func() { add(&q, "invalid") }), "no group")

			checkEqual(t, "Stats", q.Stats(), before)
			checkEqual(t, "NumRequeues", q.NumRequeues("invalid"), 0)
			checkTimeline(t, &q, dequeued{Item: "ready", At: 0})
		})
	}
}

// MaxPerGroup.

func TestGroupsHaveNoLimitByDefault(t *testing.T) {
	q := Queue[string]{GroupBy: path.Dir}
	for i := range 100 {
		addAndGet(t, &q, fmt.Sprint("a/", i))
	}
}

func TestGroupAtLimitIsSkipped(t *testing.T) {
	q := Queue[string]{GroupBy: path.Dir, MaxPerGroup: 2}
	addAndGet(t, &q, "a/1")
	addAndGet(t, &q, "a/2")
	q.AddWithPriority("a/3", 1)
	q.Add("a/4")

	// Neither priority nor starvation protection overrides the limit.
	for range 2 * starvationInterval {
		q.Add("b/1")
		checkDeliveryOrder(t, &q, "b/1")
	}
	checkEqual(t, "Len", q.Len(), 2)

	q.Done("a/1")
	mustGetItem(t, &q, "a/3")
	checkNoDelivery(t, &q)
}

func TestGroupAtLimitOccupiesNoWorker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := Queue[string]{GroupBy: path.Dir, MaxPerGroup: 1}
		q.AddAll("a/1", "a/2", "a/3")
		for range 3 {
			go q.GetContext(t.Context())
		}
		synctest.Wait()

		q.Add("b/1")
		synctest.Wait()
		checkProcessingItems(t, &q, "a/1", "b/1")

		q.Done("a/1")
		synctest.Wait()
		checkProcessingItems(t, &q, "b/1", "a/2")
	})
}

func TestEmptyStringIsAGroup(t *testing.T) {
	q := Queue[string]{GroupBy: func(string) string { return "" }, MaxPerGroup: 1}
	addAndGet(t, &q, "a")
	q.Add("b")
	checkNoDelivery(t, &q)
}

func TestOnlyMatchingDoneFreesGroupSlot(t *testing.T) {
	q := Queue[string]{GroupBy: path.Dir, MaxPerGroup: 1}
	addAndGet(t, &q, "a/1")
	q.Cancel("a/1")
	q.Add("a/2")
	q.Done("a/2")
	checkNoDelivery(t, &q)

	q.Done("a/1")
	checkDeliveryOrder(t, &q, "a/2")
}

func TestWaitingItemsHoldNoGroupSlot(t *testing.T) {
	q := RateLimitingQueue[string]{Limiter: fixedBackoff[string](time.Hour)}
	q.GroupBy = path.Dir
	q.MaxPerGroup = 1

	addAndFail(t, &q, "a/failed")
	q.Debounce("a/debounced", time.Hour, 0)
	q.AddAfter("a/scheduled", time.Hour)

	q.Add("a/ready")
	checkDeliveryOrder(t, &q, "a/ready")
}

func TestShutDownStillDeliversGroupAtLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := Queue[string]{GroupBy: path.Dir, MaxPerGroup: 1}
		addAndGet(t, &q, "a/1")
		q.AddAll("a/2", "a/3")
		q.ShutDown()

		// The bubble reports a deadlock unless all of these workers exit.
		for range 5 {
			go func() {
				for range q.Consume(context.Background()) {
					time.Sleep(time.Second)
				}
			}()
		}
		synctest.Wait()
		q.Done("a/1")
		q.ShutDownWithDrain()

		checkEqual(t, "Completed", q.Stats().Completed, 3)
		checkEqual(t, "time to drain", elapsed(), 2*time.Second)
	})
}

// Helpers.

// forEachGrouping runs f with three queues that must order priorities alike.
func forEachGrouping(t *testing.T, f func(t *testing.T, q *Queue[string])) {
	groupings := map[string]func(string) string{
		"no groups":      nil,
		"one group":      func(string) string { return "all" },
		"group per item": func(item string) string { return item },
	}
	for name, groupBy := range groupings {
		t.Run(name, func(t *testing.T) { f(t, &Queue[string]{GroupBy: groupBy}) })
	}
}

// positionsUnderLoad makes n deliveries, adding an item of the highest priority
// before each. It returns the 1-based positions of the other items delivered.
func positionsUnderLoad(q *Queue[string], n int) map[string]int {
	const prefix = "urgent/"
	positions := make(map[string]int)
	for i := 1; i <= n; i++ {
		q.AddWithPriority(fmt.Sprint(prefix, i), math.MaxInt)
		if item := completeNext(q); !strings.HasPrefix(item, prefix) {
			positions[item] = i
		}
	}
	return positions
}
