package typedqueue

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// Add, Get and Done. Their basic rules are in property_test.go.

func TestEveryGetMethodStartsAnAttempt(t *testing.T) {
	var q Queue[string]
	q.AddWithPriority("a", 7)
	q.AddAll("b", "c", "d", "e")

	if item, priority, shutdown := q.GetWithPriority(); item != "a" || priority != 7 || shutdown {
		t.Errorf(`GetWithPriority() = %q, %d, %t, want "a", 7, false`, item, priority, shutdown)
	}
	if item, shutdown := q.Get(); item != "b" || shutdown {
		t.Errorf(`Get() = %q, %t, want "b", false`, item, shutdown)
	}
	if item, err := q.GetContext(t.Context()); item != "c" || err != nil {
		t.Errorf(`GetContext() = %q, %v, want "c", nil`, item, err)
	}
	if item, ok := q.TryGet(); item != "d" || !ok {
		t.Errorf(`TryGet() = %q, %t, want "d", true`, item, ok)
	}
	for item := range q.Consume(t.Context()) {
		checkEqual(t, "consumed item", item, "e")
		checkProcessingItems(t, &q, "a", "b", "c", "d", "e")
		break
	}
	checkNoDelivery(t, &q)
}

func TestGetContextTakesNoItemOnceCanceled(t *testing.T) {
	var q Queue[string]
	q.Add("a")
	if item, err := q.GetContext(canceledContext()); item != "" || err != context.Canceled {
		t.Errorf(`GetContext() = %q, %v, want "", %v`, item, err, context.Canceled)
	}
	checkDeliveryOrder(t, &q, "a")
}

func TestUnmatchedDoneIsOnlyCounted(t *testing.T) {
	var q Queue[string]
	addAndGet(t, &q, "processing")
	addAndGet(t, &q, "requeued")
	q.AddAll("requeued", "ready")
	q.Done("requeued")

	q.Done("requeued")
	q.Done("ready")
	q.Done("unknown")

	checkEqual(t, "UnmatchedDones", q.Stats().UnmatchedDones, 3)
	checkProcessingItems(t, &q, "processing")
	checkDeliveryOrder(t, &q, "ready", "requeued")
}

func TestConsumeAlwaysCallsDone(t *testing.T) {
	tests := []struct {
		name      string
		body      func()
		breaks    bool
		wantPanic any
		wantReady []string
	}{
		{name: "shutdown", body: func() {}},
		{name: "break", body: func() {}, breaks: true, wantReady: []string{"b"}},
		{name: "panic", body: func() { panic("bug") }, wantPanic: "bug", wantReady: []string{"b"}},
		{name: "Goexit", body: runtime.Goexit, wantReady: []string{"b"}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			var q Queue[string]
			q.AddAll("a", "b")
			q.ShutDown()

			gotPanic := panicValue(func() {
				for range q.Consume(t.Context()) {
					tt.body()
					if tt.breaks {
						break
					}
				}
			})

			checkEqual(t, "panic value", gotPanic, tt.wantPanic)
			checkEqual(t, "Processing", q.Stats().Processing, 0)
			checkDeliveryOrder(t, &q, tt.wantReady...)
		})
	}
}

func TestConsumeStopsWhenContextIsCanceled(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	var q Queue[string]
	q.AddAll("a", "b")
	for range q.Consume(ctx) {
		cancel()
	}
	checkEqual(t, "Processing", q.Stats().Processing, 0)
	checkDeliveryOrder(t, &q, "b")
}

func TestConcurrentWorkersNeitherShareNorMissItems(t *testing.T) {
	const numItems, addsPerProducer = 8, 5000
	var (
		q         Queue[int]
		inUse     [numItems]atomic.Bool
		version   [numItems]atomic.Int64 // incremented before each Add
		processed [numItems]atomic.Int64 // the version that the last attempt saw
	)
	produce := func() {
		for i := range addsPerProducer {
			item := rand.IntN(numItems)
			version[item].Add(1)
			q.AddWithPriority(item, i%3)
			if s := q.Snapshot(); len(s.Ready)+len(s.Processing) > numItems {
				t.Errorf("Snapshot() = %+v, want each item at most once", s)
			}
		}
	}
	process := func(item int) {
		if inUse[item].Swap(true) {
			t.Errorf("two workers are processing item %d", item)
		}
		processed[item].Store(version[item].Load())
		runtime.Gosched()
		inUse[item].Store(false)
	}
	work := func() {
		for item := range q.Consume(t.Context()) {
			process(item)
		}
	}
	workWithCancellations := func() {
		for {
			ctx, cancel := context.WithCancel(t.Context())
			go cancel()
			item, err := q.GetContext(ctx)
			if errors.Is(err, ErrShutDown) {
				return
			}
			if err == nil {
				process(item)
				q.Done(item)
			}
		}
	}

	var producers, workers sync.WaitGroup
	for range 3 {
		workers.Go(work)
		workers.Go(workWithCancellations)
		producers.Go(produce)
	}
	producers.Wait()
	q.ShutDownWithDrain()
	workers.Wait()

	for item := range numItems {
		if got, want := processed[item].Load(), version[item].Load(); got != want {
			t.Errorf("last attempt on item %d saw version %d, want %d", item, got, want)
		}
	}
}

