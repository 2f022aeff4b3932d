package kube_test

import (
	"strconv"
	"testing"
	"time"

	"golang.org/x/time/rate"
	"k8s.io/client-go/util/workqueue"

	"example.com/typedqueue"
)

// timeGet returns how long a call to q.Get blocks.
func timeGet(q workQueue) time.Duration {
	start := time.Now()
	q.Get()
	return time.Since(start)
}

func TestBackoffGrowsUntilForget(t *testing.T) {
	type result struct {
		Backoffs    []time.Duration
		Failures    int
		AfterForget int
	}
	want := result{Backoffs: []time.Duration{time.Second, 2 * time.Second, 4 * time.Second}, Failures: 3}
	compare(t, workQueues, both(want), func(q workQueue) (got result) {
		q.Add("a")
		q.Get()
		for range 3 {
			q.AddRateLimited("a")
			q.Done("a")
			got.Backoffs = append(got.Backoffs, timeGet(q))
		}

		got.Failures = q.NumRequeues("a")
		q.Forget("a")
		got.AfterForget = q.NumRequeues("a")
		return got
	})
}

func TestForgetDoesNotEndBackoff(t *testing.T) {
	compare(t, workQueues, both(time.Second), func(q workQueue) time.Duration {
		q.AddRateLimited("a")
		q.Forget("a")
		return timeGet(q)
	})
}

func TestAddEndsBackoffOnlyWithRetryOnAdd(t *testing.T) {
	addDuringBackoff := func(q workQueue) time.Duration {
		q.AddRateLimited("a")
		q.Add("a")
		return timeGet(q)
	}
	compare(t, workQueues, both(time.Duration(0)), addDuringBackoff)

	withoutRetryOnAdd := workQueues
	withoutRetryOnAdd.typedqueue = func(*testing.T) workQueue {
		return &typedqueue.RateLimitingQueue[string]{Limiter: newLimiter()}
	}
	wantWait := pair[time.Duration]{upstream: 0, typedqueue: time.Second}
	compare(t, withoutRetryOnAdd, wantWait, addDuringBackoff)
}

func TestAddDuringBackoffReplacesRetry(t *testing.T) {
	wantAttempts := pair[int]{upstream: 2, typedqueue: 1}
	compare(t, workQueues, wantAttempts, func(q workQueue) int {
		q.AddRateLimited("a")
		q.Add("a")
		return len(processAll(q))
	})
}

func TestReadyItemNeedsNoRetry(t *testing.T) {
	wantAttempts := pair[int]{upstream: 2, typedqueue: 1}
	compare(t, workQueues, wantAttempts, func(q workQueue) int {
		q.Add("a")
		q.AddRateLimited("a")
		return len(processAll(q))
	})
}

func TestItemInBackoffCannotFailAgain(t *testing.T) {
	wantFailures := pair[int]{upstream: 3, typedqueue: 1}
	compare(t, workQueues, wantFailures, func(q workQueue) int {
		for range 3 {
			q.AddRateLimited("a")
		}
		return q.NumRequeues("a")
	})
}

func TestLimiterIsNotChargedAfterShutDown(t *testing.T) {
	wantFailures := pair[int]{upstream: 1, typedqueue: 0}
	compare(t, workQueues, wantFailures, func(q workQueue) int {
		q.ShutDown()
		q.AddRateLimited("a")
		return q.NumRequeues("a")
	})
}

var controllerLimiters = pair[constructor[rateLimiter]]{
	upstream: func(*testing.T) rateLimiter {
		return workqueue.DefaultTypedControllerRateLimiter[string]()
	},
	typedqueue: func(*testing.T) rateLimiter {
		return typedqueue.NewDefaultControllerRateLimiter[string]()
	},
}

func TestControllerLimiterBacksOffPerItem(t *testing.T) {
	want := []time.Duration{5 * time.Millisecond, 10 * time.Millisecond, 5 * time.Millisecond}
	compare(t, controllerLimiters, both(want), func(l rateLimiter) []time.Duration {
		return []time.Duration{l.When("a"), l.When("a"), l.When("b")}
	})
}

func TestControllerLimiterCountsFailures(t *testing.T) {
	compare(t, controllerLimiters, both(2), func(l rateLimiter) int {
		l.When("a")
		l.When("a")
		return l.NumRequeues("a")
	})
}

func TestControllerLimiterCapsDelays(t *testing.T) {
	want := pair[time.Duration]{upstream: 9990 * time.Second, typedqueue: 1000 * time.Second}
	compare(t, controllerLimiters, want, func(l rateLimiter) (longest time.Duration) {
		for i := range 100_000 {
			longest = max(longest, l.When(strconv.Itoa(i)))
		}
		return longest.Round(time.Second)
	})
}

func TestBucketLimiterIsSharedByItems(t *testing.T) {
	limiters := pair[constructor[rateLimiter]]{
		upstream: func(*testing.T) rateLimiter {
			return &workqueue.TypedBucketRateLimiter[string]{Limiter: rate.NewLimiter(1, 1)}
		},
		typedqueue: func(*testing.T) rateLimiter {
			return typedqueue.NewBucketRateLimiter[string](rate.NewLimiter(1, 1))
		},
	}
	compare(t, limiters, both([]time.Duration{0, time.Second}), func(l rateLimiter) []time.Duration {
		return []time.Duration{l.When("a"), l.When("b")}
	})
}

func TestBucketLimiterRejectsZeroBurst(t *testing.T) {
	bucket := rate.NewLimiter(10, 0)
	upstream := workqueue.TypedBucketRateLimiter[string]{Limiter: bucket}
	checkEqual(t, "upstream delay", upstream.When("a"), rate.InfDuration)

	if panicValue(func() { typedqueue.NewBucketRateLimiter[string](bucket) }) == nil {
		t.Error("NewBucketRateLimiter returned, want a panic")
	}
}
