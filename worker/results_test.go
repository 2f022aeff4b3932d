package worker

import (
	"context"
	"fmt"
	"math"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/time/rate"

	"example.com/typedqueue"
	"example.com/typedqueue/internal/check"
)

// Retries.

func TestRunnerCountsConsecutiveFailures(t *testing.T) {
	postpone := RetryAfter(30*time.Second, errTest)
	tests := []struct {
		name          string
		maxAttempts   int
		results       []error
		wantStarts    []time.Duration
		wantAttempts  []int // Failure.Attempt of each failure
		wantDiscarded uint64
	}{
		{
			name:         "no limit",
			results:      []error{errTest, errTest, errTest, errTest},
			wantStarts:   atSeconds(0, 1, 3, 7, 15),
			wantAttempts: []int{1, 2, 3, 4},
		},
		{
			name:          "single attempt",
			maxAttempts:   1,
			results:       []error{errTest},
			wantStarts:    atSeconds(0),
			wantAttempts:  []int{1},
			wantDiscarded: 1,
		},
		{
			name:         "last attempt succeeds",
			maxAttempts:  2,
			results:      []error{errTest, nil},
			wantStarts:   atSeconds(0, 1),
			wantAttempts: []int{1},
		},
		{
			name:          "Terminal counts",
			results:       []error{errTest, Terminal(errTest)},
			wantStarts:    atSeconds(0, 1),
			wantAttempts:  []int{1, 2},
			wantDiscarded: 1,
		},
		{
			name:        "RetryAfter does not count",
			maxAttempts: 1,
			results:     []error{postpone, postpone},
			wantStarts:  atSeconds(0, 30, 60),
		},
		{
			name:          "RetryAfter keeps the count",
			maxAttempts:   2,
			results:       []error{errTest, postpone, errTest},
			wantStarts:    atSeconds(0, 1, 31),
			wantAttempts:  []int{1, 2},
			wantDiscarded: 1,
		},
		{
			name:          "RequeueAfter resets the count",
			maxAttempts:   2,
			results:       []error{errTest, RequeueAfter(time.Minute), errTest, errTest},
			wantStarts:    atSeconds(0, 1, 61, 62),
			wantAttempts:  []int{1, 1, 2},
			wantDiscarded: 1,
		},
	}
	for _, tt := range tests {
		check.Bubble(t, tt.name, func(t *testing.T) {
			backend := fakeBackend[string]{results: tt.results}
			r := newTestRunner("a")
			r.Process = backend.call
			r.MaxAttempts = tt.maxAttempts
			var attempts []int
			r.OnFailure = func(f Failure[string]) { attempts = append(attempts, f.Attempt) }

			runAndStopAfter(t, r, time.Hour)
			check.Equal(t, "call times", backend.starts, tt.wantStarts)
			check.Equal(t, "failed attempts", attempts, tt.wantAttempts)
			check.Equal(t, "Discarded", r.Queue.Stats().Discarded, tt.wantDiscarded)
			check.Equal(t, "Failing", r.Queue.Stats().Failing, 0)
			check.Equal(t, "NumRequeues", r.Queue.NumRequeues("a"), 0)
		})
	}
}

