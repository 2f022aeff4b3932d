package typedqueue_test

import (
	"cmp"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp/cmpopts"
	"pgregory.net/rapid"

	"example.com/typedqueue"
)

// This file states the package's contract as properties of its exported API.
// Package rapid checks each one against random sequences of calls, and shrinks
// a sequence that violates it to a minimal example.
//
// Most properties call simulate, in simulation_test.go, which makes random
// calls on a queue in virtual time and returns a record of what happened. They
// use built-in maps rather than Set, to share no code with what they check, and
// are named functions so that the fuzz targets can run them too.
//
// For a longer search than the default, run
//
//	go test -run Property -rapid.checks 10000

// Between Get and Done, an item is not delivered to anyone else.
func TestPropertyNeverProcessedTwiceAtOnce(t *testing.T) {
	rapid.Check(t, neverProcessedTwiceAtOnce)
}

func neverProcessedTwiceAtOnce(t *rapid.T) {
	config := drawSimConfig(t)
	config.useRunner = rapid.Bool().Draw(t, "useRunner")

	processing := make(map[int]bool)
	for _, e := range simulate(t, config).events {
		switch e.op {
		case opGet:
			if processing[e.item] {
				t.Fatalf("%v: item is already processing", e)
			}
			processing[e.item] = true
		case opDone:
			delete(processing, e.item)
		}
	}
}

// Unless it is canceled, every addition is followed by an attempt that starts
// after it. An attempt that was already in flight does not count.
func TestPropertyNoAddIsLost(t *testing.T) {
	rapid.Check(t, noAddIsLost)
}

func noAddIsLost(t *rapid.T) {
	config := drawSimConfig(t)
	config.useRunner = rapid.Bool().Draw(t, "useRunner")

	pending := make(map[int]simEvent)
	for _, e := range simulate(t, config).events {
		switch e.op {
		case opAdd, opAddAfter, opDebounce, opAddRateLimited, opFail:
			pending[e.item] = e
		case opGet, opCancel:
			delete(pending, e.item)
		case opSettle:
			if len(pending) > 0 {
				t.Fatalf("%v: additions were never delivered: %v", e, pending)
			}
		}
	}
}

// One delivery serves all the earlier additions of an item, so another delivery
// takes another addition.
func TestPropertyDuplicatesCollapse(t *testing.T) {
	rapid.Check(t, duplicatesCollapse)
}

func duplicatesCollapse(t *rapid.T) {
	config := drawSimConfig(t)
	config.omit = opAddAfter // a scheduled addition outlasts a delivery

	dirty := make(map[int]bool)
	for _, e := range simulate(t, config).events {
		switch e.op {
		case opAdd, opDebounce, opAddRateLimited, opFail:
			dirty[e.item] = true
		case opCancel:
			delete(dirty, e.item)
		case opGet:
			if !dirty[e.item] {
				t.Fatalf("%v: no addition since the item's last Get or Cancel", e)
			}
			delete(dirty, e.item)
		}
	}
}

// Items of equal priority are delivered in the order in which they were added.
// Adding one of them again does not move it.
func TestPropertyFIFOWithinPriority(t *testing.T) {
	rapid.Check(t, fifoWithinPriority)
}

func fifoWithinPriority(t *rapid.T) {
	type task struct{ id, priority int }
	var q typedqueue.Queue[task]
	waiting := make(map[int][]int) // IDs by priority, oldest first

	repeatActions(t, map[string]func(*rapid.T){
		"Add": func(t *rapid.T) {
			id, priority := drawItem(t), drawPriority(t)
			q.AddWithPriority(task{id: id, priority: priority}, priority)
			if !slices.Contains(waiting[priority], id) {
				waiting[priority] = append(waiting[priority], id)
			}
		},
		"Get": func(t *rapid.T) {
			got := processNextOrSkip(t, &q)
			ids := waiting[got.priority]
			if slices.Index(ids, got.id) != 0 {
				t.Fatalf("Get() = %+v, want the first of IDs %v", got, ids)
			}
			waiting[got.priority] = ids[1:]
		},
	})
}

// An item is delivered only when one of its additions is due.
func TestPropertyNothingDeliveredEarly(t *testing.T) {
	rapid.Check(t, nothingDeliveredEarly)
}

