package debugpage_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/debugpage"
)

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

func TestDrainWithoutWorkersIsStalled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := new(debugpage.Page)
		q := newQueue[int](t, p, "orders")
		q.Add(1)
		q.ShutDown()
		checkOmits(t, get(t, p, ""), allClear)

		time.Sleep(time.Minute)
		checkShows(t, get(t, p, ""), "orders stalled shut down")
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
				checkShows(t, get(t, p, ""), "too few samples")
				checkOmits(t, get(t, p, ""), allClear)

				time.Sleep(time.Minute)
				checkShows(t, get(t, p, ""), "1 queue is stalled")
				checkOmits(t, get(t, p, ""), "too few samples")
			})
		})
	}
}

func TestDiscardsAreReportedForAnHour(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := new(debugpage.Page)
		q := newQueue[string](t, p, "orders")
		startRunner(t, q, func(context.Context, string) error {
			return typedqueue.Terminal(errors.New("invalid"))
		})
		q.AddAll("a", "b")
		synctest.Wait()

		// The queue is empty, and there is no earlier sample to compare with.
		for _, query := range []string{"", "queue=orders"} {
			checkShows(t, get(t, p, query), "1 queue has discarded items", "2 discarded and 0 succeeded")
		}
		time.Sleep(59 * time.Minute)
		checkOmits(t, get(t, p, ""), allClear)

		time.Sleep(time.Minute)
		checkShows(t, get(t, p, ""), allClear)
		checkShows(t, get(t, p, ""), queueColumns+" orders – 0 0 0 0 0 2")

		q.Add("c")
		synctest.Wait()
		checkShows(t, get(t, p, ""), "3 discarded")
	})
}

func TestSamplesExpireAfterFiveMinutes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := new(debugpage.Page)
		q := newQueue[int](t, p, "q")
		q.Add(1)
		get(t, p, "")

		// With the first sample, the page would know that q is stalled.
		time.Sleep(5*time.Minute + time.Second)
		checkShows(t, get(t, p, ""), "too few samples")
	})
}

func TestPageShowsGaugesAndRates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := new(debugpage.Page)
		stats := new(fixedStats)
		must(t, debugpage.WatchStats(p, "q", stats))
		checkShows(t, get(t, p, ""), queueColumns+" q – – – – – – 0 – –")

		time.Sleep(10 * time.Second)
		*stats = fixedStats{
			Processing: 1,
			Ready:      2,
			Scheduled:  3,
			Held:       4,
			Failing:    5,
			Adds:       60,
			Completed:  70,
		}
		for _, query := range []string{"", "queue=q"} {
			checkShows(t, get(t, p, query), queueColumns+" q failing – 1 2 3 4 5 0 6.00 7.00")
		}
	})
}