// The first attempt fails at 2s, so its backoff of ten seconds lasts until 12s.
// Each action is tried at 1s, during the attempt, and at 5s, during the backoff.
func TestOnlyCancelAndRetryOnAddShortenRunnerBackoff(t *testing.T) {
	type queue = Queue[string]
	type action func(q *queue, item string)
	var (
		add     = (*queue).Add
		forget  = (*queue).Forget
		cancel  = func(q *queue, item string) { q.Cancel(item) }
		addSoon = func(q *queue, item string) { q.AddAfter(item, 2*time.Second) }
	)
	tests := []struct {
		name          string
		retryOnAdd    bool
		actions       []action
		wantInAttempt []time.Duration
		wantInBackoff []time.Duration
	}{
		{
			name:          "Add",
			actions:       []action{add},
			wantInAttempt: atSeconds(0, 12),
			wantInBackoff: atSeconds(0, 12),
		},
		{
			name:          "Add and Cancel",
			actions:       []action{add, cancel},
			wantInAttempt: atSeconds(0),
			wantInBackoff: atSeconds(0),
		},
		{
			name:          "Cancel and Add",
			actions:       []action{cancel, add},
			wantInAttempt: atSeconds(0, 2),
			wantInBackoff: atSeconds(0, 5),
		},
		{
			name:          "Add with RetryOnAdd",
			retryOnAdd:    true,
			actions:       []action{add},
			wantInAttempt: atSeconds(0, 2),
			wantInBackoff: atSeconds(0, 5),
		},
		{
			name:          "short AddAfter with RetryOnAdd",
			retryOnAdd:    true,
			actions:       []action{addSoon},
			wantInAttempt: atSeconds(0, 3),
			wantInBackoff: atSeconds(0, 7),
		},
		{
			name:          "Forget with RetryOnAdd",
			retryOnAdd:    true,
			actions:       []action{forget},
			wantInAttempt: atSeconds(0, 12),
			wantInBackoff: atSeconds(0, 12),
		},
	}
	for _, tt := range tests {
		callTimes := func(t *testing.T, actAt time.Duration) []time.Duration {
			backend := fakeBackend[string]{latency: 2 * time.Second, results: []error{errTest}}
			r := newTestRunner[string]()
			r.Queue.Limiter = fixedBackoff[string](10 * time.Second)
			r.RetryOnAdd = tt.retryOnAdd
			r.Process = backend.call
			r.Workers = 2
			r.Queue.Add("a")
			time.AfterFunc(actAt, func() {
				for _, act := range tt.actions {
					act(r.Queue, "a")
				}
			})

			runAndStopAfter(t, r, time.Hour)
			check.Equal(t, "NumRequeues", r.Queue.NumRequeues("a"), 0)
			return backend.starts
		}
		check.Bubble(t, tt.name+" during the attempt", func(t *testing.T) {
			check.Equal(t, "call times", callTimes(t, time.Second), tt.wantInAttempt)
		})
		check.Bubble(t, tt.name+" during the backoff", func(t *testing.T) {
			check.Equal(t, "call times", callTimes(t, 5*time.Second), tt.wantInBackoff)
		})
	}
}

func TestRetryAfterIsNotShortenedByAdd(t *testing.T) {
	for _, retryOnAdd := range []bool{false, true} {
		check.Bubble(t, fmt.Sprint("RetryOnAdd=", retryOnAdd), func(t *testing.T) {
			backend := fakeBackend[string]{
				latency: 2 * time.Second,
				results: []error{RetryAfter(30*time.Second, errTest)},
			}
			r := newTestRunner[string]()
			r.RetryOnAdd = retryOnAdd
			r.Process = backend.call
			r.Queue.Add("a")
			for _, at := range atSeconds(1, 2, 3, 31) {
				time.AfterFunc(at, func() { r.Queue.Add("a") })
			}

			runAndStopAfter(t, r, time.Hour)
			check.Equal(t, "call times", backend.starts, atSeconds(0, 32))
		})
	}
}

func TestRunnerKeepsPriorityUntilSuccess(t *testing.T) {
	tests := []struct {
		name   string
		result error
	}{
		{name: "ordinary error", result: errTest},
		{name: "RetryAfter", result: RetryAfter(time.Second, nil)},
	}
	for _, tt := range tests {
		check.Bubble(t, tt.name, func(t *testing.T) {
			backend := fakeBackend[string]{latency: 2 * time.Second, results: []error{tt.result}}
			r := newTestRunner("a", "b")
			r.Process = backend.call
			r.Queue.AddWithPriority("urgent", 1)

			runToSuccess(t, r)
			check.Equal(t, "items", backend.args, []string{"urgent", "a", "urgent", "b"})
		})
	}
}

func TestRunnerAcceptsExtremeBackoffs(t *testing.T) {
	tests := []struct {
		name       string
		backoff    time.Duration
		retryOnAdd bool
		wantStarts []time.Duration
	}{
		{name: "minimum", backoff: math.MinInt64, wantStarts: atSeconds(0, 0)},
		{name: "maximum", backoff: math.MaxInt64, wantStarts: atSeconds(0)},
		{name: "negative, RetryOnAdd", backoff: -1, retryOnAdd: true, wantStarts: atSeconds(0, 0)},
	}
	for _, tt := range tests {
		check.Bubble(t, tt.name, func(t *testing.T) {
			backend := fakeBackend[string]{results: []error{errTest}}
			r := newTestRunner[string]()
			r.Queue.Limiter = stubLimiter{delay: tt.backoff}
			r.RetryOnAdd = tt.retryOnAdd
			r.Process = backend.call
			r.Queue.Add("a")

			runAndStopAfter(t, r, 24*time.Hour)
			check.Equal(t, "call times", backend.starts, tt.wantStarts)
		})
	}
}