func nothingDeliveredEarly(t *rapid.T) {
	pending := make(map[int][]simEvent)
	for _, e := range simulate(t, drawSimConfig(t)).events {
		switch e.op {
		case opAdd, opAddAfter, opDebounce, opAddRateLimited, opFail:
			pending[e.item] = append(pending[e.item], e)
		case opCancel:
			delete(pending, e.item)
		case opGet:
			isDue := func(addition simEvent) bool { return addition.at+addition.delay <= e.at }
			if !slices.ContainsFunc(pending[e.item], isDue) {
				t.Fatalf("%v: none of these additions is due: %v", e, pending[e.item])
			}
			pending[e.item] = slices.DeleteFunc(pending[e.item], isDue)
		}
	}
}

// After a failed attempt, an item waits for its whole backoff. Only Cancel ends
// the backoff early or, with RetryOnAdd, an Add since that attempt started.
func TestPropertyBackoffIsRespected(t *testing.T) {
	rapid.Check(t, backoffIsRespected)
}

func backoffIsRespected(t *rapid.T) {
	config := drawSimConfig(t)
	config.useRunner = rapid.Bool().Draw(t, "useRunner")
	if config.retryOnAdd {
		config.omit = opAddAfter // no event marks the Add that it causes
	}

	notBefore := make(map[int]time.Duration)
	exempt := make(map[int]bool)
	for _, e := range simulate(t, config).events {
		switch e.op {
		case opFail:
			notBefore[e.item] = e.at + config.backoff
		case opAdd:
			exempt[e.item] = config.retryOnAdd
		case opCancel:
			delete(notBefore, e.item)
			delete(exempt, e.item)
		case opGet:
			if e.at < notBefore[e.item] && !exempt[e.item] {
				t.Fatalf("%v: item is in backoff until %v", e, notBefore[e.item])
			}
			delete(notBefore, e.item)
			delete(exempt, e.item)
		}
	}
}

// Every item that a queue accepts is processed, canceled or returned by Drain,
// and Drain returns nothing else.
func TestPropertyShutdownAccountsForEveryItem(t *testing.T) {
	rapid.Check(t, shutdownAccountsForEveryItem)
}

func shutdownAccountsForEveryItem(t *rapid.T) {
	config := drawSimConfig(t)
	config.omit = opAddAfter // a shutdown drops scheduled additions
	sim := simulate(t, config)

	var dirty, processing [numSimItems]bool
	open := true
	for _, e := range sim.events {
		switch e.op {
		case opShutDown:
			open = false
		case opAdd, opDebounce, opAddRateLimited:
			if open {
				dirty[e.item] = true
			}
		case opFail:
			dirty[e.item] = true
		case opCancel:
			dirty[e.item] = false
		case opGet:
			dirty[e.item] = false
			processing[e.item] = true
		case opDone:
			processing[e.item] = false
		}
	}

	var want []int
	for item := range numSimItems {
		if dirty[item] || processing[item] {
			want = append(want, item)
		}
	}
	requireEqual(t, "Drain()", sim.remaining, want, cmpopts.SortSlices(cmp.Less[int]))
}

// No group ever has more than MaxPerGroup items processing.
func TestPropertyGroupsKeepTheirLimit(t *testing.T) {
	rapid.Check(t, groupsKeepTheirLimit)
}

