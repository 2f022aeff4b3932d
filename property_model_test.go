package typedqueue_test

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"example.com/typedqueue"
	"example.com/typedqueue/internal/check"
)

// This file extends the textbook queue to a model of a whole RateLimitingQueue
// with hand-written workers. The model is slow and has no locks or timers, but
// it predicts everything that the queue reports.

// After any sequence of calls, a queue and its model have the same ready,
// processing, held, scheduled and failing items, and the same counters.
func TestPropertyQueueMatchesModel(t *testing.T) {
	checkModel(t, queueMatchesModel)
}

func queueMatchesModel(t *rapid.T) {
	rapid.SyncTest(t, func(t *rapid.T) {
		m := &queueModel{
			backoff:     drawDelay(t, "backoff") / 2,
			capacity:    rapid.IntRange(0, numSimItems-1).Draw(t, "Capacity"),
			maxPerGroup: rapid.IntRange(0, 2).Draw(t, "MaxPerGroup"),
		}
		q := new(typedqueue.RateLimitingQueue[int])
		q.Limiter = typedqueue.NewItemExponentialFailureRateLimiter[int](m.backoff, maxSimDelay)
		q.Capacity = m.capacity
		if m.maxPerGroup > 0 {
			q.GroupBy = simGroup
			q.MaxPerGroup = m.maxPerGroup
		}
		var calls []callback
		q.OnGet = func(item int, d time.Duration) {
			calls = append(calls, callback{Name: "OnGet", Item: item, Duration: d})
		}
		q.OnDone = func(item int, d time.Duration) {
			calls = append(calls, callback{Name: "OnDone", Item: item, Duration: d})
		}

		actions := queueActions(q, m)
		actions[""] = func(t *rapid.T) { // after each of the others
			requireSameState(t, q, m)
			requireEqual(t, "callbacks", calls, m.calls)
			calls, m.calls = nil, nil
		}

		t.Repeat(actions)
		t.Repeat(actions)
		t.Log("ShutDown")
		q.ShutDown()
		m.shutDown()
		t.Repeat(actions)
	})
}

// queueActions returns actions that make the same call on q and on m.
func queueActions(q *typedqueue.RateLimitingQueue[int], m *queueModel) map[string]func(*rapid.T) {
	return map[string]func(*rapid.T){
		"Add": func(t *rapid.T) {
			item := drawItem(t)
			q.Add(item)
			m.add(item, 0)
		},
		"AddWithPriority": func(t *rapid.T) {
			item, priority := drawItem(t), drawPriority(t)
			q.AddWithPriority(item, priority)
			m.add(item, priority)
		},
		"AddAll": func(t *rapid.T) {
			items := rapid.SliceOfN(rapid.IntRange(0, numSimItems-1), 0, 3).Draw(t, "items")
			q.AddAll(items...)
			for _, item := range items {
				m.add(item, 0)
			}
		},
		"TryAdd": func(t *rapid.T) {
			item := drawItem(t)
			check.ErrorIs(t, "TryAdd()", q.TryAdd(item), m.tryAdd(item))
		},
		"AddAfter": func(t *rapid.T) {
			item, delay := drawItem(t), drawDelay(t, "delay")-time.Second
			q.AddAfter(item, delay)
			m.addAfter(item, delay, 0)
		},
		"AddAfterWithPriority": func(t *rapid.T) {
			item, delay, priority := drawItem(t), drawDelay(t, "delay"), drawPriority(t)
			q.AddAfterWithPriority(item, delay, priority)
			m.addAfter(item, delay, priority)
		},
		"AddRateLimited": func(t *rapid.T) {
			item := drawItem(t)
			q.AddRateLimited(item)
			m.addRateLimited(item, m.items[item].attempt.priority)
		},
		"AddRateLimitedWithPriority": func(t *rapid.T) {
			item, priority := drawItem(t), drawPriority(t)
			q.AddRateLimitedWithPriority(item, priority)
			m.addRateLimited(item, priority)
		},
		"Forget": func(t *rapid.T) {
			item := drawItem(t)
			q.Forget(item)
			m.forget(item)
		},
		"Cancel": func(t *rapid.T) {
			item := drawItem(t)
			requireEqual(t, "Cancel()", q.Cancel(item), m.cancel(item))
		},
		"TryGet": func(t *rapid.T) {
			item, ok := q.TryGet()
			requireEqual(t, "ok from TryGet", ok, m.canGet())
			if ok {
				m.get(t, item)
			}
		},
		"GetWithPriority": func(t *rapid.T) {
			if !m.canGet() && !m.exhausted() {
				t.SkipNow() // it would block
			}
			item, priority, shutdown := q.GetWithPriority()
			requireEqual(t, "shutdown from GetWithPriority", shutdown, m.exhausted())
			if !shutdown {
				requireEqual(t, "priority from GetWithPriority", priority, m.items[item].priority)
				m.get(t, item)
			}
		},
		"GetContext": func(t *rapid.T) {
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			defer cancel()
			var want error
			switch {
			case rapid.Bool().Draw(t, "canceled"):
				cancel()
				want = context.Canceled
			case m.exhausted():
				want = typedqueue.ErrShutDown
			case !m.canGet():
				t.SkipNow() // it would block
			}
			item, err := q.GetContext(ctx)
			check.ErrorIs(t, "error from GetContext", err, want)
			if err == nil {
				m.get(t, item)
			}
		},
		"Done": func(t *rapid.T) {
			item := drawItem(t)
			q.Done(item)
			m.done(item)
		},
		"Sleep": func(t *rapid.T) {
			for range rapid.IntRange(1, 4).Draw(t, "half seconds") {
				check.Advance(time.Second / 2)
				m.catchUp()
			}
		},
	}
}

