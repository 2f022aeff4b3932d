package worker

import (
	"context"
	"math"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"example.com/typedqueue"
	"example.com/typedqueue/internal/check"
)

// Each subtest is a row of "Differences from RateLimitingQueue" in
// docs/guide.md, in order.
func TestDifferencesFromRateLimitingQueue(t *testing.T) {
	const backoff = time.Minute
	row := func(name string, f func(t *testing.T, plain *plainQueue, q *Queue[string])) {
		check.Bubble(t, name, func(t *testing.T) {
			plain := &plainQueue{Limiter: fixedBackoff[string](backoff)}
			defer plain.ShutDown()
			q := &Queue[string]{Limiter: fixedBackoff[string](backoff)}
			defer q.ShutDown()
			f(t, plain, q)
		})
	}

	row("item in backoff", func(t *testing.T, plain *plainQueue, q *Queue[string]) {
		plain.AddRateLimited("a")
		plain.ShutDownWithDrain()
		check.Equal(t, "duration of the plain queue's drain", check.Elapsed(), 0)

		q.Capacity = 1
		q.AddRateLimited("a")
		check.ErrorIs(t, "TryAdd()", q.TryAdd("b"), ErrFull)
		check.Equal(t, "Remaining()", q.Remaining(), []string{"a"})
		go completeNext(q)
		q.Drain(t.Context())
		check.Equal(t, "duration of Drain", check.Elapsed(), backoff)
	})

	row("Add and AddRateLimited", func(t *testing.T, plain *plainQueue, q *Queue[string]) {
		addFirst := func(q eitherQueue) []time.Duration {
			q.Add("a")
			q.AddRateLimited("a")
			return attemptTimes(q)
		}
		addLast := func(q eitherQueue) []time.Duration {
			q.AddRateLimited("a")
			q.Add("a")
			return attemptTimes(q)
		}
		checkBoth(t, plain, q, addFirst, []time.Duration{0, backoff}, []time.Duration{0})
		checkBoth(t, plain, q, addLast, []time.Duration{0, backoff}, []time.Duration{0})
	})

	row("AddAfter and AddRateLimited", func(t *testing.T, plain *plainQueue, q *Queue[string]) {
		const later = 2 * backoff
		scenario := func(q eitherQueue) []time.Duration {
			q.AddAfter("a", later)
			q.AddRateLimited("a")
			return attemptTimes(q)
		}
		checkBoth(t, plain, q, scenario, []time.Duration{backoff}, []time.Duration{backoff, later})
	})

	row("AddRateLimited after a shutdown", func(t *testing.T, plain *plainQueue, q *Queue[string]) {
		failures := func(q eitherQueue) int {
			q.ShutDown()
			q.AddRateLimited("a")
			return q.NumRequeues("a")
		}
		checkBoth(t, plain, q, failures, 1, 0)
	})

	row("Limiter", func(t *testing.T, plain *plainQueue, q *Queue[string]) {
		plain.Limiter = funcLimiter{when: func() { plain.Add("from the Limiter") }}
		plain.AddRateLimited("a")
		check.Equal(t, "Len() of the plain queue", plain.Len(), 1)

		locked := false
		q.Limiter = funcLimiter{when: func() {
			locked = !q.mu.TryLock()
			if !locked {
				q.mu.Unlock()
			}
		}}
		q.AddRateLimited("a")
		check.Equal(t, "whether Queue was locked", locked, true)
	})

	row("GetContext canceled as an item arrives", func(t *testing.T, plain *plainQueue, q *Queue[string]) {
		delivered := func(q eitherQueue) string {
			ctx := &justCanceledContext{Context: context.Background()}
			result := make(chan string)
			go func() {
				item, _ := q.GetContext(ctx)
				result <- item
			}()
			synctest.Wait()

			ctx.canceled.Store(true)
			q.Add("a")
			return <-result
		}
		checkBoth(t, plain, q, delivered, "a", "")
	})

	row("NaN item", func(t *testing.T, _ *plainQueue, _ *Queue[string]) {
		var plain typedqueue.RateLimitingQueue[float64]
		check.Panics(t, "NaN", func() { plain.Add(math.NaN()) })
		check.Panics(t, "NaN", func() { plain.Forget(math.NaN()) })
		check.Panics(t, "NaN", func() { plain.NumRequeues(math.NaN()) })
		check.Equal(t, "panic of the plain queue's Done", check.PanicValue(func() { plain.Done(math.NaN()) }), nil)

		var q Queue[float64]
		check.Panics(t, "NaN", func() { q.Add(math.NaN()) })
		check.Panics(t, "NaN", func() { q.Done(math.NaN()) })
	})

	row("memory after a burst", func(t *testing.T, plain *plainQueue, q *Queue[string]) {
		// Retaining even one pointer per item would exceed the limit.
		const numItems, maxBytes = 30_000, 200 << 10
		items := distinctItems(numItems)
		keepsMemory := func(q eitherQueue) bool {
			baseline := liveHeapBytes()
			for _, item := range items {
				q.Add(item)
			}
			for range items {
				item, _ := q.GetContext(t.Context())
				q.Done(item)
			}
			return liveHeapBytes()-baseline > maxBytes
		}
		checkBoth(t, plain, q, keepsMemory, true, false)
		runtime.KeepAlive(items)
	})

	row("monitoring", func(t *testing.T, plain *plainQueue, q *Queue[string]) {
		metrics := new(retryCounter)
		plain.Metrics = metrics
		for _, q := range []eitherQueue{plain, q} {
			q.AddAfter("a", time.Hour)
			q.AddRateLimited("b")
		}
		check.Equal(t, "calls to Metrics.Retried", metrics.retries, 2)
		check.Equal(t, "Stats().Retries", q.Stats().Retries, 1)
	})
}

