package typedqueue_test

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp/cmpopts"
	"pgregory.net/rapid"

	"example.com/typedqueue"
	"example.com/typedqueue/internal/check"
)

// This file states when an item is delivered after a delay or a failure.

// A scheduled item becomes ready exactly when it is due. Of several requests,
// the earliest wins and causes the only addition.
func TestPropertyEarliestRequestWins(t *testing.T) {
	checkProperty(t, earliestRequestWins)
}

func earliestRequestWins(t *rapid.T) {
	rapid.SyncTest(t, func(t *rapid.T) {
		var q typedqueue.DelayingQueue[int]
		due := make(map[int]time.Duration)

		t.Repeat(map[string]func(*rapid.T){
			"AddAfter": func(t *rapid.T) {
				item, delay := drawItem(t), time.Second+drawDelay(t, "delay")
				q.AddAfter(item, delay)
				if at := check.Elapsed() + delay; due[item] == 0 || at < due[item] {
					due[item] = at
				}
			},
			"Sleep": func(t *rapid.T) {
				check.Advance(time.Second - time.Nanosecond)
				requireEqual(t, "items that are ready early", q.Len(), 0)
				check.Advance(time.Nanosecond)

				for range q.Len() {
					item := processNextOrSkip(t, &q.Queue)
					requireEqual(t, "time of delivery", check.Elapsed(), due[item])
					delete(due, item)
				}
				for item := range numSimItems {
					if due[item] == check.Elapsed() {
						t.Fatalf("item %d is due at %v but not ready", item, due[item])
					}
				}
			},
		})
	})
}

// However often an item fails, a limiter's delay never decreases, overflows or
// exceeds its maximum. Forget resets it, and other items have no effect on it.
func TestPropertyBackoffNeverDecreases(t *testing.T) {
	checkProperty(t, backoffNeverDecreases)
}

func backoffNeverDecreases(t *rapid.T) {
	base := time.Duration(rapid.Int64Min(0).Draw(t, "base"))
	limit := time.Duration(rapid.Int64Min(int64(base)).Draw(t, "limit"))
	exponential := typedqueue.NewItemExponentialFailureRateLimiter[int]
	limiters := map[string]typedqueue.RateLimiter[int]{
		"exponential": exponential(base, limit),
		"fast, slow":  typedqueue.NewItemFastSlowRateLimiter[int](base, limit, 3),
		"max of":      typedqueue.NewMaxOfRateLimiter(exponential(base, limit), fixedBackoff(base)),
		"max wait":    typedqueue.NewWithMaxWaitRateLimiter(exponential(base, math.MaxInt64), limit),
	}
	limiter := limiters[rapid.SampledFrom(slices.Sorted(maps.Keys(limiters))).Draw(t, "limiter")]

	failures := make(map[int]int)
	last := make(map[int]time.Duration)
	t.Repeat(map[string]func(*rapid.T){
		"When": func(t *rapid.T) {
			item := drawItem(t)
			for range rapid.IntRange(1, 100).Draw(t, "failures") {
				delay := limiter.When(item)
				failures[item]++
				if failures[item] == 1 {
					requireEqual(t, "first delay", delay, base)
				}
				if delay < last[item] || delay > limit {
					t.Fatalf("delay %d is %v, want %v to %v", failures[item], delay, last[item], limit)
				}
				last[item] = delay
			}
			requireEqual(t, "NumRequeues()", limiter.NumRequeues(item), failures[item])
		},
		"Forget": func(t *rapid.T) {
			item := drawItem(t)
			limiter.Forget(item)
			delete(failures, item)
			delete(last, item)
		},
	})
}

// Without a Limiter, the queue counts failures itself. Its nominal backoff
// doubles from a second to a minute, and the actual one is at least half of it.
func TestPropertyDefaultBackoffDoubles(t *testing.T) {
	checkProperty(t, defaultBackoffDoubles)
}