func requireSameState(t *rapid.T, q *typedqueue.RateLimitingQueue[int], m *queueModel) {
	want := m.snapshot()
	requireSameSnapshot(t, q.Snapshot(math.MaxInt), want)
	requireEqual(t, "Stats()", q.Stats(), m.stats(want))
	requireEqual(t, "Len()", q.Len(), len(m.ready))
	requireEqual(t, "Remaining()", slices.Sorted(slices.Values(q.Remaining())), m.remaining())
	for item, it := range m.items {
		requireEqual(t, "NumRequeues()", q.NumRequeues(item), it.limiterFailures)
	}

	first := q.Snapshot(1)
	requireEqual(t, "ready items of Snapshot(1)", first.Ready, firstOf(want.Ready))
	requireEqual(t, "held items of Snapshot(1)", first.Held, firstOf(want.Held))
	requireEqual(t, "scheduled items of Snapshot(1)", first.Scheduled, firstOf(want.Scheduled))
	requireEqual(t, "groups of Snapshot(1)", first.Groups, firstOf(want.Groups))
}

func firstOf[E any](s []E) []E {
	return s[:min(len(s), 1)]
}

// requireSameSnapshot compares two snapshots. Ties in Processing and Failing may
// come in any order, so want has those two lists sorted by item.
func requireSameSnapshot(t *rapid.T, got, want typedqueue.Snapshot[int]) {
	type processing = typedqueue.ProcessingItem[int]
	type waiting = typedqueue.WaitingItem[int]
	if !slices.IsSortedFunc(got.Processing, func(a, b processing) int { return cmp.Compare(b.Age, a.Age) }) {
		t.Fatalf("processing items = %+v, want the oldest first", got.Processing)
	}
	if !slices.IsSortedFunc(got.Failing, func(a, b waiting) int { return b.Failures - a.Failures }) {
		t.Fatalf("failing items = %+v, want the most failures first", got.Failing)
	}
	slices.SortFunc(got.Processing, func(a, b processing) int { return a.Item - b.Item })
	slices.SortFunc(got.Failing, func(a, b waiting) int { return a.Item - b.Item })

	requireEqual(t, "ready items (those that are dirty, not processing and not held)", got.Ready, want.Ready)
	requireEqual(t, "processing items (those between Get and Done)", got.Processing, want.Processing)
	requireEqual(t, "held items (until the earliest request is due)", got.Held, want.Held)
	requireEqual(t, "scheduled items (until the earliest AddAfter is due)", got.Scheduled, want.Scheduled)
	requireEqual(t, "failing items (until Forget or Cancel)", got.Failing, want.Failing)
	requireEqual(t, "groups", got.Groups, want.Groups)
}

// A queueModel is a RateLimitingQueue in its simplest form. Its methods
// correspond to those of the queue.
type queueModel struct {
	backoff     time.Duration // after the first failure
	capacity    int
	maxPerGroup int // items are grouped if this is positive

	items      [numSimItems]itemModel
	ready      []int     // in the order in which they were enqueued or raised
	scheduled  deadlines // of AddAfter
	holds      deadlines // of AddRateLimited
	isShutDown bool

	counters typedqueue.Stats
	calls    []callback // since the last check
}