// Cancel.

func TestCancelReportsWhetherThereWasWork(t *testing.T) {
	var q DelayingQueue[string]
	if q.Cancel("a") {
		t.Error("Cancel of an unknown item = true, want false")
	}

	q.Add("a")
	if !q.Cancel("a") {
		t.Error("Cancel of a ready item = false, want true")
	}
	if q.Cancel("a") {
		t.Error("Cancel of a canceled item = true, want false")
	}

	q.AddAfter("a", time.Hour)
	if !q.Cancel("a") {
		t.Error("Cancel of a scheduled item = false, want true")
	}

	q.Debounce("a", time.Hour, 0)
	if !q.Cancel("a") {
		t.Error("Cancel of a delayed item = false, want true")
	}

	addAndGet(t, &q, "a")
	if !q.Cancel("a") {
		t.Error("Cancel of an attempt = false, want true")
	}
	if q.Cancel("a") {
		t.Error("Cancel of a canceled attempt = true, want false")
	}

	q.Add("a")
	if !q.Cancel("a") {
		t.Error("Cancel of an Add during a canceled attempt = false, want true")
	}

	q.Done("a")
	if q.Cancel("a") {
		t.Error("Cancel after Done = true, want false")
	}

	q.Add("a")
	q.ShutDown()
	if !q.Cancel("a") {
		t.Error("Cancel of a ready item after ShutDown = false, want true")
	}
}

func TestCancelForgetsPositionAndPriority(t *testing.T) {
	var q Queue[string]
	q.AddWithPriority("a", 5)
	q.AddAll("b", "c", "d")
	q.Cancel("a")
	q.Cancel("c")
	checkEqual(t, "Len", q.Len(), 2)

	q.AddAll("a", "c")
	checkDeliveryOrder(t, &q, "b", "d", "a", "c")
}

// MinInterval and hooks.

func TestMinIntervalSpacesDeliveries(t *testing.T) {
	tests := []struct {
		name          string
		addAt, doneAt time.Duration // the first delivery is at time zero
		wantAt        time.Duration
	}{
		{name: "added soon after Done", addAt: time.Second, wantAt: time.Minute},
		{name: "added long after Done", addAt: time.Hour, wantAt: time.Hour},
		{name: "added during a short attempt", doneAt: time.Second, wantAt: time.Minute},
		{name: "added during a long attempt", doneAt: time.Hour, wantAt: time.Hour},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			q := Queue[string]{MinInterval: time.Minute}
			addAndGet(t, &q, "a")
			time.AfterFunc(tt.addAt, func() { q.Add("a") })
			time.AfterFunc(tt.doneAt, func() { q.Done("a") })

			advanceTime(max(tt.addAt, tt.doneAt))
			checkTimeline(t, &q, dequeued{Item: "a", At: tt.wantAt})

			q.Add("a")
			checkTimeline(t, &q, dequeued{Item: "a", At: tt.wantAt + time.Minute})
		})
	}
}

func TestMinIntervalIsLowerBoundPerItem(t *testing.T) {
	// afterAttempt returns a queue that has just delivered "a".
	afterAttempt := func(t *testing.T, minInterval time.Duration) *DelayingQueue[string] {
		q := new(DelayingQueue[string])
		q.MinInterval = minInterval
		addAndGet(t, q, "a")
		q.Done("a")
		return q
	}

	runInBubble(t, "other items do not wait", func(t *testing.T) {
		q := afterAttempt(t, time.Minute)
		q.Add("b")
		checkTimeline(t, q, dequeued{Item: "b", At: 0})
	})
	runInBubble(t, "the highest priority is kept", func(t *testing.T) {
		q := afterAttempt(t, time.Minute)
		q.AddWithPriority("a", 5)
		q.Add("a")
		checkTimeline(t, q, dequeued{Item: "a", At: time.Minute, Priority: 5})
	})
	runInBubble(t, "negative means none", func(t *testing.T) {
		q := afterAttempt(t, math.MinInt64)
		q.Add("a")
		checkTimeline(t, q, dequeued{Item: "a", At: 0})
	})
}

func TestOnGetAndOnDoneObserveEachAttempt(t *testing.T) {
	type call struct {
		Hook       string
		Item       string
		Duration   time.Duration
		Processing int
	}
	synctest.Test(t, func(t *testing.T) {
		var q Queue[string]
		var calls []call
		record := func(hook string) func(string, time.Duration) {
			return func(item string, d time.Duration) {
				n := q.Stats().Processing // would deadlock if the queue were locked
				calls = append(calls, call{Hook: hook, Item: item, Duration: d, Processing: n})
			}
		}
		q.OnGet = record("OnGet")
		q.OnDone = record("OnDone")

		q.Add("a")
		time.Sleep(time.Second)
		q.AddWithPriority("a", 1) // does not restart the wait
		time.Sleep(time.Second)
		q.Get()

		q.Add("a") // the wait starts at Done
		time.Sleep(time.Minute)
		q.Done("unknown")
		q.Done("a")

		q.Add("b")
		time.Sleep(time.Hour)
		q.TryGet()
		for range q.Consume(t.Context()) {
			break
		}

		checkEqual(t, "calls", calls, []call{
			{Hook: "OnGet", Item: "a", Duration: 2 * time.Second, Processing: 1},
			{Hook: "OnDone", Item: "a", Duration: time.Minute, Processing: 0},
			{Hook: "OnGet", Item: "a", Duration: time.Hour, Processing: 1},
			{Hook: "OnGet", Item: "b", Duration: time.Hour, Processing: 2},
			{Hook: "OnDone", Item: "b", Duration: 0, Processing: 1},
		})
	})
}

