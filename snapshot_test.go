package typedqueue

import (
	"path"
	"testing"
	"testing/synctest"
	"time"
)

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