// The default controller limiter has a token bucket that all items share.
func TestRunnerChargesLimiterOnlyForRetries(t *testing.T) {
	tests := []struct {
		name        string
		result      error
		maxAttempts int
	}{
		{name: "Terminal", result: Terminal(errTest)},
		{name: "MaxAttempts", result: errTest, maxAttempts: 1},
		{name: "RetryAfter", result: RetryAfter(time.Hour, errTest)},
	}
	for _, tt := range tests {
		check.Bubble(t, tt.name, func(t *testing.T) {
			const numItems = 1000
			r := newTestRunner[int]()
			r.Queue.Limiter = typedqueue.NewDefaultControllerRateLimiter[int]()
			r.Process = alwaysReturn[int](tt.result)
			r.MaxAttempts = tt.maxAttempts
			r.Queue.AddAll(numberedItems(numItems)...)
			runAndStopAfter(t, r, time.Millisecond)

			backend := fakeBackend[int]{results: []error{errTest}}
			next := &Runner[int]{Queue: r.Queue, Process: backend.call, Logger: discardLogger}
			r.Queue.Add(numItems)
			runAndStopAfter(t, next, time.Minute)

			want := []time.Duration{time.Millisecond, 6 * time.Millisecond}
			check.Equal(t, "call times", backend.starts, want)
		})
	}
}

// Without jitter, all retries would arrive in the same second of each minute,
// and the server would reject most of them.
func TestRunnerSpreadsRetriesAfterLongOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const outage = 2 * time.Minute
		serverCapacity := rate.NewLimiter(50, 50)
		r := newTestRunner[int]()
		r.Queue.Limiter = nil // use the default backoff
		r.Workers = 8
		r.Process = func(context.Context, int) error {
			if check.Elapsed() < outage || !serverCapacity.Allow() {
				return errTest
			}
			return nil
		}
		r.Queue.AddAll(numberedItems(1000)...)

		runToSuccess(t, r)
		if got, limit := check.Elapsed()-outage, 2*time.Minute; got > limit {
			t.Errorf("recovery took %v, want at most %v", got, limit)
		}
	})
}

func TestRunnerIgnoresResultOfCanceledItem(t *testing.T) {
	tests := []struct {
		name   string
		result error
	}{
		{name: "success", result: nil},
		{name: "ordinary error", result: errTest},
		{name: "Terminal", result: Terminal(errTest)},
		{name: "RetryAfter", result: RetryAfter(time.Second, errTest)},
		{name: "RequeueAfter", result: RequeueAfter(time.Second)},
		{name: "immediate RequeueAfter", result: RequeueAfter(0)},
	}
	for _, tt := range tests {
		check.Bubble(t, tt.name, func(t *testing.T) {
			backend := fakeBackend[string]{latency: 2 * time.Second, results: []error{tt.result}}
			r := newTestRunner("a")
			r.Process = backend.call
			failures := recordFailures(r)
			time.AfterFunc(time.Second, func() { r.Queue.Cancel("a") })

			runToSuccess(t, r)
			checkFailures(t, failures(), nil)
			check.Equal(t, "Stats", r.Queue.Stats(), Stats{Adds: 1, Completed: 1})
			check.Equal(t, "NumRequeues", r.Queue.NumRequeues("a"), 0)
		})
	}
}

// Code that is ported from client-go may arrange its own retry and return nil.
// A backoff that doubles from 5ms allows 14 attempts in a minute.
func TestAddRateLimitedFromProcessKeepsBackingOff(t *testing.T) {
	results := map[string]error{"nil": nil, "RequeueAfter": RequeueAfter(0)}
	for name, result := range results {
		check.Bubble(t, name, func(t *testing.T) {
			r := newTestRunner[string]()
			r.Queue.Limiter = typedqueue.NewDefaultControllerRateLimiter[string]()
			r.Process = func(_ context.Context, item string) error {
				r.Queue.AddRateLimited(item)
				return result
			}
			r.Queue.Add("a")

			runAndStopAfter(t, r, time.Minute)
			check.Equal(t, "Completed", r.Queue.Stats().Completed, 14)
			check.Equal(t, "Succeeded", r.Queue.Stats().Succeeded, 0)
		})
	}
}