func defaultBackoffDoubles(t *rapid.T) {
	rapid.SyncTest(t, func(t *rapid.T) {
		var q typedqueue.RateLimitingQueue[int]
		const item = 1
		failures, nominal := 0, time.Second
		jittered := false

		t.Repeat(map[string]func(*rapid.T){
			"Fail": func(t *rapid.T) {
				for range rapid.IntRange(1, persistentFailures).Draw(t, "failures") {
					q.AddRateLimited(item)
					check.Advance(nominal/2 - time.Nanosecond)
					requireEqual(t, "Len() before half of the backoff", q.Len(), 0)
					check.Advance(nominal / 2)
					jittered = jittered || q.Len() > 0
					check.Advance(time.Nanosecond)
					requireEqual(t, "Len() after the backoff", q.Len(), 1)

					processNextOrSkip(t, &q.Queue)
					failures++
					nominal = min(2*nominal, time.Minute)
				}
			},
			"Forget": func(*rapid.T) {
				q.Forget(item)
				failures, nominal = 0, time.Second
			},
			"": func(t *rapid.T) { // after each of the others
				requireEqual(t, "NumRequeues()", q.NumRequeues(item), failures)
				persistent := q.Stats().PersistentlyFailing > 0
				requireEqual(t, "whether it is persistently failing", persistent, failures >= persistentFailures)
			},
		})
		if q.Stats().Retries > 1 && !jittered {
			t.Fatalf("no backoff was shorter than the nominal one")
		}
	})
}

// The result of a Runner's attempt decides how it is counted, when the next one
// starts, and how far an addition can bring that forward.
func TestPropertyResultDecidesNextAttempt(t *testing.T) {
	checkModel(t, resultDecidesNextAttempt)
}

func resultDecidesNextAttempt(t *rapid.T) {
	rapid.SyncTest(t, func(t *rapid.T) {
		const item = 1
		q := new(typedqueue.RateLimitingQueue[int])
		q.Limiter = typedqueue.NewItemExponentialFailureRateLimiter[int](time.Second, maxSimDelay)
		m := &retryModel{
			retryOnAdd:  rapid.Bool().Draw(t, "RetryOnAdd"),
			maxAttempts: rapid.IntRange(0, 4).Draw(t, "MaxAttempts"),
			next:        never,
		}
		results := make(chan error, 1)
		r := typedqueue.Runner[int]{
			Queue:       q,
			RetryOnAdd:  m.retryOnAdd,
			MaxAttempts: m.maxAttempts,
			Logger:      slog.New(slog.DiscardHandler),
			Process: func(ctx context.Context, _ int) error {
				select {
				case err := <-results:
					return err
				case <-ctx.Done():
					return nil
				}
			},
		}
		go r.Run(t.Context())

		finish := func(t *rapid.T, result error) {
			if !m.processing {
				t.SkipNow()
			}
			results <- result
			m.finish(result)
		}
		t.Repeat(map[string]func(*rapid.T){
			"Add": func(*rapid.T) {
				q.Add(item)
				m.request(0)
			},
			"AddRateLimited": func(*rapid.T) {
				q.AddRateLimited(item)
				m.addRateLimited()
			},
			"Cancel": func(*rapid.T) {
				q.Cancel(item)
				m.cancel()
			},
			"Done": func(t *rapid.T) { // the Runner ends its own attempts
				q.Done(item)
				m.counters.UnmatchedDones++
			},
			"Succeed":  func(t *rapid.T) { finish(t, nil) },
			"Fail":     func(t *rapid.T) { finish(t, errTest) },
			"Terminal": func(t *rapid.T) { finish(t, typedqueue.Terminal(errTest)) },
			"RetryAfter": func(t *rapid.T) {
				finish(t, typedqueue.RetryAfter(time.Second+drawDelay(t, "delay"), errTest))
			},
			"RequeueAfter": func(t *rapid.T) { finish(t, typedqueue.RequeueAfter(drawDelay(t, "delay"))) },
			"Sleep":        func(*rapid.T) { time.Sleep(time.Second) },
			"": func(t *rapid.T) { // after each of the others
				synctest.Wait()
				m.startIfDue()
				requireSameRetries(t, q, item, m)
			},
		})
	})
}

