package typedqueue

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestStatsReflectEachCall(t *testing.T) {
	q := RateLimitingQueue[string]{Limiter: fixedBackoff[string](time.Hour)}
	var want Stats
	check := func(after string) {
		t.Helper()
		checkEqual(t, "Stats after "+after, q.Stats(), want)
	}

	q.Add("a")
	want.Adds++
	want.Ready++
	check("Add")

	q.Add("a")
	q.Debounce("a", time.Hour, 0)
	want.Deduplicated += 2
	check("adding a ready item")

	q.Get()
	want.Ready--
	want.Processing++
	check("Get")

	q.Add("a")
	want.Adds++
	check("adding a processing item")

	q.AddRateLimited("a")
	want.Deduplicated++
	want.Retries++
	want.Failing++
	check("AddRateLimited")

	q.Done("a")
	want.Processing--
	want.Completed++
	want.Delayed++
	check("Done")

	q.Done("a")
	want.UnmatchedDones++
	check("a second Done")

	q.Forget("a")
	want.Failing--
	check("Forget")

	q.Cancel("a")
	want.Delayed--
	check("Cancel")

	q.AddAfter("b", time.Hour)
	want.Scheduled++
	check("AddAfter")

	q.AddAfter("b", 2*time.Hour)
	want.Deduplicated++
	check("a second AddAfter")

	q.Debounce("c", time.Hour, 0)
	want.Adds++
	want.Delayed++
	check("Debounce")

	resume := q.Pause()
	want.Paused = true
	check("Pause")

	resume()
	want.Paused = false
	check("resuming")

	q.ShutDown()
	want.Scheduled--
	want.Rejected++
	check("ShutDown")

	q.AddAll("a", "b")
	want.Rejected += 2
	check("a rejected AddAll")
}

func TestStatsCountScheduledAdditionWhenDue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q DelayingQueue[string]
		q.Add("ready")
		for _, item := range []string{"ready", "new", "canceled"} {
			q.AddAfter(item, time.Second)
		}
		q.Cancel("canceled")
		checkEqual(t, "Stats", q.Stats(), Stats{Ready: 1, Scheduled: 2, Adds: 1})

		advanceTime(time.Second)
		checkEqual(t, "Stats when due", q.Stats(), Stats{Ready: 2, Adds: 2, Deduplicated: 1})
	})
}

func TestStatsCountOnlyDirtyItemsAsDelayed(t *testing.T) {
	q := Queue[string]{MinInterval: time.Hour}
	addAndGet(t, &q, "a")
	q.Done("a")
	checkEqual(t, "Delayed after Done", q.Stats().Delayed, 0)

	q.Add("a")
	checkEqual(t, "Delayed after Add", q.Stats().Delayed, 1)
}

func TestStatsReportAgesOfAttempts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := Queue[string]{TrackTime: true}
		addAndGet(t, &q, "a")
		time.Sleep(2 * time.Second)
		addAndGet(t, &q, "b")
		time.Sleep(time.Second)
		checkEqual(t, "LongestProcessing", q.Stats().LongestProcessing, 3*time.Second)
		checkEqual(t, "UnfinishedWork", q.Stats().UnfinishedWork, 4*time.Second)

		q.ShutDown()
		q.Done("a")
		q.Done("b")
		checkEqual(t, "Stats after Done", q.Stats(), Stats{Adds: 2, Completed: 2})
	})
}

func TestAttemptStartedWithoutTrackTimeHasNoAge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q Queue[string]
		addAndGet(t, &q, "a")
		time.Sleep(time.Second)

		for _, trackTime := range []bool{false, true} {
			q.TrackTime = trackTime
			checkEqual(t, "Stats", q.Stats(), Stats{Processing: 1, Adds: 1})
			checkEqual(t, "Age", q.Snapshot().Processing[0].Age, 0)
		}
	})
}

func TestLenByPriorityCountsReadyItems(t *testing.T) {
	forEachGrouping(t, func(t *testing.T, q *Queue[string]) {
		addAndGet(t, q, "processing")
		q.AddWithPriority("processing", 9)
		checkEqual(t, "LenByPriority with nothing ready", q.LenByPriority(), map[int]int{})

		q.AddAll("a", "b")
		q.AddWithPriority("c", -1)
		q.AddWithPriority("c", 5)
		checkEqual(t, "LenByPriority", q.LenByPriority(), map[int]int{0: 2, 5: 1})
	})
}