// Discards.

func TestAddRateLimitedDoesNotAffectLaterAttempts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[string]{results: []error{errTest}}
		r := newTestRunner[string]()
		r.Process = backend.call
		r.OnFailure = func(f Failure[string]) { r.Queue.AddRateLimited(f.Item) }
		addAndFail(t, r.Queue, "a") // with Get and Done

		runToSuccess(t, r)
		check.Equal(t, "Succeeded", r.Queue.Stats().Succeeded, 1)
		checkFailureCount(t, r.Queue, "a", 0)
	})
}

func TestTwentyAttemptsOutlastAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const numItems, numBad = 10_000, 10
		r := newTestRunner[int]()
		r.Queue.Limiter = nil // use the default backoff
		r.MaxAttempts = 20
		callsInOutage := 0
		r.Process = func(_ context.Context, item int) error {
			if check.Elapsed() < 5*time.Minute {
				callsInOutage++
				return errDiskFull
			}
			if item < numBad {
				return errTest
			}
			return nil
		}
		r.Queue.AddAll(numberedItems(numItems)...)

		check.ErrorIs(t, "RunUntilIdle()", r.RunUntilIdle(t.Context()), errTest)
		check.Equal(t, "Discarded", r.Queue.Stats().Discarded, numBad)
		check.Between(t, "calls during the outage", callsInOutage, 11*numItems, 13*numItems)
	})
}

func TestMaxAttemptsDoesNotRelyOnTheLimiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner[string]()
		r.Queue.Limiter = stubLimiter{delay: time.Second}
		r.Process = alwaysReturn[string](errTest)
		r.MaxAttempts = 2
		r.Queue.Add("a")

		runAndStopAfter(t, r, time.Minute)
		check.Equal(t, "Completed", r.Queue.Stats().Completed, 2)
	})
}

func TestDiscardedItemCoolsDownBeforeNextAttempt(t *testing.T) {
	tests := []struct {
		name       string
		result     error
		retryOnAdd bool
		addEarly   bool // add from Process rather than from OnFailure
	}{
		{name: "after MaxAttempts", result: errTest},
		{name: "after Terminal", result: Terminal(errTest)},
		{name: "after MaxAttempts, RetryOnAdd", result: errTest, retryOnAdd: true},
		{name: "before MaxAttempts", result: errTest, addEarly: true},
		{name: "before Terminal", result: Terminal(errTest), addEarly: true},
		{name: "before MaxAttempts, RetryOnAdd", result: errTest, addEarly: true, retryOnAdd: true},
	}
	for _, tt := range tests {
		check.Bubble(t, tt.name, func(t *testing.T) {
			backend := fakeBackend[string]{results: []error{tt.result, tt.result}}
			r := newTestRunner[string]()
			r.Queue.Limiter = fixedBackoff[string](0)
			r.RetryOnAdd = tt.retryOnAdd
			r.MaxAttempts = 1
			r.Process = func(ctx context.Context, item string) error {
				err := backend.call(ctx, item)
				if err != nil && tt.addEarly {
					r.Queue.Add(item)
				}
				return err
			}
			if !tt.addEarly {
				r.OnFailure = func(f Failure[string]) { r.Queue.Add(f.Item) }
			}
			r.Queue.Add("a")

			runToSuccess(t, r)
			check.Equal(t, "call times", backend.starts, atSeconds(0, 1, 2))
		})
	}
}

func TestDiscardDoesNotShortenBackoffOfAddRateLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[string]{latency: 2 * time.Second, results: []error{Terminal(errTest)}}
		r := newTestRunner[string]()
		r.Queue.Limiter = fixedBackoff[string](10 * time.Second)
		r.RetryOnAdd = true
		r.Process = backend.call
		r.Queue.Add("a")
		time.AfterFunc(time.Second, func() { r.Queue.AddRateLimited("a") })

		runToSuccess(t, r)
		check.Equal(t, "call times", backend.starts, atSeconds(0, 11))
	})
}

func TestAddDuringDiscardedAttemptWaitsForBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[string]{latency: 2 * time.Second, results: []error{Terminal(errTest)}}
		r := newTestRunner[string]()
		r.Queue.Limiter = fixedBackoff[string](10 * time.Second)
		r.Process = backend.call
		r.Queue.Add("a")
		time.AfterFunc(time.Second, func() { r.Queue.Add("a") })

		runToSuccess(t, r)
		check.Equal(t, "call times", backend.starts, atSeconds(0, 12))
	})
}

