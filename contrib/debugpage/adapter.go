package debugpage

import (
	"cmp"
	"reflect"
	"slices"
	"time"

	"example.com/typedqueue"
)

// A queueAdapter is a queue of any kind, with its item type erased.
type queueAdapter interface {
	Stats() typedqueue.Stats
	ShuttingDown() bool

	// snapshot copies the queue's contents, which locks the queue for O(n) time.
	snapshot(stuckAfter time.Duration) snapshot
}

// A snapshot holds a queue's items in display order. An item can appear in
// several of its fields.
type snapshot struct {
	processing, ready, waiting lazyItems
	stuck, failing, postponed  lazyItems
}

// lazyItems is a sequence of items that are converted on demand, because a queue
// may hold millions and the page shows only a few.
type lazyItems struct {
	len        int
	at         func(i int) item
	unlisted   int  // further items, which the queue counts but cannot identify
	lowerBound bool // there may be more items than len+unlisted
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

// A statsSource is a queue that was passed to [WatchStats].
type statsSource interface {
	Stats() typedqueue.Stats
}

// adaptStatsSource returns a fifoAdapter if q has a method Keys() []K, and
// otherwise a statsAdapter. It uses reflection because a type assertion would
// have to name K.
func adaptStatsSource(q statsSource) queueAdapter {
	adapter := statsAdapter{statsSource: q}

	method := reflect.ValueOf(q).MethodByName("Keys")
	if !method.IsValid() {
		return adapter
	}
	if t := method.Type(); t.NumIn() != 0 || t.NumOut() != 1 || t.Out(0).Kind() != reflect.Slice {
		return adapter
	}
	return fifoAdapter{statsAdapter: adapter, keysMethod: method}
}

// A statsAdapter adapts a queue that does not identify its items, and whose
// Stats may be incomplete.
type statsAdapter struct {
	statsSource
}

func (q statsAdapter) ShuttingDown() bool {
	s, ok := q.statsSource.(interface{ ShuttingDown() bool })
	return ok && s.ShuttingDown()
}

func (q statsAdapter) snapshot(stuckAfter time.Duration) snapshot {
	stats := q.Stats()
	s := snapshot{
		processing: lazyItems{unlisted: stats.Processing},
		ready:      lazyItems{unlisted: stats.Ready},
		failing:    lazyItems{unlisted: stats.Failing, lowerBound: stats.Failing == 0},
		postponed:  lazyItems{lowerBound: stats.Postponed > 0},

		// An item can be both scheduled and delayed.
		waiting: lazyItems{unlisted: max(stats.Scheduled, stats.Delayed), lowerBound: true},
	}
	if stats.LongestProcessing >= stuckAfter {
		s.stuck = lazyItems{unlisted: 1, lowerBound: stats.Processing > 1}
	}
	return s
}

// A fifoAdapter adapts a FIFO or DeltaFIFO.
type fifoAdapter struct {
	statsAdapter
	keysMethod reflect.Value // func() []K
}

func (q fifoAdapter) snapshot(time.Duration) snapshot {
	// The ready keys come first. The queue may change between these two calls,
	// so the split is approximate.
	keys := q.keysMethod.Call(nil)[0]
	stats := q.Stats()
	numReady := min(stats.Ready, keys.Len())

	s := snapshot{
		processing: lazyItems{unlisted: stats.Processing},
		ready: lazyItems{len: numReady, at: func(i int) item {
			return item{value: keys.Index(i).Interface(), State: stateReady, Position: i + 1}
		}},
		waiting: lazyItems{len: keys.Len() - numReady, at: func(i int) item {
			return item{value: keys.Index(numReady + i).Interface(), State: stateWaiting}
		}},
		failing: lazyItems{unlisted: stats.Failing},
	}

	// A delayed key that is not failing has been postponed. A failing key may
	// be ready or processing rather than delayed, so subtracting all failing keys
	// gives a lower bound.
	if stats.Delayed > 0 && stats.Postponed > 0 {
		s.postponed = lazyItems{
			unlisted:   max(0, stats.Delayed-stats.Failing),
			lowerBound: stats.Failing > 0,
		}
	}
	return s
}

func readyItems[T comparable](ready []T) lazyItems {
	return lazyItems{len: len(ready), at: func(i int) item {
		return item{value: ready[i], State: stateReady, Position: i + 1}
	}}
}

func processingItems[T comparable](
	items []typedqueue.ProcessingItem[T], stuckAfter time.Duration,
) lazyItems {
	return lazyItems{len: len(items), at: func(i int) item {
		p := items[i]
		return item{
			value: p.Item,
			State: stateProcessing,
			Age:   duration(p.Age),
			Stuck: p.Age >= stuckAfter,
		}
	}}
}

func waitingItems[T comparable](items []typedqueue.WaitingItem[T]) lazyItems {
	return lazyItems{len: len(items), at: func(i int) item {
		return itemFromWaiting(items[i], stateWaiting)
	}}
}

// failingItems returns the failing items of s, most failures first.
func failingItems[T comparable](s typedqueue.Snapshot[T]) lazyItems {
	slices.SortStableFunc(s.Failing, func(a, b typedqueue.WaitingItem[T]) int {
		return cmp.Compare(b.Failures, a.Failures)
	})

	// A failing item can be in any state. To find the state, look for the item in
	// the snapshot's other lists.
	states := make(map[T]itemState, len(s.Failing))
	for _, w := range s.Failing {
		states[w.Item] = stateFailed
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
		return itemFromWaiting(w, states[w.Item])
	}}
}

func itemFromWaiting[T comparable](w typedqueue.WaitingItem[T], state itemState) item {
	return item{
		value:    w.Item,
		err:      w.Err,
		State:    state,
		DueIn:    duration(w.DueIn),
		Failures: w.Failures,
	}
}
