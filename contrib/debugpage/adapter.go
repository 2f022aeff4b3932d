package debugpage

import (
	"cmp"
	"slices"
	"time"

	"example.com/typedqueue"
)

// A queueAdapter gives work queues and FIFOs of any item type one interface.
type queueAdapter interface {
	Stats() typedqueue.Stats
	ShuttingDown() bool

	// snapshot copies the queue's contents, which locks it for O(n) time.
	snapshot(stuckAfter time.Duration) snapshot
}

// A snapshot holds a queue's items in display order. An item can appear in
// several of its fields.
type snapshot struct {
	processing, ready, waiting lazyItems
	stuck, failing, postponed  lazyItems
}

// An itemState says where in its queue an item is.
type itemState string

const (
	stateReady      itemState = "ready"
	stateProcessing itemState = "processing"
	stateWaiting    itemState = "waiting" // scheduled or delayed
	stateIdle       itemState = "idle"    // has failed, and no attempt will follow
)

// An item is an item of a work queue, or a key of a FIFO, in a snapshot. Fields
// that do not apply are zero.
type item struct {
	value    any
	state    itemState
	position int           // among the ready items, from 1
	age      time.Duration // of the attempt in flight
	stuck    bool
	dueIn    time.Duration
	failures int
	err      error // from the latest attempt
}

// lazyItems is a sequence of items that are converted on demand, because a queue
// may hold millions and the page shows only a few.
type lazyItems struct {
	len      int
	at       func(i int) item
	unlisted int // further items, which the queue counts but cannot identify
}

// A workQueueAdapter adapts a work queue.
type workQueueAdapter[T comparable] struct {
	*typedqueue.Queue[T]
}

func (q workQueueAdapter[T]) snapshot(stuckAfter time.Duration) snapshot {
	s := q.Snapshot()

	var stuck []typedqueue.ProcessingItem[T]
	for _, p := range s.Processing {
		if p.Age >= stuckAfter {
			stuck = append(stuck, p)
		}
	}

	// Only RetryAfter records an error without counting a failure.
	var postponed []typedqueue.WaitingItem[T]
	for _, w := range s.Waiting {
		if w.Err != nil && w.Failures == 0 {
			postponed = append(postponed, w)
		}
	}

	return snapshot{
		processing: processingItems(s.Processing, stuckAfter),
		ready:      readyItems(s.Ready),
		waiting:    waitingItems(s.Waiting),
		stuck:      processingItems(stuck, stuckAfter),
		failing:    failingItems(s),
		postponed:  waitingItems(postponed),
	}
}

// A fifo has the methods of [QueuePointer] which, being a constraint, cannot be
// the type of a field.
type fifo[K comparable] interface {
	Keys() []K
	Stats() typedqueue.Stats
	ShuttingDown() bool
}

// A fifoAdapter adapts a FIFO or DeltaFIFO.
type fifoAdapter[K comparable] struct {
	fifo[K]
}

func (q fifoAdapter[K]) snapshot(stuckAfter time.Duration) snapshot {
	// The ready keys come first. The queue may change between these two calls,
	// so the split is approximate.
	keys := q.Keys()
	stats := q.Stats()
	numReady := min(stats.Ready, len(keys))
	ready, waiting := keys[:numReady], keys[numReady:]

	s := snapshot{
		processing: lazyItems{unlisted: stats.Processing},
		ready:      readyItems(ready),
		waiting: lazyItems{len: len(waiting), at: func(i int) item {
			return item{value: waiting[i], state: stateWaiting}
		}},
		failing: lazyItems{unlisted: stats.Failing},

		// A FIFO delays a key only after a failure or a RetryAfter.
		postponed: lazyItems{unlisted: max(0, stats.Delayed-stats.Failing)},
	}

	// An adapter for another kind of queue may report Stats but no keys.
	s.ready.unlisted = stats.Ready - numReady
	if stats.LongestProcessing >= stuckAfter {
		s.stuck.unlisted = 1 // at least
	}
	return s
}

func readyItems[T comparable](ready []T) lazyItems {
	return lazyItems{len: len(ready), at: func(i int) item {
		return item{value: ready[i], state: stateReady, position: i + 1}
	}}
}

func processingItems[T comparable](
	items []typedqueue.ProcessingItem[T], stuckAfter time.Duration,
) lazyItems {
	return lazyItems{len: len(items), at: func(i int) item {
		p := items[i]
		return item{
			value: p.Item,
			state: stateProcessing,
			age:   p.Age,
			stuck: p.Age >= stuckAfter,
		}
	}}
}

func waitingItems[T comparable](items []typedqueue.WaitingItem[T]) lazyItems {
	return lazyItems{len: len(items), at: func(i int) item {
		return newItem(items[i], stateWaiting)
	}}
}

// failingItems returns the failing items of s, most failures first.
func failingItems[T comparable](s typedqueue.Snapshot[T]) lazyItems {
	slices.SortStableFunc(s.Failing, func(a, b typedqueue.WaitingItem[T]) int {
		return cmp.Compare(b.Failures, a.Failures)
	})

	// A failing item can be in any state; the other lists say which.
	states := make(map[T]itemState, len(s.Failing))
	for _, w := range s.Failing {
		states[w.Item] = stateIdle
	}
	setIfFailing := func(value T, state itemState) {
		if _, ok := states[value]; ok {
			states[value] = state
		}
	}
	for _, w := range s.Waiting {
		setIfFailing(w.Item, stateWaiting)
	}
	for _, value := range s.Ready {
		setIfFailing(value, stateReady)
	}
	for _, p := range s.Processing {
		setIfFailing(p.Item, stateProcessing)
	}

	return lazyItems{len: len(s.Failing), at: func(i int) item {
		w := s.Failing[i]
		return newItem(w, states[w.Item])
	}}
}

func newItem[T comparable](w typedqueue.WaitingItem[T], state itemState) item {
	return item{
		value:    w.Item,
		err:      w.Err,
		state:    state,
		dueIn:    w.DueIn,
		failures: w.Failures,
	}
}
