package typedqueue

import (
	"fmt"
	"runtime"
	"slices"
	"strconv"
	"testing"
	"time"
	"weak"
)

// The containers are tested through the memory that their users allocate and
// retain.

func TestSteadyStateDoesNotAllocate(t *testing.T) {
	type queue = *RateLimitingQueue[string]
	adds := map[string]func(q queue, item string){
		"Add":             func(q queue, item string) { q.Add(item) },
		"AddWithPriority": func(q queue, item string) { q.AddWithPriority(item, len(item)) },
		"Add during an attempt": func(q queue, item string) {
			q.Add(item)
			q.Get()
			q.Add(item)
			q.Done(item)
		},
		"Cancel": func(q queue, item string) {
			q.Add(item)
			q.AddAfter(item, time.Hour)
			q.Cancel(item)
			q.Add(item)
		},
		"AddRateLimited": func(q queue, item string) {
			q.AddRateLimited(item)
			q.Forget(item)
		},
	}
	for name, add := range adds {
		for _, trackTime := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/TrackTime=%t", name, trackTime), func(t *testing.T) {
				q := RateLimitingQueue[string]{Limiter: fixedBackoff[string](0)}
				q.TrackTime = trackTime

				allocs := testing.AllocsPerRun(100, func() {
					for _, item := range []string{"a", "bb", "ccc"} {
						add(&q, item)
						completeNext(&q)
					}
				})
				checkEqual(t, "allocations", allocs, 0)
			})
		}
	}
}

func TestMillionItemsFitMemoryBudget(t *testing.T) {
	if testing.Short() || raceEnabled() {
		t.Skip("too slow for -short and -race")
	}
	const (
		numItems        = 1_000_000
		maxBytesPerItem = 125
		maxEmptyBytes   = 1 << 20
	)
	type queue = *RateLimitingQueue[string]
	tests := []burstCase{
		{
			name:   "ready",
			add:    queue.Add,
			remove: func(q queue, _ string) { completeNext(q) },
		},
		{
			name:   "scheduled",
			add:    func(q queue, item string) { q.AddAfter(item, time.Hour) },
			remove: func(q queue, item string) { q.Cancel(item) },
		},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			full, empty := tt.measure(t, numItems)
			perItem := float64(full) / numItems
			t.Logf("%.1f bytes per item, %d bytes once empty", perItem, empty)

			if perItem > maxBytesPerItem {
				t.Errorf("got %.1f bytes per item, want at most %d", perItem, maxBytesPerItem)
			}
			if empty >= maxEmptyBytes {
				t.Errorf("empty queue uses %d bytes, want less than %d", empty, maxEmptyBytes)
			}
		})
	}
}

func TestQueueReleasesMemoryAfterBurst(t *testing.T) {
	// Retaining even one pointer per item would exceed the limit.
	const numItems, maxEmptyBytes = 30_000, 200 << 10

	type queue = *RateLimitingQueue[string]
	addSoon := func(q queue, item string) { q.AddAfter(item, time.Millisecond) }
	addLater := func(q queue, item string) { q.AddAfter(item, time.Hour) }
	cancel := func(q queue, item string) { q.Cancel(item) }
	complete := func(q queue, _ string) { completeNext(q) }
	groupPerItem := func(q queue) { q.GroupBy = func(item string) string { return item } }

	tests := []burstCase{
		{name: "ready", add: queue.Add, remove: complete},
		{name: "scheduled", add: addSoon, remove: complete},
		{name: "canceled retries", add: queue.AddRateLimited, remove: cancel},
		{name: "completed groups", configure: groupPerItem, add: addSoon, remove: complete},
		{name: "canceled groups", configure: groupPerItem, add: queue.Add, remove: cancel},
		{name: "unscheduled groups", configure: groupPerItem, add: addLater, remove: cancel},
		{
			name: "processing",
			add: func(q queue, item string) {
				q.Add(item)
				q.Get()
			},
			remove: queue.Done,
		},
		{
			name:      "forgotten failures",
			configure: func(q queue) { q.Limiter = fixedBackoff[string](0) },
			add:       queue.AddRateLimited,
			remove:    func(q queue, _ string) { q.Forget(completeNext(q)) },
		},
		{
			name:      "MinInterval",
			configure: func(q queue) { q.MinInterval = time.Hour },
			add:       queue.Add,
			remove:    complete,
		},
		{
			name: "distinct raised priorities",
			add: func(q queue, item string) {
				priority := q.Len()
				q.AddWithPriority(item, priority)
				q.AddWithPriority(item, priority+1)
			},
			remove: cancel,
		},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			if _, empty := tt.measure(t, numItems); empty > maxEmptyBytes {
				t.Errorf("empty queue uses %d bytes, want at most %d", empty, maxEmptyBytes)
			}
		})
	}
}

