package typedqueue

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"example.com/typedqueue/internal/check"
)

// OnFailure.

func TestOnFailureDescribesEachFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner("a")
		r.Process = alwaysReturn[string](errTest)
		r.MaxAttempts = 3
		failures := recordFailures(r)
		want := []Failure[string]{
			{Item: "a", Err: errTest, Attempt: 1, RetryIn: time.Second},
			{Item: "a", Err: errTest, Attempt: 2, RetryIn: 2 * time.Second},
			{Item: "a", Err: errTest, Attempt: 3, Discarded: true},
		}

		r.RunUntilIdle(t.Context())
		checkFailures(t, failures(), want)

		// A discarded item starts over.
		r.Queue.Add("a")
		r.RunUntilIdle(t.Context())
		checkFailures(t, failures(), slices.Repeat(want, 2))
	})
}

func TestRetryInIsTheActualWait(t *testing.T) {
	tests := []struct {
		name   string
		result error
		added  bool // during the attempt
		want   time.Duration
	}{
		{name: "backoff", result: errTest, want: time.Second},
		{name: "backoff ended by Add", result: errTest, added: true, want: 0},
		{
			name:   "joined RetryAfter",
			result: errors.Join(errTest, RetryAfter(time.Minute, nil)),
			want:   time.Minute,
		},
	}
	for _, tt := range tests {
		check.Bubble(t, tt.name, func(t *testing.T) {
			backend := fakeBackend[string]{latency: 2 * time.Second, results: []error{tt.result}}
			r := newTestRunner("a")
			r.Process = backend.call
			r.RetryOnAdd = true
			failures := recordFailures(r)
			if tt.added {
				r.Queue.AddAfter("a", time.Second)
			}

			runToSuccess(t, r)
			check.Equal(t, "call times", backend.starts, []time.Duration{0, backend.latency + tt.want})
			checkFailures(t, failures(), []Failure[string]{
				{Item: "a", Err: errTest, Attempt: 1, RetryIn: tt.want},
			})
		})
	}
}

func TestOnFailureRunsWhileItemIsProcessing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[string]{results: []error{errTest}}
		r := newTestRunner("a")
		r.Process = backend.call
		r.Workers = 2
		var stats Stats
		r.OnFailure = func(Failure[string]) {
			stats = r.Queue.Stats()
			time.Sleep(time.Minute) // outlasts the backoff
		}

		runToSuccess(t, r)
		want := Stats{Processing: 1, Failing: 1, Adds: 2, Retries: 1}
		check.Equal(t, "Stats in OnFailure", stats, want)
		check.Equal(t, "call times", backend.starts, atSeconds(0, 60))
	})
}

// IncompleteError.

func TestRunUntilIdleReportsDiscardedItemsInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner("c", "a", "b")
		r.Process = alwaysReturn[string](errTest)
		r.MaxAttempts = 2

		checkIncomplete(t, r.RunUntilIdle(t.Context()), IncompleteError[string]{
			Failed: []Failure[string]{
				{Item: "c", Err: errTest, Attempt: 2, Discarded: true},
				{Item: "a", Err: errTest, Attempt: 2, Discarded: true},
				{Item: "b", Err: errTest, Attempt: 2, Discarded: true},
			},
		})
		check.Equal(t, "end of the run", check.Elapsed(), time.Second)

		// The next run does not inherit the failures.
		runToSuccess(t, r)
	})
}

func TestRunUntilIdleReportsOnlyLastResultOfItem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner("fails twice", "recovers", "fails once")
		r.MaxAttempts = 1
		r.Process = func(_ context.Context, item string) error {
			switch {
			case check.Elapsed() == 0:
				return errTest
			case item == "fails twice":
				return errDiskFull
			}
			return nil
		}
		r.OnFailure = func(f Failure[string]) {
			if f.Item == "fails once" {
				r.Queue.AddAll("fails twice", "recovers")
			}
		}

		checkIncomplete(t, r.RunUntilIdle(t.Context()), IncompleteError[string]{
			Failed: []Failure[string]{
				{Item: "fails once", Err: errTest, Attempt: 1, Discarded: true},
				{Item: "fails twice", Err: errDiskFull, Attempt: 1, Discarded: true},
			},
		})
	})
}

func TestRunWhileKeepsOnlyTheLatestFailures(t *testing.T) {
	r := newTestRunner(numberedItems(10_003)...)
	r.Process = alwaysReturn[int](Terminal(errTest))

	err := r.RunWhile(t.Context(), func(context.Context) error { return nil })
	var got *IncompleteError[int]
	if !errors.As(err, &got) {
		t.Fatalf("RunWhile() = %v, want an IncompleteError", err)
	}
	check.Equal(t, "len(Failed)", len(got.Failed), 10_000)
	check.Equal(t, "Omitted", got.Omitted, 3)
	check.Equal(t, "oldest failed item", got.Failed[0].Item, 3)
}

func TestIncompleteErrorDescribesAndWrapsItsCauses(t *testing.T) {
	stopped := &IncompleteError[string]{Remaining: []string{"a"}, Cause: errStopped}
	checkMessageAndCauses(t, stopped, "typedqueue: 0 failed, 1 remaining: stopped by the test", errStopped)

	failed := &IncompleteError[string]{
		Failed: []Failure[string]{{Item: "a", Err: errTest}, {Item: "b", Err: errDiskFull}},
	}
	const want = "typedqueue: 2 failed, 0 remaining (first failure: test error)"
	checkMessageAndCauses(t, failed, want, errTest, errDiskFull)
}

func TestIncompleteErrorMessageIsOneShortLine(t *testing.T) {
	const (
		numItems  = 10_000
		maxLength = 300
	)
	failure := Failure[string]{
		Item: strings.Repeat("x", 1000),
		Err:  &PanicError{Value: strings.Repeat("boom", 1000), Stack: []byte("stack")},
	}
	err := &IncompleteError[string]{
		Failed:    slices.Repeat([]Failure[string]{failure}, numItems),
		Remaining: slices.Repeat([]string{"a"}, numItems),
		Cause:     context.Canceled,
	}

	if got := err.Error(); len(got) > maxLength || strings.Contains(got, "\n") {
		t.Errorf("Error() = %q, want one line of at most %d bytes", got, maxLength)
	}
}

func TestSuccessOfCanceledAttemptDoesNotUndoDiscard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner("a")
		r.Process = func(_ context.Context, item string) error {
			if check.Elapsed() == 0 {
				r.Queue.Add(item)
				return Terminal(errTest)
			}
			r.Queue.Cancel(item)
			return nil
		}

		checkIncomplete(t, r.RunUntilIdle(t.Context()), IncompleteError[string]{
			Failed: []Failure[string]{{Item: "a", Err: errTest, Attempt: 1, RetryIn: time.Second, Discarded: true}},
		})
	})
}
