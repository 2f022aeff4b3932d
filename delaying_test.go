package typedqueue

import (
	"math"
	"testing"
	"testing/synctest"
	"time"
)

// AddAfter.

func TestAddAfterDeliversAtDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q DelayingQueue[string]
		q.AddAfter("late", 9999*time.Hour)
		q.AddAfter("soon", time.Nanosecond)
		checkTimeline(t, &q,
			dequeued{Item: "soon", At: time.Nanosecond},
			dequeued{Item: "late", At: 9999 * time.Hour},
		)
	})
}

func TestAddAfterKeepsEarliestDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q DelayingQueue[string]
		q.AddAfter("a", 30*time.Second)
		q.AddAfter("a", 10*time.Second)
		q.AddAfter("a", 20*time.Second)
		advanceTime(6 * time.Second)
		q.AddAfter("a", 5*time.Second) // a shorter delay, but a later deadline
		checkTimeline(t, &q, dequeued{Item: "a", At: 10 * time.Second})
	})
}

func TestEqualDeadlinesExpireInOrderTheyWereSet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q DelayingQueue[string]
		q.AddAfter("third", time.Hour)
		q.AddAfter("first", 10*time.Second)
		q.AddAfter("second", 10*time.Second)
		q.AddAfter("third", 10*time.Second)
		q.AddAfter("first", 10*time.Second) // changes nothing
		advanceTime(4 * time.Second)
		q.AddAfter("fourth", 6*time.Second)

		advanceTime(6 * time.Second)
		checkDeliveryOrder(t, &q, "first", "second", "third", "fourth")
	})
}

func TestScheduledAdditionActsLikeAdd(t *testing.T) {
	runInBubble(t, "due while ready", func(t *testing.T) {
		var q DelayingQueue[string]
		q.Add("a")
		q.AddAfter("a", time.Second)
		advanceTime(time.Second)
		checkTimeline(t, &q, dequeued{Item: "a", At: time.Second})
	})
	runInBubble(t, "due while processing", func(t *testing.T) {
		var q DelayingQueue[string]
		addAndGet(t, &q, "a")
		q.AddAfter("a", time.Second)
		advanceTime(time.Minute)
		checkNoDelivery(t, &q)

		q.Done("a")
		checkTimeline(t, &q, dequeued{Item: "a", At: time.Minute})
	})
	runInBubble(t, "due while debounced", func(t *testing.T) {
		var q DelayingQueue[string]
		q.Debounce("a", time.Hour, 0)
		q.AddAfter("a", time.Second)
		checkTimeline(t, &q, dequeued{Item: "a", At: time.Second})
	})
}

func TestNonPositiveDelayAddsImmediately(t *testing.T) {
	for _, delay := range []time.Duration{0, -1, math.MinInt64} {
		t.Run(delay.String(), func(t *testing.T) {
			q := RateLimitingQueue[string]{Limiter: stubLimiter{delay: delay}}
			q.AddAfter("a", delay)
			q.AddAfterWithPriority("b", delay, 1)
			q.Debounce("c", delay, delay)
			q.AddRateLimited("d")
			checkDeliveryOrder(t, &q, "b", "a", "c", "d")
		})
	}
}

func TestHugeDelayDoesNotOverflow(t *testing.T) {
	const century = 100 * 365 * 24 * time.Hour
	synctest.Test(t, func(t *testing.T) {
		q := RateLimitingQueue[string]{Limiter: fixedBackoff[string](math.MaxInt64)}
		q.MinInterval = math.MaxInt64
		addAndGet(t, &q, "repeated")
		q.Done("repeated")
		q.Add("repeated")
		q.Debounce("debounced", math.MaxInt64, 0)
		q.AddRateLimited("failed")
		q.AddAfter("a", math.MaxInt64)
		q.AddAfter("b", math.MaxInt64-1)

		advanceTime(century)
		checkNoDelivery(t, &q)
		checkEqual(t, "Delayed", q.Stats().Delayed, 3)
		checkEqual(t, "Scheduled", q.Stats().Scheduled, 2)

		q.AddAfter("a", time.Second)
		checkEqual(t, "next item", completeNext(&q), "a")
		checkEqual(t, "time of delivery", elapsed(), century+time.Second)
	})
}