type plainQueue = typedqueue.RateLimitingQueue[string]

// An eitherQueue is a *plainQueue or a *Queue.
type eitherQueue interface {
	Add(item string)
	AddAfter(item string, delay time.Duration)
	AddRateLimited(item string)
	GetContext(ctx context.Context) (string, error)
	Done(item string)
	NumRequeues(item string) int
	ShutDown()
}

// checkBoth runs scenario on each queue and checks its result.
func checkBoth[R any](t *testing.T, plain, q eitherQueue, scenario func(eitherQueue) R, wantPlain, want R) {
	t.Helper()
	check.Equal(t, "result for RateLimitingQueue", scenario(plain), wantPlain)
	check.Equal(t, "result for Queue", scenario(q), want)
}

// attemptTimes processes q for an hour, and returns how long after the call each
// attempt started.
func attemptTimes(q eitherQueue) []time.Duration {
	ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
	defer cancel()

	var times []time.Duration
	start := time.Now()
	for {
		item, err := q.GetContext(ctx)
		if err != nil {
			return times
		}
		times = append(times, time.Since(start))
		q.Done(item)
	}
}

// A funcLimiter calls a function from When, and delays items for an hour.
type funcLimiter struct {
	stubLimiter
	when func()
}

func (l funcLimiter) When(string) time.Duration {
	l.when()
	return time.Hour
}

// A justCanceledContext can be canceled without waking anyone. It stands for
// the moment after a cancellation and before the goroutines that it wakes run.
type justCanceledContext struct {
	context.Context
	canceled atomic.Bool
}

func (c *justCanceledContext) Err() error {
	if c.canceled.Load() {
		return context.Canceled
	}
	return nil
}

// A retryCounter is a typedqueue.Metrics that counts the calls to Retried.
type retryCounter struct{ retries int }

func (c *retryCounter) Added(string)    {}
func (c *retryCounter) Started(string)  {}
func (c *retryCounter) Finished(string) {}
func (c *retryCounter) Retried(string)  { c.retries++ }