// Periodic work.

func TestRequeueAfterIsDroppedIfItemIsReadySooner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[string]{
			latency: 2 * time.Second,
			results: []error{RequeueAfter(10 * time.Second), RequeueAfter(time.Minute)},
		}
		r := newTestRunner("a")
		r.Process = backend.call
		time.AfterFunc(time.Second, func() { r.Queue.Add("a") })   // during the first attempt
		time.AfterFunc(5*time.Second, func() { r.Queue.Add("a") }) // after the second

		runAndStopAfter(t, r, time.Hour)
		check.Equal(t, "call times", backend.starts, atSeconds(0, 2, 5))
	})
}

func TestCancelEndsPeriodicWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q Queue[string]
		addAndRun(&q, RequeueAfter(time.Minute), "a")

		check.Equal(t, "Cancel()", q.Cancel("a"), true)
		check.Advance(time.Hour)
		checkNoDelivery(t, &q)
	})
}

func TestRequeueAfterAndAddAfterAreIndependent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[string]{results: []error{RequeueAfter(time.Second)}}
		r := newTestRunner("a")
		r.Process = backend.call
		r.Queue.AddAfter("a", time.Minute)

		runAndStopAfter(t, r, time.Hour)
		check.Equal(t, "call times", backend.starts, atSeconds(0, 1, 60))
	})
}

// The items overload the worker, and half of them start out urgent.
func TestRequeueAfterDoesNotKeepPriority(t *testing.T) {
	const numItems, rounds = 200, 18
	for _, period := range []time.Duration{0, time.Minute} {
		check.Bubble(t, period.String(), func(t *testing.T) {
			r := newTestRunner[int]()
			for item := range numItems {
				r.Queue.AddWithPriority(item, item%2)
			}
			var attempts [2]int
			r.Process = func(_ context.Context, item int) error {
				attempts[item%2]++
				time.Sleep(time.Second)
				return RequeueAfter(period)
			}

			runAndStopAfter(t, r, numItems*rounds*time.Second-time.Millisecond)
			const half = numItems * rounds / 2
			check.Equal(t, "attempts by initial priority", attempts, [2]int{half, half})
		})
	}
}

func TestFinishingDoesNotRepeatPeriodicWork(t *testing.T) {
	for name, finish := range finishMethods {
		check.Bubble(t, name, func(t *testing.T) {
			r := newTestRunner[string]()
			for i := range 100 {
				r.Queue.Add(strconv.Itoa(i))
			}
			r.Process = func(context.Context, string) error {
				time.Sleep(time.Second)
				return RequeueAfter(time.Minute)
			}

			finish(t, r)
			check.Equal(t, "end of the run", check.Elapsed(), 100*time.Second)
		})
	}
}

// This test runs in real time, so that the interval can end while the later
// workers are still being started.
func TestRunUntilIdleDoesNotRepeatPeriodicWorkWhileStarting(t *testing.T) {
	for range 20 {
		var calls atomic.Int64
		r := newTestRunner("a")
		r.Workers = 1000
		r.Process = func(context.Context, string) error {
			calls.Add(1)
			return RequeueAfter(time.Nanosecond)
		}

		check.ErrorIs(t, "RunUntilIdle()", r.RunUntilIdle(t.Context()), nil)
		check.Equal(t, "calls", calls.Load(), 1)
		r.Queue.ShutDown()
	}
}

func TestPeriodicWorkResumesAfterFinishing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[string]{latency: time.Minute, results: []error{RequeueAfter(time.Second)}}
		r := newTestRunner("periodic", "other")
		r.Process = backend.call

		runToSuccess(t, r)
		synctest.Wait()
		checkDeliveryOrder(t, r.Queue, "periodic")
	})
}

func TestPeriodicWorkIsNotRemainingAfterGracePeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner("periodic", "slow")
		r.GracePeriod = time.Hour
		r.Process = func(_ context.Context, item string) error {
			if item == "slow" {
				time.Sleep(time.Minute)
			}
			return RequeueAfter(time.Second)
		}
		check.ErrorIs(t, "RunUntilIdle()", r.RunUntilIdle(stopAfter(t, 10*time.Second)), nil)
	})
}
