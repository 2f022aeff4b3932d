package worker

import (
	"fmt"
	"math"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/exp/stats"

	"example.com/typedqueue"
	"example.com/typedqueue/internal/check"
)

// Counting failures.

func TestFailuresAccumulateBeforeOrAfterDone(t *testing.T) {
	orders := map[string]func(*Queue[string]){
		"before Done": func(q *Queue[string]) {
			q.AddRateLimited("a")
			q.Done("a")
		},
		"after Done": func(q *Queue[string]) {
			q.Done("a")
			q.AddRateLimited("a")
		},
	}
	for name, fail := range orders {
		check.Bubble(t, name+"/custom limiter", func(t *testing.T) {
			q := newBackoffQueue()
			addAndGet(t, q, "a")
			for i := range 5 {
				start := time.Now()
				fail(q)
				q.Get()
				check.Equal(t, "backoff", time.Since(start), time.Minute<<i)
				checkFailureCount(t, q, "a", i+1)
			}
		})
		check.Bubble(t, name+"/default backoff", func(t *testing.T) {
			q := new(Queue[string])
			addAndGet(t, q, "a")
			least := 500 * time.Millisecond
			for i := range 70 { // enough doublings to overflow a Duration
				start := time.Now()
				fail(q)
				q.Get()
				if got := time.Since(start); got < least || got > 2*least {
					t.Errorf("backoff %d = %v, want %v to %v", i+1, got, least, 2*least)
				}
				checkFailureCount(t, q, "a", i+1)
				least = min(2*least, 30*time.Second)
			}
		})
	}
}

func TestDefaultBackoffHasUniformJitter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q Queue[int]
		for _, least := range atSeconds(0.5, 1, 2, 4, 8, 16, 30, 30) {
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

			checkUniform(t, backoffs, least, 2*least)
		}
	})
}

func TestAddRateLimitedAlwaysCountsFailureAndEarliestRequestWins(t *testing.T) {
	check.Bubble(t, "unknown", func(t *testing.T) {
		q := newBackoffQueue()
		q.AddRateLimited("a")

		checkFailureCount(t, q, "a", 1)
		checkTimeline(t, q, dequeued{Item: "a", At: time.Minute})
	})
	check.Bubble(t, "scheduled", func(t *testing.T) {
		q := newBackoffQueue()
		q.AddAfter("a", time.Second)
		q.AddRateLimited("a")

		checkFailureCount(t, q, "a", 1)
		checkTimeline(t, q, dequeued{Item: "a", At: time.Second})
	})
	check.Bubble(t, "ready", func(t *testing.T) {
		q := newBackoffQueue()
		q.AddAll("a", "b")
		q.AddRateLimited("a")

		checkFailureCount(t, q, "a", 1)
		checkTimeline(t, q, dequeued{Item: "a", At: 0}, dequeued{Item: "b", At: 0})
	})
	check.Bubble(t, "processing and dirty", func(t *testing.T) {
		q := newBackoffQueue()
		addAndGet(t, q, "a")
		q.Add("a")
		q.AddRateLimited("a")
		q.Done("a")

		checkFailureCount(t, q, "a", 1)
		checkTimeline(t, q, dequeued{Item: "a", At: 0})
	})
	check.Bubble(t, "twice in one attempt", func(t *testing.T) {
		q := newBackoffQueue()
		addAndGet(t, q, "a")
		q.AddRateLimited("a")
		q.AddRateLimited("a")
		q.Done("a")

		checkFailureCount(t, q, "a", 2)
		check.Equal(t, "Retries", q.Stats().Retries, 2)
		checkTimeline(t, q, dequeued{Item: "a", At: time.Minute})
	})
	check.Bubble(t, "held for a shorter backoff", func(t *testing.T) {
		q := newBackoffQueue()
		addAndFail(t, q, "a")
		check.Advance(time.Second)
		q.AddRateLimited("a")

		checkFailureCount(t, q, "a", 2)
		checkTimeline(t, q, dequeued{Item: "a", At: time.Minute})
	})
	check.Bubble(t, "held for a longer backoff", func(t *testing.T) {
		q := &Queue[string]{
			Limiter: typedqueue.NewItemFastSlowRateLimiter[string](time.Hour, time.Second, 1),
		}
		addAndFail(t, q, "a")
		q.AddRateLimited("a")

		checkFailureCount(t, q, "a", 2)
		checkTimeline(t, q, dequeued{Item: "a", At: time.Second})
	})
}

func TestFailureAfterShutDownIsNotRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := Queue[string]{Limiter: fixedBackoff[string](0)}
		addAndGet(t, &q, "a")
		q.ShutDown()
		q.AddRateLimited("a")
		q.Done("a")

		check.Advance(time.Hour)
		checkNoDelivery(t, &q)
		check.Equal(t, "calls to When", q.Limiter.NumRequeues("a"), 0)
		check.Equal(t, "Retries", q.Stats().Retries, 0)

		q.Forget("a")
		check.Equal(t, "Drain", q.Drain(t.Context()), []string{"a"})
	})
}

// Additions during a backoff.

func TestAddEndsBackoffOfAddRateLimited(t *testing.T) {
	const backoff = time.Minute
	wantAt := map[string]time.Duration{
		"Add":                        0,
		"AddAll":                     0,
		"TryAdd":                     0,
		"AddContext":                 0,
		"AddWithPriority":            0,
		"AddAfter without delay":     0,
		"AddAfter":                   time.Second,
		"AddAfterWithPriority":       time.Second,
		"AddRateLimited":             backoff,
		"AddRateLimitedWithPriority": backoff,
	}
	newQueue := func() *Queue[string] {
		return &Queue[string]{Limiter: fixedBackoff[string](backoff)}
	}

	for name, add := range addMethods[string]() {
		want := dequeued{Item: "a", At: wantAt[name]}

		check.Bubble(t, name+"/before the failure", func(t *testing.T) {
			q := newQueue()
			addAndGet(t, q, "a")
			add(q, "a")
			q.AddRateLimited("a")
			q.Done("a")
			checkTimeline(t, q, want)
		})
		check.Bubble(t, name+"/before Done", func(t *testing.T) {
			q := newQueue()
			addAndGet(t, q, "a")
			q.AddRateLimited("a")
			add(q, "a")
			q.Done("a")
			checkTimeline(t, q, want)
		})
		check.Bubble(t, name+"/after Done", func(t *testing.T) {
			q := newQueue()
			addAndFail(t, q, "a")
			add(q, "a")
			checkTimeline(t, q, want)
			checkFailureCount(t, q, "a", 1+failuresCountedBy(name))
		})
	}
}

func TestNoAddMethodShortensBackoffOfRunner(t *testing.T) {
	for name, add := range addMethods[string]() {
		check.Bubble(t, name, func(t *testing.T) {
			q := newBackoffQueue()
			addAndRun(q, errTest, "a")
			add(q, "a")

			checkFailureCount(t, q, "a", 1+failuresCountedBy(name))
			checkTimeline(t, q, dequeued{Item: "a", At: time.Minute})
		})
	}
}

func TestAddDoesNotReorderRetries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newBackoffQueue()
		addAndRun(q, errTest, "a", "b")
		q.Add("a")

		check.Advance(time.Minute)
		checkDeliveryOrder(t, q, "a", "b")
	})
}

// The priority of a retry.