func groupsKeepTheirLimit(t *rapid.T) {
	config := drawSimConfig(t)
	config.useRunner = rapid.Bool().Draw(t, "useRunner")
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

// While a group waits, no other group of the same priority is served twice.
func TestPropertyGroupsTakeTurns(t *testing.T) {
	rapid.Check(t, groupsTakeTurns)
}

func groupsTakeTurns(t *rapid.T) {
	type task struct{ group string }
	q := typedqueue.Queue[*task]{GroupBy: func(item *task) string { return item.group }}
	backlog := make(map[string]int)
	servedAheadOf := make(map[string][]string)

	repeatActions(t, map[string]func(*rapid.T){
		"Add": func(t *rapid.T) {
			group := rapid.SampledFrom([]string{"a", "b", "c", "d"}).Draw(t, "group")
			q.Add(&task{group: group})
			backlog[group]++
		},
		"Get": func(t *rapid.T) {
			served := processNextOrSkip(t, &q).group
			backlog[served]--
			delete(servedAheadOf, served)

			for _, group := range slices.Sorted(maps.Keys(backlog)) {
				if group == served || backlog[group] == 0 {
					continue
				}
				if slices.Contains(servedAheadOf[group], served) {
					t.Fatalf("group %q was served twice while %q waited", served, group)
				}
				servedAheadOf[group] = append(servedAheadOf[group], served)
			}
		},
	})
}

// A consumer that applies the deltas of a DeltaFIFO in order ends up with the
// source's objects, even if attempts fail and the source changes during them.
func TestPropertyDeltasReplayToSourceState(t *testing.T) {
	rapid.Check(t, deltasReplayToSourceState)
}

func deltasReplayToSourceState(t *rapid.T) {
	replica := typedqueue.NewStore(simObject.key)
	q := typedqueue.NewDeltaFIFO(simObject.key)
	q.KnownObjects = replica
	q.Coalesce = rapid.Bool().Draw(t, "Coalesce")
	q.Limiter = fixedBackoff(0)
	source := newSimSource(q)

	replay := func(key int, deltas typedqueue.Deltas[simObject], _ bool) error {
		for _, d := range deltas {
			if d.Type == typedqueue.Deleted {
				replica.DeleteKey(key)
			} else {
				replica.Add(d.Object)
			}
		}
		return nil
	}

	repeatActions(t, map[string]func(*rapid.T){
		"Write": source.write,
		"Pop":   func(t *rapid.T) { source.popWhileWriting(t, replay) },
		"CatchUp": func(t *rapid.T) {
			for range q.Len() {
				if err := q.Pop(t.Context(), replay); err != nil {
					t.Fatalf("Pop() = %v, want nil", err)
				}
			}
			requireEqual(t, "replica", maps.Collect(replica.All()), source.objects)
		},
	})
}

// A Heap behaves like a slice that is stably sorted after every change.
func TestPropertyHeapMatchesSortedSlice(t *testing.T) {
	rapid.Check(t, heapMatchesSortedSlice)
}

func heapMatchesSortedSlice(t *rapid.T) {
	type pair struct{ Key, Value int }
	keys, values := rapid.IntRange(0, 63), rapid.IntRange(0, 15)
	h := typedqueue.NewHeap[int](cmp.Compare[int])

	var sorted []pair
	remove := func(key int) (found bool) {
		before := len(sorted)
		sorted = slices.DeleteFunc(sorted, func(p pair) bool { return p.Key == key })
		return len(sorted) < before
	}
	pop := func(t *rapid.T) {
		key, value, ok := h.Pop()
		requireEqual(t, "ok from Pop", ok, len(sorted) > 0)
		if ok {
			requireEqual(t, "Pop()", pair{Key: key, Value: value}, sorted[0])
			sorted = sorted[1:]
		}
	}

	repeatActions(t, map[string]func(*rapid.T){
		"Set": func(t *rapid.T) {
			for _, key := range rapid.SliceOf(keys).Draw(t, "keys") {
				value := values.Draw(t, "value")
				h.Set(key, value)
				remove(key)
				sorted = append(sorted, pair{Key: key, Value: value})
			}
			slices.SortStableFunc(sorted, func(a, b pair) int { return a.Value - b.Value })
		},
		"Delete": func(t *rapid.T) {
			key := keys.Draw(t, "key")
			requireEqual(t, "Delete()", h.Delete(key), remove(key))
		},
		"Pop": pop,
	})

	requireEqual(t, "Len()", h.Len(), len(sorted))
	for range len(sorted) {
		pop(t)
	}
}

// A Set behaves like a map from items to true.
func TestPropertySetMatchesMap(t *testing.T) {
	rapid.Check(t, setMatchesMap)
}

func setMatchesMap(t *rapid.T) {
	s := typedqueue.SetOf[int]()
	want := make(map[int]bool)

	t.Repeat(map[string]func(*rapid.T){
		"Insert": func(t *rapid.T) {
			item := drawItem(t)
			requireEqual(t, "Insert()", s.Insert(item), !want[item])
			want[item] = true
		},
		"Delete": func(t *rapid.T) {
			item := drawItem(t)
			requireEqual(t, "Delete()", s.Delete(item), want[item])
			delete(want, item)
		},
		"Read": func(t *rapid.T) {
			item := drawItem(t)
			requireEqual(t, "Contains()", s.Contains(item), want[item])
			requireEqual(t, "Len()", s.Len(), len(want))
			requireEqual(t, "All()", slices.Sorted(s.All()), slices.Sorted(maps.Keys(want)))
		},
	})
}

// Add, Get and Done behave exactly as they do in textbook_test.go.
func TestPropertyQueueMatchesTextbook(t *testing.T) {
	rapid.Check(t, queueMatchesTextbook)
}

func queueMatchesTextbook(t *rapid.T) {
	var q typedqueue.Queue[int]
	textbook := newTextbookQueue[int]()

	repeatActions(t, map[string]func(*rapid.T){
		"Add": func(t *rapid.T) {
			item := drawItem(t)
			q.Add(item)
			textbook.Add(item)
		},
		"Get": func(t *rapid.T) {
			requireEqual(t, "Len()", q.Len(), len(textbook.ready))
			got, gotOK := q.TryGet()
			want, wantOK := textbook.Get()
			if got != want || gotOK != wantOK {
				t.Fatalf("TryGet() = %d, %t, want %d, %t", got, gotOK, want, wantOK)
			}
		},
		"Done": func(t *rapid.T) {
			item := drawItem(t)
			q.Done(item)
			textbook.Done(item)
		},
	})
}

// A scheduled addition survives earlier deliveries of its item: unless it is
// canceled, an attempt starts at or after the time it is due.
func TestPropertyScheduleOutlastsDelivery(t *testing.T) {
	rapid.Check(t, scheduleOutlastsDelivery)
}

func scheduleOutlastsDelivery(t *rapid.T) {
	due := make(map[int]time.Duration)
	for _, e := range simulate(t, drawSimConfig(t)).events {
		switch e.op {
		case opAddAfter:
			// Of two additions that are both still scheduled, the earlier wins.
			scheduled := due[e.item] > e.at
			if e.delay > 0 && (!scheduled || e.at+e.delay < due[e.item]) {
				due[e.item] = e.at + e.delay
			}
		case opGet:
			if e.at >= due[e.item] {
				delete(due, e.item)
			}
		case opCancel:
			delete(due, e.item)
		case opSettle:
			if len(due) > 0 {
				t.Fatalf("%v: scheduled additions were never delivered: %v", e, due)
			}
		}
	}
}

// Each addition counts in exactly one of Adds, Deduplicated and Rejected.
func TestPropertyEachAdditionIsCountedOnce(t *testing.T) {
	rapid.Check(t, eachAdditionIsCountedOnce)
}

func eachAdditionIsCountedOnce(t *rapid.T) {
	// The exception is a scheduled addition that is canceled.
	config := drawSimConfig(t)
	config.omit = rapid.SampledFrom([]simOp{opAddAfter, opCancel}).Draw(t, "omit")
	sim := simulate(t, config)

	var want uint64
	for _, e := range sim.events {
		switch e.op {
		case opAdd, opAddAfter, opDebounce, opAddRateLimited, opFail, opFailCanceled:
			want++
		}
	}
	if got := sim.stats.Adds + sim.stats.Deduplicated + sim.stats.Rejected; got != want {
		t.Fatalf("Stats() counts %d additions, want %d: %+v", got, want, sim.stats)
	}
}

// oldestFirstInterval is how often, according to the documentation of
// AddWithPriority, a queue delivers its oldest item regardless of priority.
const oldestFirstInterval = 16

// An endless supply of urgent items delays the other items only for a bounded
// number of deliveries.
func TestPropertyNoItemStarves(t *testing.T) {
	rapid.Check(t, noItemStarves)
}

func noItemStarves(t *rapid.T) {
	var q typedqueue.Queue[int]
	deliveriesPerItem := oldestFirstInterval
	if rapid.Bool().Draw(t, "grouped") {
		// The item's group must be chosen, and then the item within the group.
		q.GroupBy = simGroup
		deliveriesPerItem *= numSimGroups * oldestFirstInterval
	}

	waiting := make(map[int]bool)
	for range rapid.IntRange(1, 10).Draw(t, "additions") {
		item := drawItem(t)
		q.AddWithPriority(item, drawPriority(t))
		waiting[item] = true
	}

	limit := len(waiting) * deliveriesPerItem
	for n := 0; len(waiting) > 0; n++ {
		if n == limit {
			t.Fatalf("after %d deliveries, these items are still waiting: %v", n, waiting)
		}
		for i := range numSimGroups {
			q.AddWithPriority(numSimItems+i, maxSimPriority+1)
		}
		item, _ := q.Get()
		q.Done(item)
		delete(waiting, item)
	}
}

// Every sixteenth delivery is the oldest item. Each of the others has the
// highest priority, which a second addition can raise but not lower.
func TestPropertyHighestPriorityComesFirst(t *testing.T) {
	rapid.Check(t, highestPriorityComesFirst)
}

func highestPriorityComesFirst(t *rapid.T) {
	var q typedqueue.Queue[int]
	var waiting []int // oldest first
	priorities := make(map[int]int)
	deliveries := 0

	repeatActions(t, map[string]func(*rapid.T){
		"Add": func(t *rapid.T) {
			for range rapid.IntRange(1, numSimItems).Draw(t, "additions") {
				item, priority := drawItem(t), drawPriority(t)
				q.AddWithPriority(item, priority)
				if slices.Contains(waiting, item) {
					priority = max(priority, priorities[item])
				} else {
					waiting = append(waiting, item)
				}
				priorities[item] = priority
			}
		},
		"Get": func(t *rapid.T) {
			got := processNextOrSkip(t, &q)
			deliveries++
			if deliveries%oldestFirstInterval == 0 {
				requireEqual(t, "item", got, waiting[0])
			} else {
				highest := slices.Max(slices.Collect(maps.Values(priorities)))
				requireEqual(t, "priority", priorities[got], highest)
			}
			waiting = slices.DeleteFunc(waiting, func(item int) bool { return item == got })
			delete(priorities, got)
		},
	})
}

// Two deliveries of an item are at least MinInterval apart, whatever happens
// between them.
func TestPropertyMinIntervalIsRespected(t *testing.T) {
	rapid.Check(t, minIntervalIsRespected)
}

func minIntervalIsRespected(t *rapid.T) {
	config := drawSimConfig(t)

	notBefore := make(map[int]time.Duration)
	for _, e := range simulate(t, config).events {
		if e.op != opGet {
			continue
		}
		if e.at < notBefore[e.item] {
			t.Fatalf("%v: want no delivery before %v", e, notBefore[e.item])
		}
		notBefore[e.item] = e.at + config.minInterval
	}
}

// Nothing is delivered until every pause has ended.
func TestPropertyNothingDeliveredWhilePaused(t *testing.T) {
	rapid.Check(t, nothingDeliveredWhilePaused)
}

func nothingDeliveredWhilePaused(t *rapid.T) {
	pauses := 0
	for _, e := range simulate(t, drawSimConfig(t)).events {
		switch e.op {
		case opPause:
			pauses++
		case opResume:
			pauses--
		case opGet:
			if pauses > 0 {
				t.Fatalf("%v: the queue is paused", e)
			}
		}
	}
}

// FuzzQueue checks the properties of the work queues with calls that are chosen
// for their code coverage rather than at random.
func FuzzQueue(f *testing.F) {
	properties := []func(*rapid.T){
		neverProcessedTwiceAtOnce,
		noAddIsLost,
		duplicatesCollapse,
		fifoWithinPriority,
		nothingDeliveredEarly,
		backoffIsRespected,
		shutdownAccountsForEveryItem,
		groupsKeepTheirLimit,
		groupsTakeTurns,
		queueMatchesTextbook,
		scheduleOutlastsDelivery,
		eachAdditionIsCountedOnce,
		noItemStarves,
		highestPriorityComesFirst,
		minIntervalIsRespected,
		nothingDeliveredWhilePaused,
	}
	fuzzProperty(f, func(t *rapid.T) {
		i := rapid.IntRange(0, len(properties)-1).Draw(t, "property")
		properties[i](t)
	})
}

// FuzzDeltaFIFO is like FuzzQueue for DeltaFIFO.
func FuzzDeltaFIFO(f *testing.F) {
	fuzzProperty(f, deltasReplayToSourceState)
}

// fuzzProperty fuzzes property. It seeds the corpus with long inputs, because
// rapid skips an input that ends before the property has drawn all its values.
func fuzzProperty(f *testing.F, property func(*rapid.T)) {
	const numSeeds, seedSize = 2, 32 << 10
	random := rand.NewChaCha8([32]byte{})
	for range numSeeds {
		seed := make([]byte, seedSize)
		random.Read(seed)
		f.Add(seed)
	}
	f.Fuzz(rapid.MakeFuzz(property))
}
