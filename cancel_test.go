package typedqueue

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"example.com/typedqueue/internal/check"
)

func TestCancelReportsWhetherThereWasWork(t *testing.T) {
	q := newBackoffQueue()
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

	q.AddRateLimited("a")
	if !q.Cancel("a") {
		t.Error("Cancel of a held item = false, want true")
	}

	addAndGet(t, q, "a")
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
	check.Equal(t, "Len", q.Len(), 2)

	q.AddAll("a", "c")
	checkDeliveryOrder(t, &q, "b", "d", "a", "c")
}

func TestFailureOfCanceledAttemptIsIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newBackoffQueue()
		addAndGet(t, q, "canceled")
		addAndGet(t, q, "added again")
		q.Cancel("canceled")
		q.Cancel("added again")
		q.Add("added again")

		for _, item := range []string{"canceled", "added again"} {
			q.AddRateLimited(item)
			q.Done(item)
			checkFailureCount(t, q, item, 0)
		}
		check.Equal(t, "Retries", q.Stats().Retries, 0)

		// The next attempt counts as usual.
		mustGetItem(t, q, "added again")
		q.AddRateLimited("added again")
		q.Done("added again")
		checkTimeline(t, q, dequeued{Item: "added again", At: time.Minute})
	})
}

func TestCancelNeverExposesItemInBackoff(t *testing.T) {
	q := RateLimitingQueue[string]{Limiter: fixedBackoff[string](time.Hour)}
	var worker sync.WaitGroup
	worker.Go(func() {
		for !q.ShuttingDown() {
			checkNoDelivery(t, &q)
		}
	})

	for range 20_000 {
		q.AddRateLimited("a")
		q.Cancel("a")
	}
	q.ShutDown()
	worker.Wait()
}