func TestOnlyAddRateLimitedInheritsPriorityOfAttempt(t *testing.T) {
	const priority = -100

	for name, add := range addMethods[string]() {
		check.Bubble(t, name+"/before Done", func(t *testing.T) {
			var q Queue[string]
			q.AddWithPriority("a", priority)
			mustGetItem(t, &q, "a")
			add(&q, "a")
			q.Done("a")

			want := 0
			if name == "AddRateLimited" {
				want = priority
			}
			_, got, _ := q.GetWithPriority()
			check.Equal(t, "priority", got, want)
		})
		check.Bubble(t, name+"/after Done", func(t *testing.T) {
			var q Queue[string]
			q.AddWithPriority("a", priority)
			completeNext(&q)

			add(&q, "a")
			_, got, _ := q.GetWithPriority()
			check.Equal(t, "priority", got, 0)
		})
	}
}

func TestRetryKeepsHighestPriority(t *testing.T) {
	check.Bubble(t, "added during the attempt", func(t *testing.T) {
		q := newBackoffQueue()
		q.AddWithPriority("a", -100)
		mustGetItem(t, q, "a")
		q.Add("a")
		q.AddRateLimited("a")
		q.Done("a")
		checkTimeline(t, q, dequeued{Item: "a", At: 0, Priority: 0})
	})
	check.Bubble(t, "added during the backoff", func(t *testing.T) {
		q := newBackoffQueue()
		for _, item := range []string{"a", "b", "c"} {
			q.AddRateLimitedWithPriority(item, -100)
		}
		q.Add("a")
		q.AddRateLimited("b")
		q.AddRateLimitedWithPriority("c", -200)
		checkTimeline(t, q,
			dequeued{Item: "a", At: 0, Priority: 0},
			dequeued{Item: "b", At: time.Minute, Priority: 0},
			dequeued{Item: "c", At: time.Minute, Priority: -100},
		)
	})
}

func TestAddRateLimitedWithPriorityAcceptsAnyPriority(t *testing.T) {
	for _, priority := range []int{math.MinInt, -200, 5, math.MaxInt} {
		check.Bubble(t, fmt.Sprint(priority), func(t *testing.T) {
			q := newBackoffQueue()
			q.AddWithPriority("a", -100)
			mustGetItem(t, q, "a")
			q.AddRateLimitedWithPriority("a", priority)
			q.Done("a")
			checkTimeline(t, q, dequeued{Item: "a", At: time.Minute, Priority: priority})
		})
	}
}

// Forget.

func TestFailuresAreRememberedUntilForget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q Queue[string]
		addAndFail(t, &q, "a")
		completeNext(&q)
		q.Add("a")
		completeNext(&q)
		check.Advance(24 * time.Hour)
		checkFailureCount(t, &q, "a", 1)

		q.Forget("a")
		checkFailureCount(t, &q, "a", 0)
	})
}

func TestForgetResetsFailuresButNotBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newBackoffQueue()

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

