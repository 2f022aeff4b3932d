package typedqueue

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp/cmpopts"
	"pgregory.net/rapid"

	"example.com/typedqueue/internal/check"
)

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
		check.Equal(t, "LenByPriority", q.LenByPriority(), map[int]int{2: 1})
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
		check.Equal(t, "positions", positionsUnderLoad(q, 100), want)
	})
}

// Lazy deletion.

func TestRaisedItemIsDeliveredOnce(t *testing.T) {
	forEachGrouping(t, func(t *testing.T, q *Queue[string]) {
		q.AddAll("a", "b", "c")
		q.AddWithPriority("b", 1)
		q.AddWithPriority("b", 2)
		checkDeliveryOrder(t, q, "b", "a", "c")
	})
}

func TestItemThatReturnsDoesNotReviveItsOldSlots(t *testing.T) {
	exits := map[string]func(*Queue[string]){
		"delivered": func(q *Queue[string]) { completeNext(q) },
		"canceled":  func(q *Queue[string]) { q.Cancel("a") },
	}
	for name, leave := range exits {
		t.Run(name, func(t *testing.T) {
			forEachGrouping(t, func(t *testing.T, q *Queue[string]) {
				q.AddAll("a", "b", "c")
				q.AddWithPriority("a", 1)
				leave(q)

				q.Add("a")
				check.Equal(t, "LenByPriority", q.LenByPriority(), map[int]int{0: 3})
				checkDeliveryOrder(t, q, "b", "c", "a")
			})
		})
	}
}

func TestStaleSlotsDoNotAccumulate(t *testing.T) {
	const backlog = 10
	tests := map[string]struct {
		visit        func(p *priorityQueue[int], item int) // adds and removes item
		slotsPerItem int
	}{
		"removed": {
			visit: func(p *priorityQueue[int], item int) {
				p.push(item, 0)
				p.remove(item, 0)
			},
			slotsPerItem: 1,
		},
		"raised and removed": {
			visit: func(p *priorityQueue[int], item int) {
				p.push(item, -item)
				p.raise(item, -item, 1)
				p.remove(item, 1)
			},
			slotsPerItem: 2,
		},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			var p priorityQueue[int]
			for item := range backlog {
				p.push(item, 0)
			}

			mostSlots, mostLevels := 0, 0
			for item := backlog; item < 100*backlog; item++ {
				tt.visit(&p, item)

				slots := 0
				for _, l := range p.levels {
					slots += l.slots.len
				}
				mostSlots = max(mostSlots, slots)
				mostLevels = max(mostLevels, len(p.levels))
			}
			check.Between(t, "most slots", mostSlots, backlog, backlog+backlog*tt.slotsPerItem)
			check.Between(t, "most levels", mostLevels, 1, 1+backlog)
		})
	}
}

// A naivePriorityQueue specifies priorityQueue. It deletes eagerly, and keeps
// its items in each of the two orders that matter.
type naivePriorityQueue struct {
	priorities map[int]int // by item
	byAge      []int       // oldest first
	byPriority []int       // highest first
	pops       int
}

// set pushes or raises item.
func (n *naivePriorityQueue) set(item, priority int) {
	if !slices.Contains(n.byAge, item) {
		n.byAge = append(n.byAge, item)
	}
	n.priorities[item] = priority
	n.byPriority = append(withoutItem(n.byPriority, item), item)
	slices.SortStableFunc(n.byPriority, func(a, b int) int {
		return cmp.Compare(n.priorities[b], n.priorities[a])
	})
}

func (n *naivePriorityQueue) remove(item int) {
	delete(n.priorities, item)
	n.byAge = withoutItem(n.byAge, item)
	n.byPriority = withoutItem(n.byPriority, item)
}

func (n *naivePriorityQueue) pop() int {
	n.pops++
	item := n.byPriority[0]
	if n.pops%starvationInterval == 0 {
		item = n.byAge[0]
	}
	n.remove(item)
	return item
}

func withoutItem(items []int, item int) []int {
	return slices.DeleteFunc(items, func(other int) bool { return other == item })
}

func TestPropertyPriorityQueueMatchesNaiveModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		// Start anywhere in the interval, so that short runs reach its end too.
		pops := rapid.IntRange(0, starvationInterval-1).Draw(t, "earlier pops")
		p := priorityQueue[int]{pops: uint64(pops)}
		model := naivePriorityQueue{priorities: make(map[int]int), pops: pops}

		add := func(t *rapid.T) {
			item := rapid.IntRange(0, 9).Draw(t, "item")
			priority := rapid.IntRange(-2, 2).Draw(t, "priority")
			switch old, present := model.priorities[item]; {
			case !present:
				p.push(item, priority)
			case priority > old:
				p.raise(item, old, priority)
			default:
				return
			}
			model.set(item, priority)
		}
		t.Repeat(map[string]func(*rapid.T){
			"add": add,
			"add three": func(t *rapid.T) {
				for range 3 {
					add(t)
				}
			},
			"remove": func(t *rapid.T) {
				if p.len == 0 {
					t.Skip("empty")
				}
				item := rapid.SampledFrom(model.byAge).Draw(t, "item")
				p.remove(item, model.priorities[item])
				model.remove(item)
			},
			"pop": func(t *rapid.T) {
				if p.len == 0 {
					t.Skip("empty")
				}
				check.Equal(t, "pop()", p.pop(), model.pop())
			},
			"": func(t *rapid.T) {
				var items []int
				for _, l := range slices.Backward(p.levels) {
					atLevel := slices.Collect(p.itemsAt(&l))
					check.Equal(t, "len of a level", l.len, len(atLevel))
					items = append(items, atLevel...)
				}
				check.Equal(t, "items", items, model.byPriority, cmpopts.EquateEmpty())
				check.Equal(t, "len", p.len, len(items))
				if p.len > 0 {
					check.Equal(t, "top priority", p.top().priority, model.priorities[items[0]])
				}
			},
		})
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
