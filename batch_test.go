package typedqueue

import (
	"context"
	"fmt"
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// Batches.

func TestBatchIsWhateverIsReady(t *testing.T) {
	tests := []struct {
		name        string
		batchSize   int
		wantBatches [][]string
		wantStarts  []time.Duration
	}{
		{
			name:        "small BatchSize",
			batchSize:   2,
			wantBatches: [][]string{{"a", "b"}, {"c"}, {"late"}},
			wantStarts:  atSeconds(0, 0, 1),
		},
		{
			name:        "maximum BatchSize",
			batchSize:   math.MaxInt,
			wantBatches: [][]string{{"a", "b", "c"}, {"late"}},
			wantStarts:  atSeconds(0, 1),
		},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			var backend fakeBackend[[]string]
			r := newTestRunner("a", "b", "c")
			r.ProcessBatch = backend.call
			r.BatchSize = tt.batchSize
			r.Queue.AddAfter("late", time.Second)

			// The backend keeps the slices, so this also shows that none is reused.
			runAndStopAfter(t, r, time.Minute)
			checkEqual(t, "batches", backend.args, tt.wantBatches)
			checkEqual(t, "call times", backend.starts, tt.wantStarts)
		})
	}
}

func TestBatchObeysMaxPerGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[[]string]{latency: time.Second}
		r := newTestRunner[string]()
		r.Queue.GroupBy = func(item string) string { return item[:1] }
		r.Queue.MaxPerGroup = 2
		r.ProcessBatch = backend.call
		r.BatchSize = 10
		r.Workers = 2
		r.Queue.AddAll("a1", "a2", "a3", "b1")

		runToSuccess(t, r)
		checkEqual(t, "batches", backend.args, [][]string{{"a1", "b1", "a2"}, {"a3"}})
		checkEqual(t, "call times", backend.starts, atSeconds(0, 1))
	})
}

func TestProcessBatchMayModifyItsSlice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner("a", "b")
		r.BatchSize = 2
		r.ProcessBatch = func(_ context.Context, items []string) error {
			clear(items)
			return ItemErrors[string]{"b": Terminal(errTest)}
		}

		checkIncomplete(t, r.RunUntilIdle(t.Context()), IncompleteError[string]{
			Failed: []Failure[string]{{Item: "b", Err: errTest, Attempt: 1, Discarded: true}},
		})
	})
}

// The first two calls are unsuccessful.
func TestFailedBatchIsBisectedAndLoggedOnce(t *testing.T) {
	tests := []struct {
		name        string
		result      error
		panics      bool
		maxAttempts int
		wantSizes   []int
	}{
		{name: "ordinary error", result: errTest, wantSizes: []int{8, 4, 4, 2, 2}},
		{name: "panic", result: errTest, panics: true, wantSizes: []int{8, 4, 4, 2, 2}},
		{name: "last attempt", result: errTest, maxAttempts: 3, wantSizes: []int{8, 4, 4, 1, 1, 1, 1}},
		{name: "RetryAfter", result: RetryAfter(time.Minute, errTest), wantSizes: []int{8, 8, 8}},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			backend := fakeBackend[[]int]{results: []error{tt.result, tt.result}}
			r := newTestRunner[int]()
			r.Queue.Limiter = nil // the default backoff has jitter
			r.Workers = 4
			r.BatchSize = 8
			r.MaxAttempts = tt.maxAttempts
			r.ProcessBatch = func(ctx context.Context, items []int) error {
				err := backend.call(ctx, items)
				if err != nil && tt.panics {
					panic(err)
				}
				return err
			}
			log := recordRunnerLog(r)
			r.Queue.AddAll(numberedItems(r.BatchSize)...)

			runToSuccess(t, r)
			checkEqual(t, "batch sizes", batchSizes(backend.args), tt.wantSizes)
			checkEqual(t, "number of log lines", len(log.lines()), 2)
		})
	}
}

