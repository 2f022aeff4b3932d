package debugpage_test

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/debugpage"
)

func TestPausedQueueIsReportedEvenWhenEmpty(t *testing.T) {
	p := new(debugpage.Page)
	newQueue[int](t, p, "healthy")
	q := newQueue[int](t, p, "orders")

	resume := q.Pause()
	for _, query := range []string{"", "queue=orders", "limit=1", "key=x"} {
		t.Run("?"+query, func(t *testing.T) {
			page := get(t, p, query)
			checkShows(t, page, "1 paused – Queues", "1 queue is paused", "orders (0 ready)")
			checkOmits(t, page, allClear)
		})
	}
	checkOmits(t, get(t, p, "name=healthy"), allClear)

	r := getReport(t, p, "")
	checkEqual(t, "paused queues", names(r.PausedQueues), []string{"orders"})
	checkEqual(t, "order of queues", names(r.Queues), []string{"orders", "healthy"})

	resume()
	checkShows(t, get(t, p, ""), allClear)
	checkOmits(t, get(t, p, ""), "paused")
}

func TestQueueWithoutWorkersIsStalled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := new(debugpage.Page)
		q := newQueue[int](t, p, "orders")
		start(t, p.Record)
		time.Sleep(time.Second / 2)
		q.AddAll(1, 2)
		checkShows(t, get(t, p, ""), allClear)

		time.Sleep(time.Minute - time.Second)
		checkShows(t, get(t, p, ""), allClear)

		time.Sleep(time.Second)
		checkShows(t, get(t, p, ""), "1 queue is stalled", "orders (2 ready)")
		checkOmits(t, get(t, p, ""), allClear)

		q.Get()
		q.Done(1)
		checkShows(t, get(t, p, ""), allClear)
	})
}

func TestStallIsNotRuledOutWithoutRecentSamples(t *testing.T) {
	// The first sample is still in the history after two minutes, but has
	// expired after an hour.
	for _, gap := range []time.Duration{2 * time.Minute, time.Hour} {
		t.Run(gap.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := new(debugpage.Page)
				q := newQueue[int](t, p, "orders")
				checkShows(t, get(t, p, ""), allClear)
				q.Add(1)

				time.Sleep(gap)
				checkShows(t, get(t, p, ""), "Not enough history")
				checkOmits(t, get(t, p, ""), allClear)
				checkEqual(t, "stalled", getReport(t, p, "").Queues.Items[0].Stalled, nil)

				time.Sleep(time.Minute)
				checkShows(t, get(t, p, ""), "1 queue is stalled")
				checkOmits(t, get(t, p, ""), "Not enough history")
			})
		})
	}
}

func TestQueueWithoutKeysIsReportedFromStats(t *testing.T) {
	p := new(debugpage.Page)
	q := fixedStats{Ready: 5, Processing: 2, LongestProcessing: time.Hour}
	must(t, debugpage.WatchStats(p, "q", q))

	checkShows(t, get(t, p, ""), "Stuck at least 1", "q stuck")
	checkShows(t, get(t, p, "queue=q"), "Ready 5 by priority", "5 not listed")
	checkOmits(t, get(t, p, "queue=q"), "Showing")

	for _, query := range []string{"queue=q", "key=x"} {
		t.Run("?"+query, func(t *testing.T) {
			got := getReport(t, p, query).Queues.Items[0].Contents.Ready
			checkEqual(t, "ready items", got, list[item]{Total: 5, Unlisted: 5, Items: []item{}})
		})
	}
}

func TestStatsAloneDoNotRuleOutFailingItems(t *testing.T) {
	// A client-go queue reports this when all of its items are in backoff.
	p := new(debugpage.Page)
	must(t, debugpage.WatchStats(p, "q", fixedStats{Adds: 3, Completed: 3, Retries: 3}))

	page := get(t, p, "")
	checkOmits(t, page, allClear)
	checkShows(t, page, "Failing items may go unnoticed")
	checkRow(t, page, "q", cells{"Ready": "0", "Delayed": "unknown", "Failing": "unknown"})
	checkShows(t, get(t, p, "queue=q"), "Failing unknown", "Scheduled or delayed unknown")
	checkEqual(t, "lowerBound", getReport(t, p, "").FailingItems.LowerBound, true)
}