// The priority of a scheduled addition.

func TestAddAfterKeepsHighestPriority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q DelayingQueue[string]
		q.AddAfterWithPriority("a", time.Minute, 1)
		q.AddAfterWithPriority("a", time.Hour, 5)
		q.AddAfterWithPriority("a", time.Second, 3)
		checkTimeline(t, &q, dequeued{Item: "a", At: time.Second, Priority: 5})
	})
}

func TestScheduledPriorityAppliesOnlyWhenDue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q DelayingQueue[string]
		q.AddAfterWithPriority("not lowered", time.Second, -5)
		q.AddAfterWithPriority("new", time.Second, 1)
		q.AddAfterWithPriority("raised", time.Second, 5)
		q.AddAll("not lowered", "raised")
		checkEqual(t, "LenByPriority", q.LenByPriority(), map[int]int{0: 2})

		advanceTime(time.Second)
		checkTimeline(t, &q,
			dequeued{Item: "raised", At: time.Second, Priority: 5},
			dequeued{Item: "new", At: time.Second, Priority: 1},
			dequeued{Item: "not lowered", At: time.Second, Priority: 0},
		)
	})
}

func TestRequeueInheritsPriorityOfAttempt(t *testing.T) {
	const priority = -100
	inherits := SetOf("AddAfter", "AddAfter without delay", "AddRateLimited")

	for name, add := range addMethods[string]() {
		runInBubble(t, name+"/before Done", func(t *testing.T) {
			var q RateLimitingQueue[string]
			q.AddWithPriority("a", priority)
			mustGetItem(t, &q, "a")
			add(&q, "a")
			q.Done("a")

			want := 0
			if inherits.Contains(name) {
				want = priority
			}
			_, got, _ := q.GetWithPriority()
			checkEqual(t, "priority", got, want)
		})
		runInBubble(t, name+"/after Done", func(t *testing.T) {
			var q RateLimitingQueue[string]
			q.MinInterval = time.Second // makes the queue remember the item
			q.AddWithPriority("a", priority)
			completeNext(&q)

			add(&q, "a")
			checkTimeline(t, &q, dequeued{Item: "a", At: time.Second, Priority: 0})
		})
	}
}

func TestExplicitPriorityOverridesInheritance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q DelayingQueue[string]
		for _, item := range []string{"lower", "higher"} {
			q.AddWithPriority(item, -100)
			mustGetItem(t, &q, item)
		}

		q.AddAfterWithPriority("lower", time.Second, -200)
		q.Done("lower")
		q.AddAfter("higher", time.Minute)
		q.AddAfterWithPriority("higher", time.Minute, -50)
		q.Done("higher")

		checkTimeline(t, &q,
			dequeued{Item: "lower", At: time.Second, Priority: -200},
			dequeued{Item: "higher", At: time.Minute, Priority: -50},
		)
	})
}

// Debounce.

