package typedqueue

import (
	"fmt"
	"math"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// Counting failures.

func TestFailuresAccumulateBeforeOrAfterDone(t *testing.T) {
	orders := map[string]func(*RateLimitingQueue[string]){
		"before Done": func(q *RateLimitingQueue[string]) {
			q.AddRateLimited("a")
			q.Done("a")
		},
		"after Done": func(q *RateLimitingQueue[string]) {
			q.Done("a")
			q.AddRateLimited("a")
		},
	}
	for name, fail := range orders {
		runInBubble(t, name+"/custom limiter", func(t *testing.T) {
			q := newBackoffQueue()
			addAndGet(t, q, "a")
			for i := range 5 {
				start := time.Now()
				fail(q)
				q.Get()
				checkEqual(t, "backoff", time.Since(start), time.Minute<<i)
				checkFailureCount(t, q, "a", i+1)
			}
		})
		runInBubble(t, name+"/default backoff", func(t *testing.T) {
			q := new(RateLimitingQueue[string])
			addAndGet(t, q, "a")
			nominal := time.Second
			for i := range 70 { // enough doublings to overflow a Duration
				start := time.Now()
				fail(q)
				q.Get()
				if got := time.Since(start); got < nominal/2 || got > nominal {
					t.Errorf("backoff %d = %v, want %v to %v", i+1, got, nominal/2, nominal)
				}
				checkFailureCount(t, q, "a", i+1)
				nominal = min(2*nominal, time.Minute)
			}
		})
	}
}

func TestDefaultBackoffHasUniformJitter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q RateLimitingQueue[int]
		for _, seconds := range []time.Duration{1, 2, 4, 8, 16, 32, 60, 60} {
			start := time.Now()
			for item := range uniformSampleSize {
				q.AddRateLimited(item)
			}

			var backoffs []time.Duration
			for range uniformSampleSize {
				item, _ := q.Get()
				backoffs = append(backoffs, time.Since(start))
				q.Done(item)
			}

			nominal := seconds * time.Second
			checkUniform(t, backoffs, nominal/2, nominal)
		}
	})
}

func TestAddRateLimitedCountsFailureOfIdleOrProcessingItem(t *testing.T) {
	runInBubble(t, "unknown", func(t *testing.T) {
		q := newBackoffQueue()
		q.AddRateLimited("a")

		checkFailureCount(t, q, "a", 1)
		checkTimeline(t, q, dequeued{Item: "a", At: time.Minute})
	})
	runInBubble(t, "scheduled", func(t *testing.T) {
		q := newBackoffQueue()
		q.AddAfter("a", time.Second)
		q.AddRateLimited("a")

		checkFailureCount(t, q, "a", 1)
		checkTimeline(t, q, dequeued{Item: "a", At: time.Minute})
	})
	runInBubble(t, "processing and dirty", func(t *testing.T) {
		q := newBackoffQueue()
		addAndGet(t, q, "a")
		q.Add("a")
		q.AddRateLimited("a")
		q.Done("a")

		checkFailureCount(t, q, "a", 1)
		checkTimeline(t, q, dequeued{Item: "a", At: time.Minute})
	})
	runInBubble(t, "twice in one attempt", func(t *testing.T) {
		q := newBackoffQueue()
		addAndGet(t, q, "a")
		q.AddRateLimited("a")
		q.AddRateLimited("a")
		q.Done("a")

		checkFailureCount(t, q, "a", 2)
		checkEqual(t, "Retries", q.Stats().Retries, 2)
		checkTimeline(t, q, dequeued{Item: "a", At: 2 * time.Minute})
	})
}

func TestAddRateLimitedCountsNoFailureOfReadyOrDelayedItem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newBackoffQueue()
		addAndFail(t, q, "failed")
		q.Add("ready")
		q.Debounce("debounced", time.Hour, 0)

		advanceTime(time.Second)
		q.AddRateLimited("failed") // in backoff
		q.AddRateLimited("ready")
		q.AddRateLimited("debounced")
		checkDeliveryOrder(t, q, "ready")

		advanceTime(time.Minute - time.Second)
		q.AddRateLimited("failed") // ready for its retry

		checkFailureCount(t, q, "failed", 1)
		checkEqual(t, "NumRequeues of ready item", q.NumRequeues("ready"), 0)
		checkEqual(t, "NumRequeues of debounced item", q.NumRequeues("debounced"), 0)
		checkEqual(t, "Retries", q.Stats().Retries, 1)
		checkTimeline(t, q,
			dequeued{Item: "failed", At: time.Minute},
			dequeued{Item: "debounced", At: time.Hour},
		)
	})
}

func TestFailureAfterShutDownIsNotRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := RateLimitingQueue[string]{Limiter: fixedBackoff[string](0)}
		addAndGet(t, &q, "a")
		q.ShutDown()
		q.AddRateLimited("a")
		q.Done("a")

		advanceTime(time.Hour)
		checkNoDelivery(t, &q)
		checkEqual(t, "calls to When", q.Limiter.NumRequeues("a"), 0)
		checkEqual(t, "Retries", q.Stats().Retries, 0)

		q.Forget("a")
		checkEqual(t, "Drain", q.Drain(t.Context()), []string{"a"})
	})
}

// Additions during a backoff.

func TestNoAddMethodShortensBackoff(t *testing.T) {
	for name, add := range addMethods[string]() {
		runInBubble(t, name, func(t *testing.T) {
			q := newBackoffQueue()
			addAndFail(t, q, "a")
			add(q, "a")

			checkFailureCount(t, q, "a", 1)
			checkTimeline(t, q, dequeued{Item: "a", At: time.Minute})
		})
	}
}

func TestAddDoesNotReorderRetries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newBackoffQueue()
		addAndFail(t, q, "a")
		addAndFail(t, q, "b")
		q.Add("a")

		advanceTime(time.Minute)
		checkDeliveryOrder(t, q, "a", "b")
	})
}

func TestRepeatedDebounceDoesNotPostponeRetry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := RateLimitingQueue[string]{Limiter: fixedBackoff[string](3 * time.Second)}
		q.Add("a")
		q.Get()
		q.Debounce("a", 2*time.Second, 0)
		q.AddRateLimited("a")
		q.Done("a")

		for range 3 {
			q.Debounce("a", 2*time.Second, 0)
			advanceTime(time.Second)
		}
		if got := q.Len(); got != 1 {
			t.Errorf("Len() = %d at the end of the backoff, want 1", got)
		}
	})
}

func TestRetryKeepsHighestPriority(t *testing.T) {
	runInBubble(t, "added during the attempt", func(t *testing.T) {
		q := newBackoffQueue()
		q.AddWithPriority("a", -100)
		mustGetItem(t, q, "a")
		q.Add("a")
		q.AddRateLimited("a")
		q.Done("a")
		checkTimeline(t, q, dequeued{Item: "a", At: time.Minute, Priority: 0})
	})
	runInBubble(t, "added during the backoff", func(t *testing.T) {
		q := newBackoffQueue()
		for _, item := range []string{"a", "b", "c"} {
			q.AddRateLimitedWithPriority(item, -100)
		}
		q.Add("a")
		q.AddRateLimited("b")
		q.AddRateLimitedWithPriority("c", -200)
		checkTimeline(t, q,
			dequeued{Item: "a", At: time.Minute, Priority: 0},
			dequeued{Item: "b", At: time.Minute, Priority: 0},
			dequeued{Item: "c", At: time.Minute, Priority: -100},
		)
	})
}

func TestAddRateLimitedWithPriorityAcceptsAnyPriority(t *testing.T) {
	for _, priority := range []int{math.MinInt, -200, 5, math.MaxInt} {
		runInBubble(t, fmt.Sprint(priority), func(t *testing.T) {
			q := newBackoffQueue()
			q.AddWithPriority("a", -100)
			mustGetItem(t, q, "a")
			q.AddRateLimitedWithPriority("a", priority)
			q.Done("a")
			checkTimeline(t, q, dequeued{Item: "a", At: time.Minute, Priority: priority})
		})
	}
}

func TestRetryOnAddEndsBackoffOnlyForAdds(t *testing.T) {
	const backoff = time.Minute
	wantAt := map[string]time.Duration{
		"Add":                        0,
		"AddAll":                     0,
		"AddWithPriority":            0,
		"AddAfter without delay":     0,
		"AddAfter":                   time.Second,
		"AddAfterWithPriority":       time.Second,
		"Debounce":                   backoff,
		"Debounce without delay":     backoff,
		"AddRateLimited":             backoff,
		"AddRateLimitedWithPriority": backoff,
	}
	newQueue := func() *RateLimitingQueue[string] {
		return &RateLimitingQueue[string]{Limiter: fixedBackoff[string](backoff), RetryOnAdd: true}
	}

	for name, add := range addMethods[string]() {
		want := dequeued{Item: "a", At: wantAt[name]}

		runInBubble(t, name+"/before the failure", func(t *testing.T) {
			q := newQueue()
			addAndGet(t, q, "a")
			add(q, "a")
			q.AddRateLimited("a")
			q.Done("a")
			checkTimeline(t, q, want)
		})
		runInBubble(t, name+"/before Done", func(t *testing.T) {
			q := newQueue()
			addAndGet(t, q, "a")
			q.AddRateLimited("a")
			add(q, "a")
			q.Done("a")
			checkTimeline(t, q, want)
		})
		runInBubble(t, name+"/after Done", func(t *testing.T) {
			q := newQueue()
			addAndFail(t, q, "a")
			add(q, "a")
			checkTimeline(t, q, want)
			checkFailureCount(t, q, "a", 1)
		})
	}
}