func TestItemIsStuckFromThresholdUntilDone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := new(debugpage.Page)
		q := newQueue[string](t, p, "orders")
		q.Add("slow")
		q.Get()

		time.Sleep(time.Minute - time.Nanosecond)
		checkShows(t, get(t, p, ""), allClear)

		time.Sleep(time.Nanosecond)
		checkShows(t, get(t, p, ""), "1 stuck – Queues")
		checkRow(t, get(t, p, ""), "slow", cells{"Queue": "orders", "Age": "1m0s"})
		checkOmits(t, get(t, p, ""), allClear)
		checkShows(t, get(t, p, "queue=orders"), "orders stuck", "Oldest attempt 1m0s")

		q.Done("slow")
		checkShows(t, get(t, p, ""), allClear)
	})
}

func TestStuckItemsAreListedOldestFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &debugpage.Page{StuckAfter: time.Second}
		newQueue[string](t, p, "idle")
		x := newQueue[string](t, p, "x")
		y := newQueue[string](t, p, "y")
		x.AddAll("second", "fourth")
		y.AddAll("first", "third")
		for range 2 {
			y.Get()
			time.Sleep(time.Second)
			x.Get()
			time.Sleep(time.Second)
		}

		for query, want := range map[string][]string{
			"":        {"first", "second", "third", "fourth"},
			"limit=3": {"first", "second", "third"},
			"name=x":  {"second", "fourth"},
			"key=th":  {"third", "fourth"},
		} {
			checkEqual(t, "stuck items for ?"+query, keys(getReport(t, p, query).StuckItems), want)
		}
		checkEqual(t, "queues", names(getReport(t, p, "").Queues), []string{"y", "x", "idle"})
		checkShows(t, get(t, p, "limit=1"), "Showing 1 of 4.")
	})
}

func TestFailingItemsAreListedInEveryState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := new(debugpage.Page)
		q := newQueue[string](t, p, "q")
		q.AddAll("broken", "invalid", "busy", "slow")
		startRunner(t, q, func(ctx context.Context, item string) error {
			switch failures := q.NumRequeues(item); {
			case item == "invalid":
				return typedqueue.Terminal(errors.New("no such order"))
			case item == "busy" && failures == 2:
				return typedqueue.RetryAfter(time.Minute, errors.New("quota"))
			case item == "slow" && failures == 1:
				<-ctx.Done()
			}
			return errors.New("timeout\nsecond line")
		})

		time.Sleep(4 * time.Second) // attempts start after 0, 1 and 3 seconds
		checkEqual(t, "failing items", getReport(t, p, "").FailingItems.Items, []item{
			{Queue: "q", Key: "broken", Failures: 3, Error: "timeout…", State: "waiting", DueInSeconds: 3},
			{Queue: "q", Key: "busy", Failures: 2, Error: "quota", State: "waiting", DueInSeconds: 59},
			{Queue: "q", Key: "slow", Failures: 1, Error: "timeout…", State: "processing"},
		})
		checkEqual(t, "filtered items", keys(getReport(t, p, "key=bu").FailingItems), []string{"busy"})
		checkEqual(t, "limited items", keys(getReport(t, p, "limit=1").FailingItems), []string{"broken"})

		page := get(t, p, "queue=q")
		checkRow(t, page, "broken", cells{"Queue": "q", "Failures": "3", "Next attempt": "in 3s"})
		checkShows(t, get(t, p, "key=slow"), "timeout…")
		checkOmits(t, get(t, p, ""), allClear)

		q.Pause()
		time.Sleep(4 * time.Second)
		checkRow(t, get(t, p, ""), "broken", cells{"Failures": "3", "Next attempt": "ready"})

		q.ShutDown()
		checkEqual(t, "state", getReport(t, p, "key=busy").FailingItems.Items[0].State, "failed")
	})
}