type itemModel struct {
	dirty, processing, held bool

	priority          int           // if dirty
	scheduledPriority int           // if scheduled
	since             time.Duration // when it became ready or processing
	attempt           attemptModel  // zero unless processing

	// These two differ only after a shutdown, when the Limiter is not charged.
	failures, limiterFailures int
}

type attemptModel struct {
	priority int
	canceled bool
}

// A callback is a call to OnGet or OnDone.
type callback struct {
	Name     string
	Item     int
	Duration time.Duration
}

// restoreInvariant makes item ready if and only if it is dirty, is not
// processing, and is not held.
func (m *queueModel) restoreInvariant(item int) {
	it := &m.items[item]
	switch {
	case !it.dirty || it.processing || it.held:
		m.ready = without(m.ready, item)
	case !slices.Contains(m.ready, item):
		m.ready = append(m.ready, item)
		it.since = check.Elapsed()
	}
}

func (m *queueModel) markDirty(item, priority int) {
	it := &m.items[item]
	if !it.dirty {
		m.counters.Adds++
		it.dirty = true
		it.priority = priority
		m.restoreInvariant(item)
		return
	}

	m.counters.Deduplicated++
	if priority > it.priority && slices.Contains(m.ready, item) {
		m.ready = append(without(m.ready, item), item)
	}
	it.priority = max(it.priority, priority)
}

func (m *queueModel) release(item int) {
	m.items[item].held = false
	m.holds.remove(item)
	m.restoreInvariant(item)
}

func (m *queueModel) add(item, priority int) {
	if m.isShutDown {
		m.counters.Rejected++
		return
	}
	m.markDirty(item, priority)
	m.release(item)
}

func (m *queueModel) tryAdd(item int) error {
	remaining := m.remaining()
	switch {
	case m.isShutDown:
		m.counters.Rejected++
		return typedqueue.ErrShutDown
	case m.capacity > 0 && len(remaining) >= m.capacity && !slices.Contains(remaining, item):
		m.counters.Rejected++
		return typedqueue.ErrFull
	}
	m.add(item, 0)
	return nil
}

func (m *queueModel) addAfter(item int, delay time.Duration, priority int) {
	if delay <= 0 || m.isShutDown {
		m.add(item, priority)
		return
	}

	it := &m.items[item]
	if m.scheduled.contains(item) {
		m.counters.Deduplicated++
		priority = max(priority, it.scheduledPriority)
	}
	it.scheduledPriority = priority
	m.scheduled.request(item, delay)
}

func (m *queueModel) addRateLimited(item, priority int) {
	it := &m.items[item]
	switch {
	case m.isShutDown && !it.processing:
		m.counters.Rejected++
		return
	case it.attempt.canceled:
		m.counters.Deduplicated++
		return
	}

	it.failures++
	if !it.dirty {
		it.held = true // otherwise an earlier request wins
	}
	m.markDirty(item, priority)
	if m.isShutDown {
		return // no hold ends
	}

	m.counters.Retries++
	it.limiterFailures++
	if delay := doubled(m.backoff, it.limiterFailures-1); delay == 0 {
		m.release(item)
	} else if it.held {
		m.holds.request(item, delay)
	}
}

func (m *queueModel) forget(item int) {
	m.items[item].failures = 0
	m.items[item].limiterFailures = 0
}

func (m *queueModel) cancel(item int) (hadWork bool) {
	it := &m.items[item]
	hadWork = it.dirty || m.scheduled.contains(item) || (it.processing && !it.attempt.canceled)

	it.dirty = false
	it.attempt.canceled = it.processing
	m.scheduled.remove(item)
	m.release(item)
	m.forget(item)
	return hadWork
}

// available reports whether Get may return item.
func (m *queueModel) available(item int) bool {
	atLimit := m.maxPerGroup > 0 && m.groupStats(simGroup(item)).Processing == m.maxPerGroup
	return slices.Contains(m.ready, item) && !atLimit
}

func (m *queueModel) canGet() bool {
	return slices.ContainsFunc(m.ready, m.available)
}

// exhausted reports whether Get reports shutdown.
func (m *queueModel) exhausted() bool {
	return m.isShutDown && len(m.ready) == 0
}