func TestLimiterReleasesMemoryWhenNearlyEmpty(t *testing.T) {
	const numItems, numKept, maxBytes = 100_000, 10, 100 << 10
	limiter := fixedBackoff[int](time.Second)
	baseline := liveHeapBytes()

	for item := range numItems {
		limiter.When(item)
	}
	for item := numKept; item < numItems; item++ {
		limiter.Forget(item)
	}

	if got := liveHeapBytes() - baseline; got > maxBytes {
		t.Errorf("limiter uses %d bytes for %d items, want at most %d", got, numKept, maxBytes)
	}
	for item := range numKept {
		checkEqual(t, "NumRequeues", limiter.NumRequeues(item), 1)
	}
}

func TestQueueDoesNotRetainFinishedItems(t *testing.T) {
	const numItems = 100
	type payload [64]byte

	var q DelayingQueue[*payload]
	q.Add(nil)
	q.Get() // stays in flight, so the queue is never empty

	var refs []weak.Pointer[payload]
	for i := range numItems {
		item := new(payload)
		refs = append(refs, weak.Make(item))
		q.AddWithPriority(item, i%3)
		q.AddAfter(item, time.Hour)
	}

	// Process half of the items and cancel the rest.
	for range numItems / 2 {
		item, _ := q.Get()
		q.Done(item)
	}
	for _, item := range q.Snapshot().Ready {
		q.Cancel(item)
	}
	q.ShutDown() // drops the scheduled additions

	runtime.GC()
	for i, ref := range refs {
		if ref.Value() != nil {
			t.Errorf("item %d was not garbage collected", i)
		}
	}
	runtime.KeepAlive(&q)
}

// Helpers.

// distinctItems returns n different strings.
func distinctItems(n int) []string {
	items := make([]string, n)
	for i := range items {
		items[i] = strconv.Itoa(i)
	}
	return items
}

// A burstCase is a way to fill a queue and to empty it again, item by item.
type burstCase struct {
	name        string
	configure   func(q *RateLimitingQueue[string]) // optional
	add, remove func(q *RateLimitingQueue[string], item string)
}

// measure adds and removes n items. It returns the size of the queue in bytes
// when full and when empty, excluding the strings. It must run in a bubble.
func (c burstCase) measure(t *testing.T, n int) (full, empty int64) {
	t.Helper()
	items := distinctItems(n)
	baseline := liveHeapBytes()

	q := new(RateLimitingQueue[string])
	if c.configure != nil {
		c.configure(q)
	}
	for _, item := range items {
		c.add(q, item)
	}
	full = liveHeapBytes() - baseline

	// Let short delays expire first. If removal raced with the timer, the peak
	// size of the queue's maps, and thus the result, would vary.
	advanceTime(time.Millisecond)
	for _, item := range slices.Backward(items) {
		c.remove(q, item)
	}
	advanceTime(q.MinInterval)
	empty = liveHeapBytes() - baseline

	checkEqual(t, "Snapshot", q.Snapshot(), Snapshot[string]{})
	runtime.KeepAlive(items)
	return full, empty
}