func TestPostponedItemIsListed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := new(debugpage.Page)
		q := newQueue[string](t, p, "q")
		start(t, p.Record)
		startRunner(t, q, func(context.Context, string) error {
			return typedqueue.RetryAfter(time.Hour, nil)
		})
		q.Add("throttled")
		q.AddAfter("scheduled", time.Hour)
		q.Debounce("debounced", time.Hour, time.Hour)

		time.Sleep(10 * time.Minute)
		checkEqual(t, "postponed items", keys(getReport(t, p, "").PostponedItems), []string{"throttled"})
		checkShows(t, get(t, p, ""), "Postponed 1", "retry after 1h0m0s", "in 50m0s", "q postponing")
		checkOmits(t, get(t, p, ""), allClear)

		q.Cancel("throttled")
		checkShows(t, get(t, p, ""), allClear)
	})
}

func TestEndlessPostponementIsVisibleDuringAttempts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := new(debugpage.Page)
		q := newQueue[string](t, p, "q")
		startRunner(t, q, func(context.Context, string) error {
			time.Sleep(5 * time.Second)
			return typedqueue.RetryAfter(time.Second, nil)
		})
		get(t, p, "") // the baseline for the Postponed counter
		q.Add("throttled")

		for range 20 {
			time.Sleep(7 * time.Second)
			synctest.Wait()
			page := get(t, p, "")
			checkShows(t, page, "Postponed", "q postponing")
			checkOmits(t, page, allClear)
		}
	})
}

func TestPastPostponementIsNotReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := new(debugpage.Page)
		spy := &spyFIFO{
			stats: typedqueue.Stats{Processing: 1, LongestProcessing: time.Second, Postponed: 1},
		}
		must(t, debugpage.WatchStats(p, "q", spy))

		// One sample does not show whether the counter is still rising.
		page := get(t, p, "")
		checkShows(t, page, "Not enough history")
		checkOmits(t, page, "q postponing")

		time.Sleep(time.Second)
		checkShows(t, get(t, p, ""), allClear)
	})
}

func TestFIFORetriesAreCounted(t *testing.T) {
	for heading, result := range map[string]error{
		"Failing 1":   errors.New("failed"),
		"Postponed 1": typedqueue.RetryAfter(time.Hour, nil),
	} {
		t.Run(heading, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := new(debugpage.Page)
				q := newFIFO(t, p, "q")
				q.Replace([]string{"a", "b"})
				q.Pop(t.Context(), func(string, string, bool) error { return result })

				checkShows(t, get(t, p, ""), heading, "1 not listed")
				checkOmits(t, get(t, p, ""), allClear)

				lists := getReport(t, p, "queue=q").Queues.Items[0].Contents
				checkEqual(t, "waiting keys", keys(lists.Waiting), []string{"a"})
				checkEqual(t, "ready keys", keys(lists.Ready), []string{"b"})
			})
		})
	}
}

func TestFIFOPostponementsAreLowerBoundWhileKeysFail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// One failing key is in flight, and another key is postponed.
		p := new(debugpage.Page)
		spy := &spyFIFO{stats: typedqueue.Stats{Processing: 1, Failing: 1, Delayed: 1, Postponed: 1}}
		must(t, debugpage.WatchStats(p, "q", spy))
		get(t, p, "") // the baseline for the Postponed counter
		time.Sleep(time.Second)

		r := getReport(t, p, "")
		checkEqual(t, "lowerBound", r.PostponedItems.LowerBound, true)
		checkEqual(t, "postponing", r.Queues.Items[0].Postponing, nil)

		spy.stats.Delayed++
		spy.stats.Postponed++
		checkShows(t, get(t, p, ""), "Postponed at least 1")
	})
}

func TestBusyFIFOMayBeStuck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := new(debugpage.Page)
		q := newFIFO(t, p, "q")
		q.Add("a")
		get(t, p, "") // samples the FIFO while it is idle

		must(t, q.Pop(t.Context(), func(string, string, bool) error {
			checkShows(t, get(t, p, ""), allClear)
			checkShows(t, get(t, p, "queue=q"), "Processing 1", "1 not listed")
			checkOmits(t, get(t, p, "format=json"), "unfinished")

			time.Sleep(time.Minute)
			checkShows(t, get(t, p, ""), "Stuck items may go unnoticed")
			checkOmits(t, get(t, p, ""), allClear)
			return nil
		}))
	})
}

