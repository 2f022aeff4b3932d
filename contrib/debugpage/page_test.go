package debugpage_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/debugpage"
)

func TestWatchRejectsInvalidNames(t *testing.T) {
	p := new(debugpage.Page)
	newQueue[int](t, p, "queue")
	newFIFO(t, p, "fifo")

	for _, name := range []string{"queue", "fifo", "", strings.Repeat("n", 257)} {
		err := debugpage.Watch(p, name, new(typedqueue.Queue[int]))
		if err == nil || !strings.HasPrefix(err.Error(), "debugpage: ") {
			t.Errorf("Watch(%.10q) = %v, want a debugpage error", name, err)
		}
	}
}

func TestWatchPanicsOnNilQueue(t *testing.T) {
	defer func() { checkEqual(t, "panic", recover(), "typedqueue: nil queue") }()
	debugpage.Watch[int](new(debugpage.Page), "q", nil)
}

func TestWatchReusesNameAfterShutDown(t *testing.T) {
	p := new(debugpage.Page)
	newQueue[int](t, p, "orders").ShutDown()
	checkShows(t, get(t, p, ""), "orders shut down")

	fifo := newFIFO(t, p, "orders")
	checkOmits(t, get(t, p, ""), "shut down")

	fifo.ShutDown()
	newQueue[int](t, p, "orders")
}

func TestWatchCannotTimeEarlierAttempts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q typedqueue.Queue[string]
		defer q.ShutDown()
		q.AddAll("before", "after")
		q.Get()

		p := new(debugpage.Page)
		must(t, debugpage.Watch(p, "q", &q))
		checkOmits(t, get(t, p, ""), allClear)
		checkShows(t, get(t, p, "queue=q"), "Oldest attempt unknown")
		checkEqual(t, "stuck", getReport(t, p, "").Queues.Items[0].HasStuckItems, nil)

		q.Get()
		time.Sleep(time.Minute)
		checkEqual(t, "stuck items", keys(getReport(t, p, "").StuckItems), []string{"after"})
	})
}

// Such a queue may already be in use, so a write would be a data race.
func TestWatchDoesNotModifyQueueWithCallbacks(t *testing.T) {
	callback := func(int, time.Duration) {}
	for name, q := range map[string]*typedqueue.Queue[int]{
		"OnGet":  {OnGet: callback},
		"OnDone": {OnDone: callback},
	} {
		t.Run(name, func(t *testing.T) {
			must(t, debugpage.Watch(new(debugpage.Page), name, q))
			checkEqual(t, "TrackTime", q.TrackTime, false)
		})
	}
}

func TestWatchStatsAcceptsDeltaFIFO(t *testing.T) {
	q := typedqueue.NewDeltaFIFO(func(n int) int { return n })
	defer q.ShutDown()
	q.Add(7)

	p := new(debugpage.Page)
	must(t, debugpage.WatchStats(p, "q", q))
	ready := getReport(t, p, "queue=q").Queues.Items[0].Contents.Ready
	checkEqual(t, "ready keys", keys(ready), []string{"7"})
}

func TestWatchStatsKeepsQueueUntilRemoved(t *testing.T) {
	p := new(debugpage.Page)
	must(t, debugpage.WatchStats(p, "q", new(fixedStats)))

	runtime.GC()
	checkEqual(t, "queues after GC", names(getReport(t, p, "").Queues), []string{"q"})

	p.Remove("q")
	checkEqual(t, "queues after Remove", names(getReport(t, p, "").Queues), nil)
}

// A keyCounter has a Keys method that is unlike a FIFO's.
type keyCounter struct{ fixedStats }

func (keyCounter) Keys() int { return 0 }

func TestWatchStatsIgnoresUnrelatedKeysMethod(t *testing.T) {
	p := new(debugpage.Page)
	must(t, debugpage.WatchStats(p, "q", keyCounter{fixedStats: fixedStats{Ready: 5}}))

	checkShows(t, get(t, p, "queue=q"), "5 not listed")
}

func TestRemoveIsIdempotent(t *testing.T) {
	p := new(debugpage.Page)
	newQueue[int](t, p, "q")

	p.Remove("q")
	p.Remove("q")
	checkShows(t, get(t, p, ""), "No queues are being watched.")
}

func TestWatchDoesNotKeepQueuesAlive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := new(debugpage.Page)
		newQueue[int](t, p, "kept")
		q := new(typedqueue.DelayingQueue[int])
		must(t, debugpage.Watch(p, "dropped", &q.Queue))
		q.AddAfter(1, time.Hour)
		get(t, p, "queue=dropped")
		start(t, p.Record)
		synctest.Wait()

		runtime.KeepAlive(q)
		runtime.GC()

		checkEqual(t, "queues", names(getReport(t, p, "").Queues), []string{"kept"})
		checkShows(t, request(p, http.MethodGet, "/?queue=dropped").Body.String(), "No such queue")
		newQueue[int](t, p, "dropped") // the name is available again
	})
}

func TestPageIsUnlockedWhileReadingStats(t *testing.T) {
	p := new(debugpage.Page)
	newQueue[int](t, p, "other")
	spy := &spyFIFO{onStats: func() { p.Remove("other") }}
	must(t, debugpage.WatchStats(p, "spy", spy))

	get(t, p, "") // deadlocks if the page is locked
	checkEqual(t, "queues", names(getReport(t, p, "").Queues), []string{"spy"})
}

// A reentrantItem uses its queue and page while it is being formatted.
type reentrantItem struct {
	queue *typedqueue.RateLimitingQueue[any]
	page  *debugpage.Page
}

func (r reentrantItem) String() string {
	r.page.Remove("other")
	return fmt.Sprint("one of ", r.queue.Len())
}

func TestItemsAreFormattedWithoutLocks(t *testing.T) {
	p := new(debugpage.Page)
	q := newQueue[any](t, p, "q")
	q.Add(reentrantItem{queue: q, page: p})

	checkShows(t, get(t, p, "queue=q&key=one"), "one of 1")
}

func TestPageIsSafeForConcurrentUse(t *testing.T) {
	p := &debugpage.Page{StuckAfter: time.Microsecond}
	q := newQueue[string](t, p, "q")
	start(t, p.Record)
	startRunner(t, q, func(context.Context, string) error { return errors.New("failed") })

	var wg sync.WaitGroup
	for _, name := range []string{"a", "b", "c", "d"} {
		wg.Go(func() {
			for i := range 15 {
				q.Add(fmt.Sprint(i))
				if err := debugpage.Watch(p, name, new(typedqueue.Queue[int])); err != nil {
					t.Error(err)
				}
				get(t, p, "")
				get(t, p, "queue=q")
				get(t, p, "key=1&format=json")
				p.Remove(name)
			}
		})
	}
	wg.Wait()
}