func TestDebounceDelaysUntilCallsStop(t *testing.T) {
	const sec = time.Second
	tests := []struct {
		name          string
		calls         int // one per second, starting at time zero
		wait, maxWait time.Duration
		wantAt        time.Duration
	}{
		{name: "one call", calls: 1, wait: 5 * sec, wantAt: 5 * sec},
		{name: "many calls", calls: 11, wait: 5 * sec, wantAt: 15 * sec},
		{name: "maxWait reached", calls: 11, wait: 5 * sec, maxWait: 12 * sec, wantAt: 12 * sec},
		{name: "maxWait below wait", calls: 1, wait: 5 * sec, maxWait: 2 * sec, wantAt: 2 * sec},
		{name: "negative maxWait", calls: 11, wait: 5 * sec, maxWait: -1, wantAt: 15 * sec},
		{name: "huge maxWait", calls: 11, wait: 5 * sec, maxWait: math.MaxInt64, wantAt: 15 * sec},
	}
	for _, tt := range tests {
		debounce := func(q *DelayingQueue[string]) {
			for range tt.calls {
				q.Debounce("a", tt.wait, tt.maxWait)
				advanceTime(time.Second)
			}
		}
		runInBubble(t, tt.name, func(t *testing.T) {
			var q DelayingQueue[string]
			debounce(&q)
			checkTimeline(t, &q, dequeued{Item: "a", At: tt.wantAt})
		})
		runInBubble(t, tt.name+" during an attempt", func(t *testing.T) {
			var q DelayingQueue[string]
			addAndGet(t, &q, "a")
			debounce(&q)
			q.Done("a")
			checkTimeline(t, &q, dequeued{Item: "a", At: tt.wantAt})
		})
	}
}

func TestMaxWaitStartsWhenItemBecomesDirty(t *testing.T) {
	const wait, maxWait = time.Hour, time.Minute

	runInBubble(t, "continues across Done", func(t *testing.T) {
		var q DelayingQueue[string]
		addAndGet(t, &q, "a")
		q.Debounce("a", wait, maxWait)
		advanceTime(time.Second)
		q.Done("a")

		q.Debounce("a", wait, maxWait)
		checkTimeline(t, &q, dequeued{Item: "a", At: maxWait})
	})
	runInBubble(t, "restarts after delivery", func(t *testing.T) {
		var q DelayingQueue[string]
		q.MinInterval = time.Second // makes the queue remember the item
		q.Debounce("a", wait, maxWait)
		completeNext(&q)

		q.Debounce("a", wait, maxWait)
		checkTimeline(t, &q, dequeued{Item: "a", At: 2 * maxWait})
	})
	runInBubble(t, "restarts after Cancel", func(t *testing.T) {
		var q DelayingQueue[string]
		q.Debounce("a", wait, maxWait)
		advanceTime(time.Second)
		q.Cancel("a")

		q.Debounce("a", wait, maxWait)
		checkTimeline(t, &q, dequeued{Item: "a", At: time.Second + maxWait})
	})
}

func TestDebounceCanBeCutShort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q DelayingQueue[string]
		for _, item := range []string{"by Add", "by maxWait", "by wait"} {
			q.Debounce(item, math.MaxInt64, math.MaxInt64)
		}
		advanceTime(time.Minute)

		q.Add("by Add")
		q.Debounce("by maxWait", time.Hour, time.Second)
		q.Debounce("by wait", time.Minute, 0)
		checkTimeline(t, &q,
			dequeued{Item: "by Add", At: time.Minute},
			dequeued{Item: "by maxWait", At: time.Minute},
			dequeued{Item: "by wait", At: 2 * time.Minute},
		)
	})
}

func TestDebounceDoesNotDelayWorkThatIsDue(t *testing.T) {
	for name, add := range addMethods[string]() {
		runInBubble(t, name, func(t *testing.T) {
			var q RateLimitingQueue[string]
			addAndGet(t, &q, "processing")
			add(&q, "processing")
			add(&q, "ready")
			advanceTime(time.Second)

			q.Debounce("processing", time.Hour, 0)
			q.Debounce("ready", time.Hour, 0)
			q.Done("processing")
			checkTimeline(t, &q,
				dequeued{Item: "ready", At: time.Second},
				dequeued{Item: "processing", At: time.Second},
			)
		})
	}
}

func TestDebounceDoesNotRaisePriorityOfReadyItem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q DelayingQueue[string]
		q.AddWithPriority("a", -100)
		q.Debounce("a", time.Second, 0)
		checkTimeline(t, &q, dequeued{Item: "a", At: 0, Priority: -100})
	})
}