func requireSameRetries(t *rapid.T, q *typedqueue.RateLimitingQueue[int], item int, m *retryModel) {
	want := m.counters
	want.Failing = min(m.failures, 1)
	var wantHeld, wantScheduled []typedqueue.WaitingItem[int]
	switch dueIn := m.next - check.Elapsed(); {
	case m.processing:
		want.Processing = 1
	case m.periodic:
		want.Scheduled = 1
		wantScheduled = append(wantScheduled, typedqueue.WaitingItem[int]{Item: item, DueIn: dueIn})
	case m.next != never:
		want.Held = 1
		wantHeld = append(wantHeld, typedqueue.WaitingItem[int]{Item: item, DueIn: dueIn, Failures: m.failures, Err: m.err})
	}

	snapshot := q.Snapshot(1)
	requireEqual(t, "whether an attempt is in flight", len(snapshot.Processing) > 0, m.processing)
	requireEqual(t, "held items", snapshot.Held, wantHeld, cmpopts.EquateErrors())
	requireEqual(t, "scheduled items", snapshot.Scheduled, wantScheduled)
	requireEqual(t, "NumRequeues()", q.NumRequeues(item), m.failures)

	got := q.Stats()
	got.Adds, got.Deduplicated, got.PersistentlyFailing = 0, 0, 0 // see queueModel
	requireEqual(t, "Stats()", got, want)
}

const never time.Duration = math.MaxInt64

// A retryModel follows one item of a Runner that always has a worker for it.
type retryModel struct {
	retryOnAdd  bool
	maxAttempts int

	processing bool
	retried    bool          // AddRateLimited was called during this attempt
	canceled   bool          // Cancel was called during this attempt
	next       time.Duration // when the next attempt is due, or never
	notBefore  time.Duration // no addition makes next earlier than this
	periodic   bool          // next is the result of RequeueAfter
	failures   int
	err        error // of the latest attempt
	counters   typedqueue.Stats
}

// request asks for an attempt after delay. The earliest request wins, except
// that any other request replaces a RequeueAfter.
func (m *retryModel) request(delay time.Duration) {
	if m.periodic {
		m.next, m.periodic = never, false
	}
	m.next = max(min(m.next, check.Elapsed()+delay), m.notBefore)
}

// holdFor prevents any attempt for d.
func (m *retryModel) holdFor(d time.Duration) {
	m.notBefore = max(m.notBefore, check.Elapsed()+d)
	m.next = max(m.next, m.notBefore)
}

func (m *retryModel) startIfDue() {
	if !m.processing && m.next <= check.Elapsed() {
		m.processing, m.retried = true, false
		m.next, m.periodic = never, false
	}
}

// fail counts a failure and returns its backoff.
func (m *retryModel) fail(err error) time.Duration {
	m.failures++
	m.err = err
	return doubled(time.Second, m.failures-1)
}

func (m *retryModel) cancel() {
	m.canceled = m.processing
	m.next, m.notBefore, m.periodic = never, 0, false
	m.failures, m.err = 0, nil
}

func (m *retryModel) addRateLimited() {
	if m.canceled {
		return
	}
	m.counters.Retries++
	m.retried = true
	m.request(m.fail(nil))
}

func (m *retryModel) finish(result error) {
	m.processing = false
	m.counters.Completed++

	var retryAfter *typedqueue.RetryAfterError
	var requeue *typedqueue.RequeueAfterError
	switch {
	case m.canceled:
		m.canceled = false // the result is ignored
	case errors.As(result, &retryAfter):
		m.counters.Postponed++
		m.err = result
		m.holdFor(retryAfter.Delay)
		m.request(retryAfter.Delay)
	case errors.Is(result, errTest):
		m.finishFailure(result)
	case !m.retried:
		m.counters.Succeeded++
		m.failures, m.err = 0, nil
		if errors.As(result, &requeue) && m.next == never {
			m.request(requeue.Delay)
			m.periodic = true
		}
	}
}

func (m *retryModel) finishFailure(result error) {
	backoff := m.fail(result)
	discard := result != errTest || (m.maxAttempts > 0 && m.failures >= m.maxAttempts)
	if !discard {
		m.counters.Retries++
		m.request(backoff)
	}
	if !m.retryOnAdd && m.next != never {
		m.holdFor(backoff)
	}
	if discard {
		m.counters.Discarded++
		m.failures, m.err = 0, nil
		m.holdFor(time.Second)
	}
}
