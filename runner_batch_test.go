package typedqueue

import (
	"context"
	"errors"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp/cmpopts"
)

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

func TestBatchSizeDoesNotAffectProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var backend fakeBackend[string]
		r := newTestRunner("a", "b")
		r.Process = backend.call
		r.BatchSize = 10

		runToSuccess(t, r)
		checkEqual(t, "items", backend.args, []string{"a", "b"})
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

func TestItemErrorsAreClassifiedIndividually(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		items := []string{"absent", "nil", "failed", "terminal", "postponed", "periodic"}
		backend := fakeBackend[[]string]{results: []error{ItemErrors[string]{
			"nil":       nil,
			"failed":    errTest,
			"terminal":  Terminal(errDiskFull),
			"postponed": RetryAfter(10*time.Second, nil),
			"periodic":  RequeueAfter(20 * time.Second),
		}}}
		r := newTestRunner(items...)
		r.ProcessBatch = backend.call
		r.BatchSize = len(items)
		failures := recordFailures(r)

		runAndStopAfter(t, r, time.Hour)
		want := [][]string{items, {"failed"}, {"postponed"}, {"periodic"}}
		checkEqual(t, "batches", backend.args, want)
		checkEqual(t, "call times", backend.starts, atSeconds(0, 1, 10, 20))
		checkFailures(t, failures(), []Failure[string]{
			{Item: "failed", Err: errTest, Attempt: 1, RetryIn: time.Second},
			{Item: "terminal", Err: errDiskFull, Attempt: 1, Discarded: true},
		})
	})
}

func TestBatchResultAppliesToTheRightItems(t *testing.T) {
	type dueTimes = map[string]time.Duration
	aFailed := ItemErrors[string]{"a": errTest}
	tests := []struct {
		name       string
		result     error
		wantDue    dueTimes // when each item is attempted again
		wantFailed []string
	}{
		{name: "nil ItemErrors", result: ItemErrors[string](nil)},
		{name: "wrapped empty ItemErrors", result: wrapError(ItemErrors[string]{})},
		{
			name:       "ordinary error",
			result:     errTest,
			wantDue:    dueTimes{"a": time.Second, "b": time.Second},
			wantFailed: []string{"a", "b"},
		},
		{
			name:       "wrapped ItemErrors",
			result:     wrapError(aFailed),
			wantDue:    dueTimes{"a": time.Second},
			wantFailed: []string{"a"},
		},
		{
			name:       "Terminal around ItemErrors",
			result:     Terminal(aFailed),
			wantFailed: []string{"a", "b"},
		},
		{
			name:    "RetryAfter around ItemErrors",
			result:  RetryAfter(time.Minute, aFailed),
			wantDue: dueTimes{"a": time.Minute, "b": time.Minute},
		},
		{
			name:       "joined with ordinary error",
			result:     errors.Join(ItemErrors[string]{"a": Terminal(errTest)}, errDiskFull),
			wantDue:    dueTimes{"b": time.Second},
			wantFailed: []string{"a", "b"},
		},
		{
			name:       "joined with RetryAfter",
			result:     errors.Join(aFailed, RetryAfter(time.Minute, nil)),
			wantDue:    dueTimes{"a": time.Minute, "b": time.Minute},
			wantFailed: []string{"a"},
		},
		{
			name:       "joined with RequeueAfter",
			result:     errors.Join(RequeueAfter(time.Minute), aFailed),
			wantDue:    dueTimes{"a": time.Second, "b": time.Minute},
			wantFailed: []string{"a"},
		},
		{
			name:       "joined with other ItemErrors",
			result:     errors.Join(aFailed, ItemErrors[string]{"a": nil, "b": Terminal(errTest)}),
			wantDue:    dueTimes{"a": time.Second},
			wantFailed: []string{"a", "b"},
		},
		{
			name:       "ItemErrors of another item type",
			result:     ItemErrors[int]{0: Terminal(errTest)},
			wantDue:    dueTimes{"a": time.Second, "b": time.Second},
			wantFailed: []string{"a", "b"},
		},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			r := newTestRunner("a", "b")
			r.BatchSize = 2
			due := make(dueTimes)
			r.ProcessBatch = func(_ context.Context, items []string) error {
				if r.Queue.Stats().Completed == 0 {
					return tt.result
				}
				for _, item := range items {
					due[item] = elapsed()
				}
				return nil
			}
			var failed []string
			r.OnFailure = func(f Failure[string]) { failed = append(failed, f.Item) }

			runAndStopAfter(t, r, time.Hour)
			checkEqual(t, "second attempts", due, tt.wantDue, cmpopts.EquateEmpty())
			checkEqual(t, "failed items", failed, tt.wantFailed)
		})
	}
}