func TestPageShowsGaugesAndRates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := new(debugpage.Page)
		spy := new(spyFIFO)
		must(t, debugpage.WatchStats(p, "q", spy))
		checkShows(t, get(t, p, "queue=q"), "Completed/s – no data yet")

		time.Sleep(10 * time.Second)
		spy.stats = typedqueue.Stats{
			Processing: 1,
			Ready:      2,
			Scheduled:  3,
			Delayed:    4,
			Failing:    5,
			Adds:       60,
			Completed:  70,
		}
		checkRow(t, get(t, p, ""), "q failing", cells{
			"Processing":  "1",
			"Ready":       "2",
			"Scheduled":   "3",
			"Delayed":     "4",
			"Failing":     "5",
			"Adds/s":      "6.00",
			"Completed/s": "7.00",
		})
		checkShows(t, get(t, p, "queue=q"),
			"Processing 1", "Ready 2", "Scheduled 3", "Delayed 4", "Failing 5",
			"Adds/s 6.00", "Completed/s 7.00")
	})
}

// Reflection makes this test fail if Stats gains a counter that the page lacks.
func TestPageShowsEveryCounter(t *testing.T) {
	for _, field := range reflect.VisibleFields(reflect.TypeFor[typedqueue.Stats]()) {
		if field.Type.Kind() != reflect.Uint64 {
			continue
		}
		t.Run(field.Name, func(t *testing.T) {
			p := new(debugpage.Page)
			spy := new(spyFIFO)
			reflect.ValueOf(&spy.stats).Elem().FieldByIndex(field.Index).SetUint(4242)
			must(t, debugpage.WatchStats(p, "q", spy))

			for row := range strings.SplitSeq(get(t, p, "queue=q"), "<tr>") {
				text := strings.ReplaceAll(visibleText(row), " ", "")
				if strings.HasPrefix(text, field.Name) && strings.Contains(text, "4,242") {
					return
				}
			}
			t.Error("no table row shows the counter with its value")
		})
	}
}

func TestQueuesCanBeFiltered(t *testing.T) {
	p := new(debugpage.Page)
	newQueue[int](t, p, "second")
	newQueue[int](t, p, "first")

	for query, want := range map[string][]string{
		"":             {"first", "second"},
		"name=s":       {"first", "second"},
		"name=ir":      {"first"},
		"name=none":    nil,
		"queue=second": {"second"},
		"limit=1":      {"first"},
	} {
		t.Run("?"+query, func(t *testing.T) {
			checkEqual(t, "queues", names(getReport(t, p, query).Queues), want)
		})
	}
	checkShows(t, get(t, p, "name=none"), "Queues 0 of 2", "No queue matches the filter.")
	checkShows(t, get(t, p, "limit=1&key=a"), "Showing 1 of 2.", "Only the queues shown were searched.")
}

func TestQueuesAreFoundByEscapedName(t *testing.T) {
	p := new(debugpage.Page)
	want := []string{"\x00", `\x00`}
	for _, name := range want {
		newQueue[int](t, p, name)
	}

	for _, query := range []string{"queue=%5Cx00&limit=1", "name=%5Cx00"} {
		t.Run("?"+query, func(t *testing.T) {
			checkEqual(t, "queues", names(getReport(t, p, query).Queues), want)
		})
	}

	// A browser cannot submit a NUL byte.
	if field := `name="queue" value="\x00"`; !strings.Contains(get(t, p, "queue=%00"), field) {
		t.Errorf("the filter form does not contain %s", field)
	}
}

func TestItemsCanBeFiltered(t *testing.T) {
	p := new(debugpage.Page)
	q := newQueue[string](t, p, "q")
	q.AddAll("apple", "banana", "apricot")
	q.AddAfter("grape", time.Hour)

	lists := getReport(t, p, "key=ap").Queues.Items[0].Contents
	checkEqual(t, "waiting items", keys(lists.Waiting), []string{"grape"})
	checkEqual(t, "ready items", lists.Ready.Items, []item{
		{Queue: "q", Key: "apple", State: "ready", Position: 1},
		{Queue: "q", Key: "apricot", State: "ready", Position: 3},
	})
	checkShows(t, get(t, p, "key=ap"), "Matches in q", "Ready 2 of 3", "apricot")
	checkOmits(t, get(t, p, "key=ap"), "banana")
}