func TestBadItemDoesNotTakeItsBatchWithIt(t *testing.T) {
	tests := []struct {
		maxAttempts   int
		wantSucceeded uint64
		wantDiscarded uint64
	}{
		{maxAttempts: 0, wantSucceeded: 99},
		{maxAttempts: 1, wantDiscarded: 100}, // there is no retry to bisect
		{maxAttempts: 2, wantSucceeded: 99, wantDiscarded: 1},
		{maxAttempts: 5, wantSucceeded: 99, wantDiscarded: 1},
	}
	for _, tt := range tests {
		runInBubble(t, fmt.Sprint("MaxAttempts=", tt.maxAttempts), func(t *testing.T) {
			r := newTestRunner(numberedItems(100)...)
			r.BatchSize = 100
			r.MaxAttempts = tt.maxAttempts
			r.ProcessBatch = func(_ context.Context, items []int) error {
				if slices.Contains(items, 0) {
					return errTest
				}
				return nil
			}

			runAndStopAfter(t, r, time.Hour)
			checkEqual(t, "Succeeded", r.Queue.Stats().Succeeded, tt.wantSucceeded)
			checkEqual(t, "Discarded", r.Queue.Stats().Discarded, tt.wantDiscarded)
		})
	}
}

func TestBatchWideErrorDiscardsOnlyAnItemThatWasAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[[]string]{results: []error{
			ItemErrors[string]{"a": errTest, "b": errTest}, errTest, errTest,
		}}
		r := newTestRunner("a", "b")
		r.ProcessBatch = backend.call
		r.BatchSize = 2
		r.MaxAttempts = 2

		checkIncomplete(t, r.RunUntilIdle(t.Context()), IncompleteError[string]{
			Failed: []Failure[string]{{Item: "a", Err: errTest, Attempt: 3, Discarded: true}},
		})
		checkEqual(t, "batches", backend.args, [][]string{{"a", "b"}, {"a", "b"}, {"a"}, {"b"}})
	})
}

func TestBisectedItemJoinsNoLargerBatchUntilItSucceeds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[[]string]{results: []error{errTest}}
		r := newTestRunner("old")
		r.ProcessBatch = backend.call
		r.BatchSize = 2
		r.Queue.AddAfter("new", time.Second) // due together with the retry
		runToSuccess(t, r)

		r.Queue.AddAll("new", "old")
		runToSuccess(t, r)
		checkEqual(t, "batches", backend.args, [][]string{{"old"}, {"new"}, {"old"}, {"new", "old"}})
	})
}

func TestBatchesGrowAgainAfterOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner(numberedItems(1000)...)
		r.BatchSize = 20
		var sizes []int // of the batches that succeed
		r.ProcessBatch = func(_ context.Context, items []int) error {
			if elapsed() < time.Minute {
				return errTest
			}
			sizes = append(sizes, len(items))
			return nil
		}

		runToSuccess(t, r)
		checkEqual(t, "first batch size", sizes[0], 1)
		checkEqual(t, "largest batch size", slices.Max(sizes), 20)
	})
}

func TestBatchCountsFailuresPerItem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[[]string]{results: []error{
			ItemErrors[string]{"old": errTest},
			ItemErrors[string]{"old": errTest, "new": errTest},
		}}
		r := newTestRunner("old")
		r.ProcessBatch = backend.call
		r.BatchSize = 2
		r.MaxAttempts = 2
		r.Queue.AddAfter("new", time.Second) // due together with the retry

		checkIncomplete(t, r.RunUntilIdle(t.Context()), IncompleteError[string]{
			Failed: []Failure[string]{{Item: "old", Err: errTest, Attempt: 2, Discarded: true}},
		})
		checkEqual(t, "batches", backend.args, [][]string{{"old"}, {"new", "old"}, {"new"}})
	})
}

func TestInterruptedBatchKeepsItsSuccesses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner("a", "b")
		r.BatchSize = 2
		r.MaxAttempts = 1
		r.ProcessBatch = func(ctx context.Context, _ []string) error {
			return ItemErrors[string]{"b": blockUntilDone(ctx)}
		}

		err := r.RunUntilIdle(stopAfter(t, time.Second))
		checkIncomplete(t, err, IncompleteError[string]{Remaining: []string{"b"}, Cause: errStopped})
	})
}

