package typedqueue_test

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"math/rand/v2"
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

// This file states the package's contract as properties of its exported API.
// Package rapid checks each one against random sequences of calls, and shrinks
// a sequence that violates it to a minimal example.
//
// Most properties call simulate, in simulation_test.go, which makes random
// calls on a queue in virtual time, with or without Runners, and returns a
// record of what happened. They use built-in maps rather than Set, to share no
// code with what they check, and are named functions so that the fuzz targets
// can run them too.
//
// For a longer search than the default, run
//
//	go test -run Property -rapid.checks 10000

// Between Get and Done, an item is not delivered to anyone else.
func TestPropertyNeverProcessedTwiceAtOnce(t *testing.T) {
	rapid.Check(t, neverProcessedTwiceAtOnce)
}

func neverProcessedTwiceAtOnce(t *rapid.T) {
	processing := make(map[int]bool)
	for _, e := range simulate(t, drawSimConfig(t)).events {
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
	pending := make(map[int]simEvent)
	for _, e := range simulate(t, drawSimConfig(t)).events {
		if e.isAddition() {
			pending[e.item] = e
		}
		switch e.op {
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
	config.omit = []simOp{opAddAfter} // a scheduled addition outlasts a delivery

	dirty := make(map[int]bool)
	for _, e := range simulate(t, config).events {
		if e.isAddition() {
			dirty[e.item] = true
		}
		switch e.op {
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

// An item is delivered only when one of its additions is due. Drain and
// RunWhile may end a debounce delay, but no other.
func TestPropertyNothingDeliveredEarly(t *testing.T) {
	rapid.Check(t, nothingDeliveredEarly)
}

func nothingDeliveredEarly(t *rapid.T) {
	config := drawSimConfig(t)
	sim := simulate(t, config)

	pending := make(map[int][]simEvent)
	flushing := false
	for _, e := range sim.events {
		if e.isAddition() {
			pending[e.item] = append(pending[e.item], e)
		}
		switch e.op {
		case opCancel:
			delete(pending, e.item)
		case opFinishing:
			flushing = slices.Contains([]simEnding{endDrain, endDrainWithDeadline, endRunWhile}, sim.ending)
		case opGet:
			isDue := func(addition simEvent) bool {
				return addition.at+addition.delay <= e.at || (flushing && addition.op == opDebounce)
			}
			if !slices.ContainsFunc(pending[e.item], isDue) {
				t.Fatalf("%v: none of these additions is due: %v", e, pending[e.item])
			}
			pending[e.item] = slices.DeleteFunc(pending[e.item], func(addition simEvent) bool {
				// A worker may get in just ahead of a timer for the same instant.
				tied := addition.op == opAddAfter && addition.at+addition.delay == e.at
				return isDue(addition) && !(config.useRunners && tied)
			})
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
	if config.retryOnAdd {
		config.omit = scheduleOps
	}

	notBefore := make(map[int]time.Duration)
	exempt := make(map[int]bool)
	for _, e := range simulate(t, config).events {
		switch e.op {
		case opFail:
			notBefore[e.item] = e.at + config.backoff
		case opAdd, opTryAdd:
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

// A ledger follows events to tell which items are unfinished. It leaves out
// scheduled additions and the attempts that those cause.
type ledger struct {
	dirty, processing [numSimItems]bool
	shutDown          bool
}

func (l *ledger) update(e simEvent) {
	switch e.op {
	case opShutDown:
		l.shutDown = true
	case opAdd, opDebounce, opAddRateLimited:
		if !l.shutDown {
			l.dirty[e.item] = true
		}
	case opTryAdd, opFail, opInterrupt:
		l.dirty[e.item] = true
	case opCancel:
		l.dirty[e.item] = false
	case opGet:
		l.processing[e.item] = l.dirty[e.item]
		l.dirty[e.item] = false
	case opDone:
		l.processing[e.item] = false
	}
}

// unfinished returns the items that are dirty or processing, in order.
func (l *ledger) unfinished() []int {
	var items []int
	for item := range numSimItems {
		if l.dirty[item] || l.processing[item] {
			items = append(items, item)
		}
	}
	return items
}

// However the work ends, every item that a queue has accepted is processed,
// discarded, canceled or reported as remaining. No other item is reported.
func TestPropertyShutdownAccountsForEveryItem(t *testing.T) {
	rapid.Check(t, shutdownAccountsForEveryItem)
}

func shutdownAccountsForEveryItem(t *rapid.T) {
	config := drawSimConfig(t)
	exact := rapid.Bool().Draw(t, "exact")
	if exact {
		config.omit = scheduleOps // they remain only if they have come due
	}

	var l ledger
	for _, e := range simulate(t, config).events {
		l.update(e)
		if e.op != opFinished {
			continue
		}
		for _, item := range l.unfinished() {
			if !slices.Contains(e.items, item) {
				t.Fatalf("%v: item %d is unfinished but not reported", e, item)
			}
		}
		if exact && len(e.items) != len(l.unfinished()) {
			t.Fatalf("%v: want only %v", e, l.unfinished())
		}
	}
}

// Every way of finishing returns once attempts succeed, even if all of them ask
// to be repeated. Those that wait for all the work leave nothing behind.
func TestPropertyFinishingTerminates(t *testing.T) {
	rapid.Check(t, finishingTerminates)
}

func finishingTerminates(t *rapid.T) {
	config := drawSimConfig(t)
	config.useRunners = true
	sim := simulate(t, config)

	i := slices.IndexFunc(sim.events, func(e simEvent) bool { return e.op == opFinished })
	if i < 0 {
		t.Fatalf("%s has not returned after %v", sim.ending, simTimeout)
	}
	switch sim.ending {
	case endDrain, endRunUntilIdle, endRunWhile:
		requireEqual(t, "remaining items", sim.events[i].items, nil, cmpopts.EquateEmpty())
	}
}

// A worker leaves a ready item waiting only during a pause, while the item's
// group is at its limit, or for less than BatchWait.
func TestPropertyNoWorkerIdles(t *testing.T) {
	rapid.Check(t, noWorkerIdles)
}

func noWorkerIdles(t *rapid.T) {
	config := drawSimConfig(t)
	config.useRunners = true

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
			delete(availableSince, e.item)
		case opDone:
			processing[simGroup(e.item)]--
		case opCancel:
			delete(availableSince, e.item)
		case opIdleWorker:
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

// TryAdd refuses an item exactly if that would take the number of unfinished
// items beyond Capacity.
func TestPropertyCapacityHolds(t *testing.T) {
	rapid.Check(t, capacityHolds)
}

func capacityHolds(t *rapid.T) {
	config := drawSimConfig(t)
	config.omit = scheduleOps

	var l ledger
	for _, e := range simulate(t, config).events {
		if e.op == opTryAdd || e.op == opTryAddFull {
			items := l.unfinished()
			fits := config.capacity == 0 || len(items) < config.capacity || slices.Contains(items, e.item)
			if accepted := e.op == opTryAdd; accepted != fits {
				t.Fatalf("%v: Capacity is %d, and %v are unfinished", e, config.capacity, items)
			}
		}
		l.update(e)
	}
}

// Producers that use AddContext never overfill the queue, and none of them
// waits while there is room.
func TestPropertyProducersWaitOnlyWhileFull(t *testing.T) {
	rapid.Check(t, producersWaitOnlyWhileFull)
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

// If a bad item fails every call that it is part of, the other items of those
// batches still succeed, and only the bad ones are discarded.
func TestPropertyOnlyBadItemsAreDiscarded(t *testing.T) {
	rapid.Check(t, onlyBadItemsAreDiscarded)
}

func onlyBadItemsAreDiscarded(t *rapid.T) {
	numItems := rapid.IntRange(2, 50).Draw(t, "items")
	bad := rapid.SliceOfNDistinct(rapid.IntRange(0, numItems-1), 1, 4, rapid.ID).Draw(t, "bad")
	isBad := func(item int) bool { return slices.Contains(bad, item) }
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
			MaxAttempts: rapid.IntRange(2, 8).Draw(t, "MaxAttempts"),
			Logger:      slog.New(slog.DiscardHandler),
			ProcessBatch: func(_ context.Context, items []int) error {
				time.Sleep(time.Second + latency)
				if slices.ContainsFunc(items, isBad) {
					return errTest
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

// No group ever has more than MaxPerGroup items processing.
func TestPropertyGroupsKeepTheirLimit(t *testing.T) {
	rapid.Check(t, groupsKeepTheirLimit)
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

// Among groups of the same priority with nothing in flight, none is served twice
// while another waits.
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

// At equal priority, a group with the fewest attempts in flight goes next,
// except for the occasional delivery that prevents starvation.
func TestPropertyGroupsShareWorkers(t *testing.T) {
	rapid.Check(t, groupsShareWorkers)
}

func groupsShareWorkers(t *rapid.T) {
	type task struct{ group string }
	q := typedqueue.Queue[*task]{GroupBy: func(item *task) string { return item.group }}
	groups := []string{"a", "b", "c"}
	for _, group := range groups {
		q.Add(&task{group: group})
	}
	inFlight := make(map[string][]*task)
	deliveries := 0

	repeatActions(t, map[string]func(*rapid.T){
		"Get": func(t *rapid.T) {
			item, _ := q.Get()
			q.Add(&task{group: item.group}) // every group always has work
			deliveries++
			for _, other := range groups {
				fewer := len(inFlight[other]) < len(inFlight[item.group])
				if fewer && deliveries%oldestFirstInterval != 0 {
					t.Fatalf("served %q, although %q has fewer attempts in flight", item.group, other)
				}
			}
			inFlight[item.group] = append(inFlight[item.group], item)
		},
		"Done": func(t *rapid.T) {
			group := rapid.SampledFrom(groups).Draw(t, "group")
			if items := inFlight[group]; len(items) > 0 {
				q.Done(items[0])
				inFlight[group] = items[1:]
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

// Once its source is reachable, an Informer's Store comes to hold the source's
// objects, and so does a copy that a handler keeps. That is so despite outages,
// restarts, and handlers that are slow or are added late.
func TestPropertyInformerConverges(t *testing.T) {
	rapid.Check(t, informerConverges)
}

func informerConverges(t *rapid.T) {
	rapid.SyncTest(t, func(t *rapid.T) {
		server := &simServer{objects: make(map[int]simObject)}
		inf := typedqueue.NewInformer(simObject.key, server.listAndWatch)
		inf.Logger = slog.New(slog.DiscardHandler)
		inf.Resync = 5 * drawDelay(t, "Resync")
		if rapid.Bool().Draw(t, "Equal") {
			inf.Equal = func(old, new simObject) bool { return old == new }
		}
		stop := runInformer(inf)
		defer func() { stop() }()

		var copies []map[int]simObject
		t.Repeat(map[string]func(*rapid.T){
			"AddHandler": func(t *rapid.T) {
				objects := make(map[int]simObject)
				copies = append(copies, objects)
				put := func(obj simObject) {
					time.Sleep(100 * time.Millisecond)
					objects[obj.Key] = obj
				}
				inf.AddHandler(typedqueue.Handler[int, simObject]{
					OnAdd:    func(_ int, obj simObject, _ bool) { put(obj) },
					OnUpdate: func(_ int, _, obj simObject) { put(obj) },
					OnDelete: func(key int, _ simObject) { delete(objects, key) },
				})
			},
			"Change": func(t *rapid.T) {
				for range rapid.IntRange(1, 2*numSimItems).Draw(t, "writes") {
					server.write(t)
				}
			},
			"Outage": func(t *rapid.T) { server.setDown(rapid.Bool().Draw(t, "down")) },
			"Restart": func(*rapid.T) {
				stop()
				stop = runInformer(inf)
			},
			"Sleep": func(t *rapid.T) { time.Sleep(drawDelay(t, "seconds")) },
			"":      func(*rapid.T) { synctest.Wait() },
		})

		server.setDown(false)
		time.Sleep(simTimeout)
		stop()
		requireEqual(t, "Store", maps.Collect(inf.Store().All()), server.objects)
		for _, objects := range copies {
			requireEqual(t, "handler's copy", objects, server.objects)
		}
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
	config.useRunners = false
	config.omit = []simOp{opTryAdd, rapid.SampledFrom([]simOp{opAddAfter, opCancel}).Draw(t, "omit")}
	sim := simulate(t, config)

	var want uint64
	for _, e := range sim.events {
		if e.isAddition() || e.op == opFailCanceled {
			want++
		}
	}
	if got := sim.stats.Adds + sim.stats.Deduplicated + sim.stats.Rejected; got != want {
		t.Fatalf("Stats() counts %d additions, want %d: %+v", got, want, sim.stats)
	}
}

// oldestFirstInterval is how often a queue delivers its oldest item regardless
// of priority. The documentation promises only that there is such a bound.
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
		finishingTerminates,
		noWorkerIdles,
		capacityHolds,
		producersWaitOnlyWhileFull,
		onlyBadItemsAreDiscarded,
		groupsKeepTheirLimit,
		groupsTakeTurns,
		groupsShareWorkers,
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
