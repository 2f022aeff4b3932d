package typedqueue

import (
	"context"
	"fmt"
	"log/slog"
	"path"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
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

func TestItemFailsPersistentlyFromTenthFailure(t *testing.T) {
	q := newBackoffQueue()
	defer q.ShutDown()
	for _, item := range []string{"forgotten", "canceled"} {
		addAndGet(t, q, item)
		for range 9 {
			q.AddRateLimited(item)
		}
	}
	checkEqual(t, "PersistentlyFailing after 9 failures", q.Stats().PersistentlyFailing, 0)

	q.AddRateLimited("forgotten")
	q.AddRateLimited("canceled")
	q.AddRateLimited("canceled")
	checkEqual(t, "PersistentlyFailing after 10 and 11", q.Stats().PersistentlyFailing, 2)

	q.Forget("forgotten")
	q.Cancel("canceled")
	checkEqual(t, "PersistentlyFailing after Forget and Cancel", q.Stats().PersistentlyFailing, 0)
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

func TestSnapshotCopiesContents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newBackoffQueue()
		q.TrackTime = true
		addAndFail(t, q, "failed")
		q.AddAfter("failed", 10*time.Second) // does not end the backoff
		addAndGet(t, q, "a")
		time.Sleep(2 * time.Second)
		addAndGet(t, q, "b")
		time.Sleep(time.Second)
		q.AddAll("b", "c", "d")
		q.AddAfter("c", time.Hour)
		q.AddAfter("scheduled", time.Second)
		q.Debounce("debounced", time.Minute, 0)

		failed := WaitingItem[string]{Item: "failed", DueIn: 57 * time.Second, Failures: 1}
		want := Snapshot[string]{
			Ready: []string{"c", "d"},
			Processing: []ProcessingItem[string]{
				{Item: "a", Age: 3 * time.Second},
				{Item: "b", Age: time.Second, Dirty: true},
			},
			Waiting: []WaitingItem[string]{
				{Item: "scheduled", DueIn: time.Second},
				failed,
				{Item: "debounced", DueIn: time.Minute},
				{Item: "c", DueIn: time.Hour},
			},
			Failing: []WaitingItem[string]{failed},
		}
		got := q.Snapshot()
		checkEqual(t, "Snapshot", got, want)

		clear(got.Ready)
		clear(got.Processing)
		clear(got.Waiting)
		clear(got.Failing)
		checkEqual(t, "Snapshot after modifying the first", q.Snapshot(), want)
	})
}

func TestSnapshotOfUnusedQueueIsEmpty(t *testing.T) {
	var q Queue[string]
	checkEqual(t, "Snapshot", q.Snapshot(), Snapshot[string]{})
}

func TestSnapshotOrdersReadyItemsByPriorityThenGroup(t *testing.T) {
	q := Queue[string]{GroupBy: path.Dir}
	q.AddAll("a/2", "b/1", "a/1")
	q.AddWithPriority("b/high", 1)
	checkEqual(t, "Ready", q.Snapshot().Ready, []string{"b/high", "a/2", "a/1", "b/1"})
}

func TestSnapshotHasNoWaitingItemsAfterShutDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newBackoffQueue()
		addAndFail(t, q, "failed")
		q.AddAfter("scheduled", time.Hour)
		q.ShutDown()

		want := Snapshot[string]{Failing: []WaitingItem[string]{{Item: "failed", Failures: 1}}}
		checkEqual(t, "Snapshot", q.Snapshot(), want)
	})
}

func TestSnapshotListsLargestGroupsFirst(t *testing.T) {
	q := Queue[string]{GroupBy: path.Dir}
	addAndGet(t, &q, "a/1")
	q.AddAll("b/1", "c/1", "c/2")

	want := []GroupStats{{Name: "c", Ready: 2}, {Name: "b", Ready: 1}, {Name: "a", Processing: 1}}
	checkEqual(t, "Groups", q.Snapshot().Groups, want)
}