func TestRetryOnAddIgnoresDebounceThatExpiredDuringAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newBackoffQueue()
		q.RetryOnAdd = true
		addAndGet(t, q, "a")
		q.Debounce("a", time.Second, 0)
		advanceTime(time.Hour)

		q.AddRateLimited("a")
		q.Done("a")
		checkTimeline(t, q, dequeued{Item: "a", At: time.Hour + time.Minute})
	})
}

func TestEmbeddedQueueObeysOuterQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		outer := newBackoffQueue()
		outer.RetryOnAdd = true
		inner := &outer.Queue

		addAndGet(t, inner, "a")
		outer.AddRateLimited("a")
		inner.Done("a")
		checkNoDelivery(t, inner)
		checkEqual(t, "Failing", inner.Stats().Failing, 1)

		inner.Add("a")
		checkDeliveryOrder(t, inner, "a")

		outer.AddAfter("b", time.Second)
		inner.ShutDown()
		checkEqual(t, "Scheduled", outer.Stats().Scheduled, 0)
	})
}

// Forget and Cancel.

func TestFailuresAreRememberedUntilForget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q RateLimitingQueue[string]
		addAndFail(t, &q, "a")
		completeNext(&q)
		q.Add("a")
		completeNext(&q)
		advanceTime(24 * time.Hour)
		checkFailureCount(t, &q, "a", 1)

		q.Forget("a")
		checkFailureCount(t, &q, "a", 0)
	})
}

func TestForgetResetsFailuresButNotBackoff(t *testing.T) {
	for _, retryOnAdd := range []bool{false, true} {
		runInBubble(t, fmt.Sprint("RetryOnAdd=", retryOnAdd), func(t *testing.T) {
			q := newBackoffQueue()
			q.RetryOnAdd = retryOnAdd

			// Forget before Done.
			addAndGet(t, q, "a")
			q.AddRateLimited("a")
			q.Forget("a")
			q.Done("a")
			checkFailureCount(t, q, "a", 0)
			checkTimeline(t, q, dequeued{Item: "a", At: time.Minute})

			// Forget after Done. The backoff has not doubled.
			addAndFail(t, q, "a")
			q.Forget("a")
			checkFailureCount(t, q, "a", 0)
			checkTimeline(t, q, dequeued{Item: "a", At: 2 * time.Minute})
		})
	}
}

func TestCancelRemovesRetryThroughAnyEmbeddedType(t *testing.T) {
	type queue = *RateLimitingQueue[string]
	cancels := map[string]func(queue) bool{
		"Queue":             func(q queue) bool { return q.Queue.Cancel("a") },
		"DelayingQueue":     func(q queue) bool { return q.DelayingQueue.Cancel("a") },
		"RateLimitingQueue": func(q queue) bool { return q.Cancel("a") },
	}
	for name, cancel := range cancels {
		runInBubble(t, name, func(t *testing.T) {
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
		checkEqual(t, "Retries", q.Stats().Retries, 0)

		// The next attempt counts as usual.
		mustGetItem(t, q, "added again")
		q.AddRateLimited("added again")
		q.Done("added again")
		checkTimeline(t, q, dequeued{Item: "added again", At: time.Minute})
	})
}

// A Forget or Cancel that starts in the middle of AddRateLimited must take
// effect entirely after it, both in the queue and in the Limiter.
func TestAddRateLimitedIsAtomic(t *testing.T) {
	const earlierFailures = 10
	tests := []struct {
		name      string
		interrupt func(*RateLimitingQueue[string])
		want      []dequeued
	}{
		{
			name:      "Forget",
			interrupt: func(q *RateLimitingQueue[string]) { q.Forget("a") },
			want:      []dequeued{{Item: "a", At: time.Minute << earlierFailures}},
		},
		{
			name:      "Cancel",
			interrupt: func(q *RateLimitingQueue[string]) { q.Cancel("a") },
		},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			q := newBackoffQueue()
			limiter := &observedLimiter{RateLimiter: q.Limiter, afterWhen: func() {}}
			q.Limiter = limiter
			addAndGet(t, q, "a")
			for range earlierFailures {
				q.AddRateLimited("a")
			}

			// Yield rather than wait, because the other call should block.
			limiter.afterWhen = func() {
				go tt.interrupt(q)
				for range 1000 {
					runtime.Gosched()
				}
			}
			q.AddRateLimited("a")
			synctest.Wait()
			q.Done("a")

			checkFailureCount(t, q, "a", 0)
			checkTimeline(t, q, tt.want...)
		})
	}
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