func TestFilterSearchesBeyondTruncation(t *testing.T) {
	p := new(debugpage.Page)
	newQueue[string](t, p, "q").Add(strings.Repeat("k", 5000) + "end")

	checkShows(t, get(t, p, "key=end"), "(5,003 bytes)")
}

func TestLimitAppliesToEachList(t *testing.T) {
	const size = 1200
	p := new(debugpage.Page)
	q := newQueue[string](t, p, "q")
	for i := range size {
		q.Add(fmt.Sprint("processing ", i))
		q.Get()
	}
	for i := range size {
		q.Add(fmt.Sprint("ready ", i))
		q.AddAfter(fmt.Sprint("waiting ", i), time.Hour)
	}

	type counts struct{ Total, Matching, Listed int }
	for query, want := range map[string]counts{
		"":                 {Total: size, Matching: size, Listed: 100},
		"limit=7":          {Total: size, Matching: size, Listed: 7},
		"limit=1000":       {Total: size, Matching: size, Listed: 1000},
		"key=9":            {Total: size, Matching: 309, Listed: 100},
		"key=9&limit=1000": {Total: size, Matching: 309, Listed: 309},
		"key=none":         {Total: size},
	} {
		t.Run("?"+query, func(t *testing.T) {
			lists := getReport(t, p, "queue=q&"+query).Queues.Items[0].Contents
			for _, l := range []list[item]{lists.Processing, lists.Ready, lists.Waiting} {
				got := counts{Total: l.Total, Matching: l.Matching, Listed: len(l.Items)}
				checkEqual(t, "counts", got, want)
			}
		})
	}
	checkShows(t, get(t, p, "queue=q"), "Showing 100 of 1,200. Show more")
	checkOmits(t, get(t, p, "queue=q&limit=1000"), "Show more")
}

func TestSearchSharesLimitAmongQueues(t *testing.T) {
	p := new(debugpage.Page)
	for _, name := range []string{"a", "b", "c"} {
		q := newQueue[string](t, p, name)
		for i := range 600 {
			q.Add(fmt.Sprint("item", i))
		}
	}

	var listed []int
	for _, q := range getReport(t, p, "key=item&limit=1000").Queues.Items {
		listed = append(listed, len(q.Contents.Ready.Items))
	}
	checkEqual(t, "items per queue", listed, []int{600, 400, 0})
	checkShows(t, get(t, p, "key=item&limit=1000"), "Showing 0 of 600.")
}

func TestPageStaysSmallWithManyQueuesAndItems(t *testing.T) {
	const maxBytes = 400_000
	p := new(debugpage.Page)
	for i := range 100 {
		newQueue[int](t, p, fmt.Sprint("queue", i))
	}
	q := newQueue[int](t, p, "big")
	for i := range 100_000 {
		q.Add(i)
	}

	for _, query := range []string{"", "key=99", "queue=big&limit=1000"} {
		if got := len(get(t, p, query)); got > maxBytes {
			t.Errorf("?%s has %d bytes, want at most %d", query, got, maxBytes)
		}
	}
}

func TestItemsAreCopiedOnlyWhenShown(t *testing.T) {
	stuck := typedqueue.Stats{LongestProcessing: time.Minute}
	tests := []struct {
		name  string
		stats typedqueue.Stats
		query string
		want  int
	}{
		{name: "healthy", stats: typedqueue.Stats{Ready: 1, Delayed: 1}, want: 0},
		{name: "paused", stats: typedqueue.Stats{Ready: 1, Paused: true}, want: 0},
		{name: "detail", query: "queue=q", want: 1},
		{name: "search", query: "key=x", want: 1},
		{name: "stuck", stats: stuck, want: 1},
		{name: "stuck and searched", stats: stuck, query: "key=x", want: 1},
		{name: "stuck but filtered out", stats: stuck, query: "name=other", want: 0},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			p := new(debugpage.Page)
			spy := &spyFIFO{stats: tt.stats}
			must(t, debugpage.WatchStats(p, "q", spy))

			get(t, p, tt.query)
			checkEqual(t, "calls to Keys", spy.keysCalls, tt.want)
		})
	}
}