// A Forget or Cancel that starts in the middle of AddRateLimited must take
// effect entirely after it, both in the queue and in the Limiter.
func TestAddRateLimitedIsAtomic(t *testing.T) {
	const earlierFailures = 10
	tests := []struct {
		name      string
		interrupt func(*Queue[string])
		want      []dequeued
	}{
		{
			name:      "Forget",
			interrupt: func(q *Queue[string]) { q.Forget("a") },
			want:      []dequeued{{Item: "a", At: time.Minute}},
		},
		{
			name:      "Cancel",
			interrupt: func(q *Queue[string]) { q.Cancel("a") },
		},
	}
	for _, tt := range tests {
		check.Bubble(t, tt.name, func(t *testing.T) {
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

// The queue and its Limiter.

func TestQueuesShareFailureCountsOnlyThroughLimiter(t *testing.T) {
	var first, second Queue[string]
	first.AddRateLimited("a")
	check.Equal(t, "NumRequeues without a limiter", second.NumRequeues("a"), 0)

	third := newBackoffQueue()
	fourth := &Queue[string]{Limiter: third.Limiter}
	third.AddRateLimited("a")
	check.Equal(t, "NumRequeues with a shared limiter", fourth.NumRequeues("a"), 1)
	check.Equal(t, "Failing with a shared limiter", fourth.Stats().Failing, 0)
}

func TestQueueCountsFailuresEvenIfLimiterDoesNot(t *testing.T) {
	q := Queue[string]{Limiter: stubLimiter{}}
	addAndFail(t, &q, "a")
	addAndFail(t, &q, "a")

	check.Equal(t, "NumRequeues", q.NumRequeues("a"), 0)
	check.Equal(t, "Failing", q.Snapshot(math.MaxInt).Failing, []WaitingItem[string]{{Item: "a", Failures: 2}})
}

func TestLimiterPanicLeavesQueueUnchanged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q Queue[string]
		q.Limiter = observedLimiter{RateLimiter: stubLimiter{}, afterWhen: func() { panic("bug") }}
		addAndGet(t, &q, "processing")
		q.AddAfter("scheduled", time.Hour)
		wantStats, wantSnapshot := q.Stats(), q.Snapshot(math.MaxInt)

		for _, item := range []string{"processing", "scheduled", "unknown"} {
			check.Equal(t, "panic value", check.PanicValue(func() { q.AddRateLimited(item) }), "bug")
			check.Equal(t, "Stats", q.Stats(), wantStats)
			check.Equal(t, "Snapshot", q.Snapshot(math.MaxInt), wantSnapshot)
		}

		q.Done("processing")
		checkTimeline(t, &q, dequeued{Item: "scheduled", At: time.Hour})
	})
}

func TestLimiterPanicReleasesLock(t *testing.T) {
	// All methods of a nil *stubLimiter panic.
	q := Queue[string]{Limiter: (*stubLimiter)(nil)}
	checkUnlocks := func(method string, call func()) {
		t.Helper()
		if check.PanicValue(call) == nil {
			t.Errorf("%s did not panic", method)
		}
		q.Add("b")
		checkDeliveryOrder(t, &q, "b")
	}

	checkUnlocks("AddRateLimited", func() { q.AddRateLimited("a") })
	checkUnlocks("Forget", func() { q.Forget("a") })
	checkUnlocks("NumRequeues", func() { q.NumRequeues("a") })
	checkUnlocks("Cancel", func() { q.Cancel("a") })
}

// Helpers.

// failuresCountedBy returns the number of failures that a call to the named
// element of addMethods records.
func failuresCountedBy(method string) int {
	if strings.HasPrefix(method, "AddRateLimited") {
		return 1
	}
	return 0
}

// An observedLimiter calls afterWhen at the end of each call to When.
type observedLimiter struct {
	typedqueue.RateLimiter[string]
	afterWhen func()
}

func (l observedLimiter) When(item string) time.Duration {
	delay := l.RateLimiter.When(item)
	l.afterWhen()
	return delay
}

// By the Dvoretzky-Kiefer-Wolfowitz inequality, the probability that any
// quantile of n uniform samples is off by more than ε is at most 2·exp(-2nε²).
// With these values, that is less than 1e-10.
const (
	uniformSampleSize = 5000
	uniformTolerance  = 0.05
)

// checkUniform reports an error unless samples, of which there must be
// uniformSampleSize, are distributed uniformly between low and high.
func checkUniform(t *testing.T, samples []time.Duration, low, high time.Duration) {
	t.Helper()
	if least, most := slices.Min(samples), slices.Max(samples); least < low || most > high {
		t.Errorf("samples range from %v to %v, want within %v to %v", least, most, low, high)
	}

	scaled := make([]float64, len(samples))
	for i, d := range samples {
		scaled[i] = float64(d-low) / float64(high-low)
	}
	want := []float64{0, 0.1, 0.25, 0.5, 0.75, 0.9, 1}
	for i, got := range stats.Quantiles(scaled, want...) {
		if math.Abs(got-want[i]) > uniformTolerance {
			t.Errorf("quantile lies at %.3f of the range %v to %v, want %v", got, low, high, want[i])
		}
	}
}