func TestUnsuccessfulBatchStaysTogetherAndIsLoggedOnce(t *testing.T) {
	tests := []struct {
		name   string
		result error
		panics bool
	}{
		{name: "ordinary error", result: errTest},
		{name: "panic", result: errTest, panics: true},
		{name: "RetryAfter", result: RetryAfter(time.Minute, errTest)},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			items := numberedItems(500)
			backend := fakeBackend[[]int]{results: []error{tt.result, tt.result}}
			r := newTestRunner[int]()
			r.Queue.Limiter = nil // the default backoff has jitter
			r.Workers = 4
			r.BatchSize = len(items)
			r.ProcessBatch = func(ctx context.Context, items []int) error {
				err := backend.call(ctx, items)
				if err != nil && tt.panics {
					panic(err)
				}
				return err
			}
			log := recordRunnerLog(r)
			r.Queue.AddAll(items...)

			runToSuccess(t, r)
			checkEqual(t, "batches", backend.args, [][]int{items, items, items})
			checkEqual(t, "number of log lines", len(log.lines()), 2)
		})
	}
}

func TestBatchCountsFailuresPerItem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[[]string]{results: []error{errTest, errTest}}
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

func TestItemErrorsBackOffWithIndependentJitter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		errs := ItemErrors[string]{"a": errTest, "b": errTest}
		backend := fakeBackend[[]string]{results: []error{errs}}
		r := newTestRunner[string]()
		r.Queue.Limiter = nil // the default backoff has jitter
		r.ProcessBatch = backend.call
		r.BatchSize = 2
		r.Queue.AddAll("a", "b")

		runToSuccess(t, r)
		checkEqual(t, "number of calls", len(backend.args), 3)
	})
}

func TestItemErrorsOfNestedRunnerDoNotApplyToOuterBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inner := newTestRunner("a")
		inner.Process = alwaysReturn[string](ItemErrors[string]{"a": errTest})
		inner.MaxAttempts = 1
		var backend fakeBackend[[]string]
		inner.OnFailure = func(f Failure[string]) { backend.results = []error{f.Err} }
		inner.RunUntilIdle(t.Context())

		outer := newTestRunner("a", "b")
		outer.ProcessBatch = backend.call
		outer.BatchSize = 2

		runToSuccess(t, outer)
		checkEqual(t, "batches", backend.args, [][]string{{"a", "b"}, {"a", "b"}})
	})
}

func TestErrorThatEmbedsEmptyItemErrorsIsAFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		type commitError struct{ ItemErrors[string] }
		r := newTestRunner("a", "b")
		r.BatchSize = 2
		backend := fakeBackend[[]string]{results: []error{&commitError{}}}
		r.ProcessBatch = backend.call

		runToSuccess(t, r)
		checkEqual(t, "batches", backend.args, [][]string{{"a", "b"}, {"a", "b"}})
	})
}

func TestFailureDoesNotWrapErrorsOfOtherItems(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner("a", "b")
		r.BatchSize = 2
		joined := errors.Join(ItemErrors[string]{"a": errDiskFull}, errTest)
		backend := fakeBackend[[]string]{results: []error{joined}}
		r.ProcessBatch = backend.call
		failures := recordFailures(r)

		runToSuccess(t, r)
		var diskFull []string
		for _, f := range failures() {
			checkErrorIs(t, "Failure.Err", f.Err, errTest)
			if errors.Is(f.Err, errDiskFull) {
				diskFull = append(diskFull, f.Item)
			}
		}
		checkEqual(t, "items whose error wraps errDiskFull", diskFull, []string{"a"})
	})
}