// The queue and its Limiter.

func TestQueuesShareFailureCountsOnlyThroughLimiter(t *testing.T) {
	var first, second RateLimitingQueue[string]
	first.AddRateLimited("a")
	checkEqual(t, "NumRequeues without a limiter", second.NumRequeues("a"), 0)

	third := newBackoffQueue()
	fourth := &RateLimitingQueue[string]{Limiter: third.Limiter}
	third.AddRateLimited("a")
	checkEqual(t, "NumRequeues with a shared limiter", fourth.NumRequeues("a"), 1)
	checkEqual(t, "Failing with a shared limiter", fourth.Stats().Failing, 0)
}

func TestQueueCountsFailuresEvenIfLimiterDoesNot(t *testing.T) {
	q := RateLimitingQueue[string]{Limiter: stubLimiter{}}
	addAndFail(t, &q, "a")
	addAndFail(t, &q, "a")

	checkEqual(t, "NumRequeues", q.NumRequeues("a"), 0)
	checkEqual(t, "Failing", q.Snapshot().Failing, []WaitingItem[string]{{Item: "a", Failures: 2}})
}

func TestLimiterPanicLeavesQueueUnchanged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q RateLimitingQueue[string]
		q.Limiter = observedLimiter{RateLimiter: stubLimiter{}, afterWhen: func() { panic("bug") }}
		addAndGet(t, &q, "processing")
		q.AddAfter("scheduled", time.Hour)
		before := q.Stats()

		for _, item := range []string{"processing", "scheduled", "unknown"} {
			checkEqual(t, "panic value", panicValue(func() { q.AddRateLimited(item) }), "bug")
			checkEqual(t, "Stats", q.Stats(), before)
		}
		checkEqual(t, "number of entries", q.entries.len(), 1)

		q.Done("processing")
		checkTimeline(t, &q, dequeued{Item: "scheduled", At: time.Hour})
	})
}

func TestLimiterPanicReleasesLock(t *testing.T) {
	// All methods of a nil *stubLimiter panic.
	q := RateLimitingQueue[string]{Limiter: (*stubLimiter)(nil)}
	check := func(method string, call func()) {
		t.Helper()
		if panicValue(call) == nil {
			t.Errorf("%s did not panic", method)
		}
		q.Add("b")
		checkDeliveryOrder(t, &q, "b")
	}

	check("AddRateLimited", func() { q.AddRateLimited("a") })
	check("Forget", func() { q.Forget("a") })
	check("NumRequeues", func() { q.NumRequeues("a") })
	check("Cancel", func() { q.Cancel("a") })
}

// Helpers.

// newBackoffQueue returns a queue whose backoff doubles from one minute.
func newBackoffQueue() *RateLimitingQueue[string] {
	return &RateLimitingQueue[string]{
		Limiter: NewItemExponentialFailureRateLimiter[string](time.Minute, math.MaxInt64),
	}
}

// addAndFail adds item and makes one attempt on it, which fails.
func addAndFail(t *testing.T, q *RateLimitingQueue[string], item string) {
	t.Helper()
	addAndGet(t, q, item)
	q.AddRateLimited(item)
	q.Done(item)
}

// checkFailureCount reports an error unless NumRequeues, Snapshot and Stats
// agree that item has failed want times and that no other item is failing.
func checkFailureCount(t *testing.T, q *RateLimitingQueue[string], item string, want int) {
	t.Helper()
	wantFailing := make(map[string]int)
	if want > 0 {
		wantFailing[item] = want
	}
	gotFailing := make(map[string]int)
	for _, f := range q.Snapshot().Failing {
		gotFailing[f.Item] = f.Failures
	}

	checkEqual(t, "NumRequeues", q.NumRequeues(item), want)
	checkEqual(t, "Snapshot.Failing", gotFailing, wantFailing)
	checkEqual(t, "Stats.Failing", q.Stats().Failing, len(wantFailing))
}

// An observedLimiter calls afterWhen at the end of each call to When.
type observedLimiter struct {
	RateLimiter[string]
	afterWhen func()
}

func (l observedLimiter) When(item string) time.Duration {
	delay := l.RateLimiter.When(item)
	l.afterWhen()
	return delay
}