func TestOnGetAndOnDoneEachImplyTrackTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var got []time.Duration
		record := func(_ string, d time.Duration) { got = append(got, d) }

		for _, q := range []*Queue[string]{{OnGet: record}, {OnDone: record}} {
			q.Add("a")
			time.Sleep(time.Second)
			q.Get()
			time.Sleep(time.Minute)
			q.Done("a")
		}
		checkEqual(t, "durations", got, []time.Duration{time.Second, time.Minute})
	})
}

// Valid and invalid arguments.

func TestItemsCompareLikeMapKeys(t *testing.T) {
	type pair [2]any
	negativeZero := math.Copysign(0, -1)
	tests := []struct {
		a, b    any
		wantLen int
	}{
		{a: 0.0, b: negativeZero, wantLen: 1},
		{a: pair{1, 0.0}, b: pair{1, negativeZero}, wantLen: 1},
		{a: nil, b: nil, wantLen: 1},
		{a: (*int)(nil), b: (*int)(nil), wantLen: 1},
		{a: nil, b: (*int)(nil), wantLen: 2},
		{a: 1, b: int64(1), wantLen: 2},
		{a: pair{1, nil}, b: pair{nil, 1}, wantLen: 2},
	}
	for _, tt := range tests {
		var q Queue[any]
		q.AddAll(tt.a, tt.b)
		if got := q.Len(); got != tt.wantLen {
			t.Errorf("Len() after adding %#v and %#v = %d, want %d", tt.a, tt.b, got, tt.wantLen)
		}
	}
}

func TestInvalidItemPanicsAndLeavesQueueUnchanged(t *testing.T) {
	type queue = *RateLimitingQueue[any]
	methods := addMethods[any]()
	methods["AddAll after a valid item"] = func(q queue, item any) { q.AddAll("valid", item) }
	methods["Done"] = func(q queue, item any) { q.Done(item) }
	methods["Cancel"] = func(q queue, item any) { q.Cancel(item) }
	methods["Forget"] = func(q queue, item any) { q.Forget(item) }
	methods["NumRequeues"] = func(q queue, item any) { q.NumRequeues(item) }

	for name, method := range methods {
		t.Run(name, func(t *testing.T) {
			var unused, busy, shutDown RateLimitingQueue[any]
			busy.AddAll("processing", "ready")
			busy.Get()
			shutDown.ShutDown()

			for _, q := range []queue{&unused, &busy, &shutDown} {
				before := q.Stats()
				checkRejectsInvalidItems(t, func(item any) { method(q, item) })
				checkEqual(t, "Stats", q.Stats(), before)
			}
		})
	}
}

func TestNilContextPanicsAndLeavesQueueUnchanged(t *testing.T) {
	var q Queue[string]
	q.Add("a")

	var ctx context.Context
	checkPanics(t, "nil context", func() { q.GetContext(ctx) })
	checkPanics(t, "nil context", func() { q.AddContext(ctx, "b") })
	checkPanics(t, "nil context", func() { q.Consume(ctx) })
	checkPanics(t, "nil context", func() { q.Drain(ctx) })
	checkPanics(t, "nil context", func() { q.WaitIdle(ctx) })

	if q.ShuttingDown() {
		t.Error("ShuttingDown = true, want false")
	}
	checkDeliveryOrder(t, &q, "a")
}

func TestInvalidQueuePanicsOnFirstUse(t *testing.T) {
	type queue = *RateLimitingQueue[string]
	methods := addMethods[string]()
	methods["Get"] = func(q queue, _ string) { q.Get() }
	methods["GetContext"] = func(q queue, _ string) { q.GetContext(context.Background()) }
	methods["GetWithPriority"] = func(q queue, _ string) { q.GetWithPriority() }
	methods["TryGet"] = func(q queue, _ string) { q.TryGet() }

	for name, method := range methods {
		runInBubble(t, name, func(t *testing.T) {
			var q RateLimitingQueue[string]
			q.MaxPerGroup = 1
			checkPanics(t, "MaxPerGroup requires GroupBy", func() { method(&q, "a") })

			q.GroupBy = func(item string) string { return item }
			q.MaxPerGroup = -1
			checkPanics(t, "negative MaxPerGroup", func() { method(&q, "a") })

			q.MaxPerGroup = 0
			q.Capacity = -1
			checkPanics(t, "negative Capacity", func() { method(&q, "a") })

			checkEqual(t, "Stats", q.Stats(), Stats{})
		})
	}
}