func TestItemsThatFailInOneCallAreRetriedTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner[int]()
		r.Queue.Limiter = nil // the default backoff has jitter
		r.BatchSize = 500
		calls := 0
		r.ProcessBatch = func(_ context.Context, items []int) error {
			calls++
			if elapsed() >= 10*time.Second {
				return nil
			}
			errs := make(ItemErrors[int])
			for _, item := range items {
				errs[item] = errTest
			}
			return errs
		}
		r.Queue.AddAll(numberedItems(r.BatchSize)...)

		runToSuccess(t, r)
		checkBetween(t, "number of calls", calls, 5, 6)
	})
}

// BatchWait.

func TestIdleWorkersDoNotSplitABatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[[]int]{latency: 2 * time.Millisecond}
		r := newTestRunner[int]()
		r.ProcessBatch = backend.call
		r.Workers = 8
		r.BatchSize = 200
		r.BatchWait = time.Second
		go func() {
			for item := range 2000 {
				r.Queue.Add(item)
				time.Sleep(time.Millisecond)
			}
		}()

		runAndStopAfter(t, r, time.Minute)
		checkEqual(t, "batch sizes", batchSizes(backend.args), slices.Repeat([]int{200}, 10))
	})
}

// BatchWait is ten seconds. The item "a" arrives at 1s, and the action follows
// at 2s.
func TestBatchWaitsUntilItIsFullOrDue(t *testing.T) {
	type queue = *RateLimitingQueue[string]
	tests := []struct {
		name      string
		capacity  int
		action    func(queue)
		wantBatch []string
		wantStart time.Duration
	}{
		{
			name:      "partial batch",
			action:    func(q queue) { q.AddAll("a", "b") },
			wantBatch: []string{"a", "b"},
			wantStart: 11 * time.Second,
		},
		{
			name:      "full batch",
			action:    func(q queue) { q.AddAll("b", "c") },
			wantBatch: []string{"a", "b", "c"},
			wantStart: 2 * time.Second,
		},
		{
			name:      "full queue",
			capacity:  2,
			action:    func(q queue) { q.Add("b") },
			wantBatch: []string{"a", "b"},
			wantStart: 2 * time.Second,
		},
		{
			name: "Cancel",
			action: func(q queue) {
				q.Cancel("a")
				q.Add("b")
			},
			wantBatch: []string{"b"},
			wantStart: 12 * time.Second,
		},
		{
			name:      "Pause",
			action:    func(q queue) { time.AfterFunc(20*time.Second, q.Pause()) },
			wantBatch: []string{"a"},
			wantStart: 22 * time.Second,
		},
		{
			name:      "ShutDown",
			action:    queue.ShutDown,
			wantBatch: []string{"a"},
			wantStart: 2 * time.Second,
		},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			var backend fakeBackend[[]string]
			r := newTestRunner[string]()
			r.Queue.Capacity = tt.capacity
			r.ProcessBatch = backend.call
			r.Workers = 2
			r.BatchSize = 3
			r.BatchWait = 10 * time.Second
			r.Queue.AddAfter("a", time.Second)
			time.AfterFunc(2*time.Second, func() { tt.action(r.Queue) })

			r.Run(stopAfter(t, time.Minute))
			checkEqual(t, "batches", backend.args, [][]string{tt.wantBatch})
			checkEqual(t, "call times", backend.starts, []time.Duration{tt.wantStart})
		})
	}
}

func TestBatchWaitEndsWithTheRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner("a")
		r.ProcessBatch = alwaysReturn[[]string](nil)
		r.Workers = 2
		r.BatchSize = 2
		r.BatchWait = math.MaxInt64

		runAndStopAfter(t, r, time.Second)
		checkEqual(t, "end of the run", elapsed(), time.Second)
		checkEqual(t, "Stats", r.Queue.Stats(), Stats{Ready: 1, Adds: 1})
	})
}

func TestGroupAtLimitDoesNotEndBatchWaitOfOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var backend fakeBackend[[]string]
		r := newTestRunner[string]()
		r.ProcessBatch = backend.call
		r.BatchSize = 10
		r.BatchWait = time.Second
		r.Queue.GroupBy = func(item string) string { return item[:1] }
		r.Queue.MaxPerGroup = 1
		addAndGet(t, r.Queue, "a1")
		r.Queue.Add("a2")
		time.AfterFunc(10*time.Second, func() { r.Queue.Add("b1") })

		runAndStopAfter(t, r, time.Minute)
		checkEqual(t, "call times", backend.starts, atSeconds(11))
	})
}
