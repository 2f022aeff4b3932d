package typedqueue

import (
	"cmp"
	"slices"
	"time"
)

// A Snapshot lists some of a queue's items at one point in time. An item can
// appear in several of its lists.
type Snapshot[T comparable] struct {
	// Ready holds the ready items, highest priority first. Items of the same
	// priority are listed group by group, in the order they were enqueued.
	Ready []T

	// Processing holds the attempts in flight, greatest Age first.
	Processing []ProcessingItem[T]

	// Held holds the dirty items that are waiting for the end of a backoff or
	// RetryAfter, soonest first. It is empty after a shutdown, when none of them
	// can become ready.
	Held []WaitingItem[T]

	// Scheduled holds the AddAfter and RequeueAfter additions that have not
	// happened yet, soonest first. Only their Item and DueIn are set.
	Scheduled []WaitingItem[T]

	// Failing holds the items with a nonzero failure count, whatever their
	// state, those with the most failures first.
	Failing []WaitingItem[T]

	// Groups holds the groups that have a failing, ready or processing item,
	// those with the most failing items first, and then those with the most
	// ready items. It is empty unless Queue.GroupBy is set.
	Groups []GroupStats
}

// A ProcessingItem describes an attempt in flight.
type ProcessingItem[T comparable] struct {
	// Item is the item being processed.
	Item T

	// Age is the time since the attempt started. It requires Queue.TrackTime.
	Age time.Duration

	// Dirty reports whether the item has been added again since then.
	Dirty bool
}

// A WaitingItem describes a held, scheduled or failing item.
type WaitingItem[T comparable] struct {
	// Item is the item described.
	Item T

	// DueIn is the time until the hold ends or the scheduled addition happens.
	// It is zero for a failing item that is not held.
	DueIn time.Duration

	// Failures is the number of consecutive failures.
	Failures int

	// Err is the error of the latest attempt, if a Runner made that attempt and
	// it failed or returned RetryAfter.
	Err error
}

// GroupStats holds the gauges of one group.
type GroupStats struct {
	// Name is the result of Queue.GroupBy for the group's items.
	Name string

	// Ready, Processing and Failing are the group's share of the same fields of
	// Stats.
	Ready, Processing, Failing int
}

// Snapshot returns the first n elements of each list of a [Snapshot]. It panics
// if n is not positive.
//
// The queue stays locked while Snapshot scans its groups, its failing items and
// its attempts in flight, and skips any items that have just been canceled or
// discarded. That takes about 50 ms per million failing items, and up to a second
// per million groups, so use [Queue.Stats] for metrics.
func (q *Queue[T]) Snapshot(n int) Snapshot[T] {
	if n <= 0 {
		panic("typedqueue: non-positive snapshot size")
	}
	q.mu.Lock()
	defer q.mu.Unlock()

	s := Snapshot[T]{
		Ready:      q.firstReadyLocked(n),
		Processing: q.oldestAttemptsLocked(n),
		Groups:     q.largestGroupsLocked(n),
	}
	for _, l := range q.layers {
		l.addSnapshot(&s, n)
	}
	return s
}

func (q *Queue[T]) firstReadyLocked(n int) []T {
	type groupLevel struct {
		group string
		queue *priorityQueue[T]
		level *level[T]
	}

	// The first n items are in the first n levels that have any.
	first := newTopN(n, func(a, b groupLevel) int {
		return cmp.Or(cmp.Compare(b.level.priority, a.level.priority), cmp.Compare(a.group, b.group))
	})
	for name, p := range q.ready.byGroup {
		for i := range p.levels {
			if l := &p.levels[i]; l.len > 0 {
				first.add(groupLevel{group: name, queue: p, level: l})
			}
		}
	}

	var items []T
	for _, g := range first.sorted() {
		for item := range g.queue.itemsAt(g.level) {
			if len(items) == n {
				return items
			}
			items = append(items, item)
		}
	}
	return items
}

func (q *Queue[T]) oldestAttemptsLocked(n int) []ProcessingItem[T] {
	oldest := newTopN(n, func(a, b ProcessingItem[T]) int { return cmp.Compare(b.Age, a.Age) })
	for item := range q.processing {
		oldest.add(ProcessingItem[T]{Item: item, Age: q.stopwatch.read(item), Dirty: q.dirty.Contains(item)})
	}
	return oldest.sorted()
}

func (q *Queue[T]) largestGroupsLocked(n int) []GroupStats {
	largest := newTopN(n, compareGroups)
	for name, g := range q.ready.groups.m {
		largest.add(GroupStats{Name: name, Ready: g.ready.len, Processing: g.processing})
	}
	return largest.sorted()
}

// groupStatsLocked returns the gauges of a group, which need not have any items.
func (q *Queue[T]) groupStatsLocked(name string) GroupStats {
	if g := q.ready.groups.get(name); g != nil {
		return GroupStats{Name: name, Ready: g.ready.len, Processing: g.processing}
	}
	return GroupStats{Name: name}
}

// compareGroups defines the order of Snapshot.Groups.
func compareGroups(a, b GroupStats) int {
	return cmp.Or(
		cmp.Compare(b.Failing, a.Failing),
		cmp.Compare(b.Ready, a.Ready),
		cmp.Compare(a.Name, b.Name),
	)
}

// A topN selects the n values that sort first, in O(n) memory. It collects 2n
// values, drops the worse half, and repeats. Unlike a Heap, it does no ordering
// work while all the values fit.
type topN[E any] struct {
	n       int
	cmp     func(a, b E) int
	kept    []E
	trimmed bool // kept[:n] is sorted
}

func newTopN[E any](n int, cmp func(a, b E) int) *topN[E] {
	return &topN[E]{n: n, cmp: cmp}
}

func (t *topN[E]) add(v E) {
	if t.trimmed && t.cmp(v, t.kept[t.n-1]) >= 0 {
		return
	}
	t.kept = append(t.kept, v)
	if len(t.kept)/2 == t.n {
		t.kept = t.sorted()
		t.trimmed = true
	}
}

// sorted returns the selected values in order.
func (t *topN[E]) sorted() []E {
	slices.SortFunc(t.kept, t.cmp)
	return t.kept[:min(t.n, len(t.kept))]
}