func TestSnapshotSeparatesPostponedFromFailingItems(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newBackoffQueue()
		q.AddRateLimited("failed before")
		q.Add("postponed")
		r := Runner[string]{
			Queue:   q,
			Process: func(context.Context, string) error { return RetryAfter(time.Hour, nil) },
			Logger:  slog.New(slog.DiscardHandler),
		}
		go r.Run(t.Context())
		advanceTime(10 * time.Minute)

		s := q.Snapshot()
		if len(s.Postponed) != 1 || len(s.Failing) != 1 {
			t.Fatalf("Snapshot() = %+v, want one postponed and one failing item", s)
		}
		checkEqual(t, "postponed item", s.Postponed[0].Item, "postponed")
		checkEqual(t, "DueIn", s.Postponed[0].DueIn, 50*time.Minute)
	})
}

func TestSnapshotNIsPrefixOfSnapshot(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		rapid.SyncTest(t, func(t *rapid.T) {
			var q DelayingQueue[int]
			q.GroupBy = func(item int) string { return fmt.Sprint(item % 7) }
			q.MinInterval = time.Minute
			for range 100 {
				item := rapid.IntRange(0, 50).Draw(t, "item")
				delay := time.Duration(rapid.IntRange(1, 120).Draw(t, "seconds")) * time.Second
				switch rapid.SampledFrom([]string{"add", "schedule", "debounce", "get", "done"}).Draw(t, "call") {
				case "add":
					q.AddWithPriority(item, item%3)
				case "schedule":
					q.AddAfter(item, delay)
				case "debounce":
					q.Debounce(item, delay, 0)
				case "get":
					if q.Stats().Ready > 0 {
						q.Get()
					}
				case "done":
					q.Done(item)
				}
				time.Sleep(time.Microsecond) // avoids ties, whose order is unspecified
			}

			n := rapid.IntRange(1, 10).Draw(t, "n")
			want := q.Snapshot()
			want.Ready = want.Ready[:min(n, len(want.Ready))]
			want.Processing = want.Processing[:min(n, len(want.Processing))]
			want.Waiting = want.Waiting[:min(n, len(want.Waiting))]
			want.Groups = want.Groups[:min(n, len(want.Groups))]
			if diff := cmp.Diff(want, q.SnapshotN(n)); diff != "" {
				t.Errorf("SnapshotN(%d) mismatch (-want +got):\n%s", n, diff)
			}
		})
	})
}

func TestSnapshotNFindsMostFailuresWhileQueueChanges(t *testing.T) {
	const numItems = 3 * snapshotChunk
	q := RateLimitingQueue[int]{Limiter: fixedBackoff[int](time.Hour)}
	defer q.ShutDown()
	q.Add(0)
	q.Get() // lets item 0 fail twice
	for i := range numItems {
		q.AddRateLimited(i)
	}
	q.AddRateLimited(0)

	// Removing the other items recycles their entries and reallocates the map.
	go func() {
		for i := 1; i < numItems; i++ {
			q.Cancel(i)
		}
	}()
	for changing := true; changing; {
		changing = q.Stats().Failing > 1
		if got := q.SnapshotN(1).Failing; len(got) != 1 || got[0].Item != 0 || got[0].Failures != 2 {
			t.Fatalf("Failing = %+v, want item 0 with 2 failures", got)
		}
	}
}

// SnapshotN can release the lock only when the scan yields, so the scan must not
// skip items silently.
func TestSnapshotScanYieldsRepeatedItems(t *testing.T) {
	q := RateLimitingQueue[string]{Limiter: fixedBackoff[string](time.Hour)}
	defer q.ShutDown()
	q.AddAfter("a", time.Hour)
	q.AddRateLimited("a")

	var got []bool
	for _, repeated := range q.candidateItemsLocked {
		got = append(got, repeated)
	}
	checkEqual(t, "repeated", got, []bool{false, true})
}

func TestSnapshotNPanicsOnInvalidSize(t *testing.T) {
	var q Queue[string]
	checkPanics(t, "typedqueue: non-positive snapshot size", func() { q.SnapshotN(0) })
}
