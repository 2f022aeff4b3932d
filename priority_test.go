package typedqueue

import (
	"fmt"
	"math"
	"strings"
	"testing"
)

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

func TestEverySixteenthDeliveryIsOldestItem(t *testing.T) {
	forEachGrouping(t, func(t *testing.T, q *Queue[string]) {
		q.AddWithPriority("a", -1)
		q.Add("b")
		q.AddWithPriority("c", -1)

		want := map[string]int{"a": 16, "b": 32, "c": 48}
		checkEqual(t, "positions", positionsUnderLoad(q, 100), want)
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
