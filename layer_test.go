package typedqueue

import (
	"testing"
	"testing/synctest"
	"time"

	"example.com/typedqueue/internal/check"
)

func TestEmbeddedQueueObeysOuterQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		outer := newBackoffQueue()
		inner := &outer.Queue

		addAndGet(t, inner, "a")
		outer.AddRateLimited("a")
		inner.Done("a")
		checkNoDelivery(t, inner)
		check.Equal(t, "Failing", inner.Stats().Failing, 1)

		inner.Add("a")
		checkDeliveryOrder(t, inner, "a")

		outer.AddAfter("b", time.Second)
		inner.ShutDown()
		check.Equal(t, "Scheduled", outer.Stats().Scheduled, 0)
	})
}

func TestCancelRemovesRetryThroughAnyEmbeddedType(t *testing.T) {
	type queue = *RateLimitingQueue[string]
	cancels := map[string]func(queue) bool{
		"Queue":             func(q queue) bool { return q.Queue.Cancel("a") },
		"DelayingQueue":     func(q queue) bool { return q.DelayingQueue.Cancel("a") },
		"RateLimitingQueue": func(q queue) bool { return q.Cancel("a") },
	}
	for name, cancel := range cancels {
		check.Bubble(t, name, func(t *testing.T) {
			q := newBackoffQueue()
			addAndFail(t, q, "a")
			q.AddAfter("a", time.Hour)

			if !cancel(q) {
				t.Error("Cancel = false, want true")
			}
			checkFailureCount(t, q, "a", 0)

			// The item can be retried at once, and its backoff starts over.
			addAndFail(t, q, "a")
			checkTimeline(t, q, dequeued{Item: "a", At: time.Minute})
		})
	}
}

func TestSimultaneousDeadlinesDoNotDependOnOrderOfFirstUse(t *testing.T) {
	check.Bubble(t, "AddAfter first", func(t *testing.T) {
		q := newBackoffQueue()
		q.AddAfter("scheduled", time.Minute)
		q.AddRateLimited("held")

		check.Advance(time.Minute)
		checkDeliveryOrder(t, q, "scheduled", "held")
	})
	check.Bubble(t, "AddRateLimited first", func(t *testing.T) {
		q := newBackoffQueue()
		q.AddRateLimited("held")
		q.AddAfter("scheduled", time.Minute)

		check.Advance(time.Minute)
		checkDeliveryOrder(t, q, "scheduled", "held")
	})
}

func TestSimultaneousDeadlinesOfOneItemCauseOneAttempt(t *testing.T) {
	const rounds = 100
	synctest.Test(t, func(t *testing.T) {
		q := &RateLimitingQueue[string]{Limiter: fixedBackoff[string](time.Second)}
		go processItems(t.Context(), &q.Queue, func(string) {})

		// The two timers and the worker all race.
		for range rounds {
			q.AddRateLimited("a")
			q.AddAfter("a", time.Second)
			check.Advance(time.Second)
		}
		check.Equal(t, "Completed", q.Stats().Completed, rounds)
	})
}