// get lets the queue choose the item. property_order_test.go checks that choice.
func (m *queueModel) get(t *rapid.T, item int) {
	if !m.available(item) {
		t.Fatalf("got item %d, which is not ready or whose group is at its limit", item)
	}
	it := &m.items[item]
	m.calls = append(m.calls, callback{Name: "OnGet", Item: item, Duration: check.Elapsed() - it.since})

	it.dirty = false
	it.processing = true
	it.attempt.priority = it.priority
	it.since = check.Elapsed()
	m.restoreInvariant(item)
}

func (m *queueModel) done(item int) {
	it := &m.items[item]
	if !it.processing {
		m.counters.UnmatchedDones++
		return
	}
	m.counters.Completed++
	m.calls = append(m.calls, callback{Name: "OnDone", Item: item, Duration: check.Elapsed() - it.since})

	it.processing = false
	it.attempt = attemptModel{}
	m.restoreInvariant(item)
}

// catchUp does what has become due.
func (m *queueModel) catchUp() {
	for _, item := range m.scheduled.takeDue() {
		m.add(item, m.items[item].scheduledPriority)
	}
	for _, item := range m.holds.takeDue() {
		m.release(item)
	}
}

func (m *queueModel) shutDown() {
	m.isShutDown = true
	m.counters.Rejected += uint64(len(m.scheduled))
	m.scheduled = nil
	m.holds = nil // the items stay held
}

func (m *queueModel) remaining() []int {
	var items []int
	for item, it := range m.items {
		if it.dirty || it.processing {
			items = append(items, item)
		}
	}
	return items
}

// stats returns the model's Stats, given its snapshot.
func (m *queueModel) stats(snapshot typedqueue.Snapshot[int]) typedqueue.Stats {
	s := m.counters
	s.Ready = len(snapshot.Ready)
	s.Processing = len(snapshot.Processing)
	s.Scheduled = len(snapshot.Scheduled)
	s.Failing = len(snapshot.Failing)
	for _, p := range snapshot.Processing {
		s.LongestProcessing = max(s.LongestProcessing, p.Age)
		s.UnfinishedWork += p.Age
	}
	for _, it := range m.items {
		if it.held && !it.processing {
			s.Held++
		}
		if it.failures >= persistentFailures {
			s.PersistentlyFailing++
		}
	}
	return s
}

func (m *queueModel) snapshot() typedqueue.Snapshot[int] {
	var s typedqueue.Snapshot[int]
	describe := func(item int) typedqueue.WaitingItem[int] {
		return typedqueue.WaitingItem[int]{Item: item, DueIn: m.holds.dueIn(item), Failures: m.items[item].failures}
	}

	s.Ready = slices.SortedStableFunc(slices.Values(m.ready), func(a, b int) int {
		return cmp.Or(m.items[b].priority-m.items[a].priority, cmp.Compare(m.group(a), m.group(b)))
	})
	for _, d := range m.holds {
		if !m.items[d.item].processing {
			s.Held = append(s.Held, describe(d.item))
		}
	}
	for _, d := range m.scheduled {
		s.Scheduled = append(s.Scheduled, typedqueue.WaitingItem[int]{Item: d.item, DueIn: m.scheduled.dueIn(d.item)})
	}

	groups := make(map[string]typedqueue.GroupStats)
	for item, it := range m.items {
		if it.processing {
			age := check.Elapsed() - it.since
			s.Processing = append(s.Processing, typedqueue.ProcessingItem[int]{Item: item, Age: age, Dirty: it.dirty})
		}
		if it.failures > 0 {
			s.Failing = append(s.Failing, describe(item))
		}
		if g := m.groupStats(simGroup(item)); m.maxPerGroup > 0 && g.Ready+g.Processing+g.Failing > 0 {
			groups[g.Name] = g
		}
	}
	s.Groups = slices.SortedFunc(maps.Values(groups), func(a, b typedqueue.GroupStats) int {
		return cmp.Or(b.Failing-a.Failing, b.Ready-a.Ready, cmp.Compare(a.Name, b.Name))
	})
	return s
}

func (m *queueModel) group(item int) string {
	if m.maxPerGroup == 0 {
		return ""
	}
	return simGroup(item)
}

func (m *queueModel) groupStats(name string) typedqueue.GroupStats {
	g := typedqueue.GroupStats{Name: name}
	for item, it := range m.items {
		if simGroup(item) != name {
			continue
		}
		if slices.Contains(m.ready, item) {
			g.Ready++
		}
		if it.processing {
			g.Processing++
		}
		if it.failures > 0 {
			g.Failing++
		}
	}
	return g
}
