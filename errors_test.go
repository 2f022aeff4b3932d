package typedqueue

import (
	"context"
	"errors"
	"math"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"pgregory.net/rapid"
)

// Markers.

func TestResultDecidesWhatHappensToItem(t *testing.T) {
	var (
		terminal = Terminal(errTest)
		retry    = RetryAfter(30*time.Second, errTest)
		requeue  = RequeueAfter(time.Hour)

		failed    = effectRetried(time.Second)
		postponed = effectPostponed(30 * time.Second)
		requeued  = effectRequeued(time.Hour)
	)
	tests := []struct {
		name   string
		result error
		want   resultEffect
	}{
		{name: "nil", result: nil, want: effectSucceeded},
		{name: "ordinary error", result: errTest, want: failed},
		{name: "ErrShutDown", result: ErrShutDown, want: failed},
		{name: "context error", result: context.Canceled, want: failed},
		{name: "Terminal", result: terminal, want: effectDiscarded},
		{name: "RetryAfter", result: retry, want: postponed},
		{name: "RetryAfter of nil", result: RetryAfter(30*time.Second, nil), want: postponed},
		{name: "RequeueAfter", result: requeue, want: requeued},
		{name: "empty ItemErrors", result: ItemErrors[string]{}, want: effectSucceeded},
		{name: "ItemErrors outside a batch", result: ItemErrors[string]{"b": requeue}, want: failed},

		// In a chain, the outermost marker wins.
		{name: "wrapped error", result: wrapError(errTest), want: failed},
		{name: "wrapped nil", result: wrapError(nil), want: failed},
		{name: "wrapped Terminal", result: wrapError(terminal), want: effectDiscarded},
		{name: "wrapped RetryAfter", result: wrapError(retry), want: postponed},
		{name: "wrapped RequeueAfter", result: wrapError(wrapError(requeue)), want: requeued},
		{name: "Terminal of RetryAfter", result: Terminal(retry), want: effectDiscarded},
		{name: "Terminal of RequeueAfter", result: Terminal(requeue), want: effectDiscarded},
		{name: "RetryAfter of Terminal", result: RetryAfter(30*time.Second, terminal), want: postponed},
		{
			name:   "RetryAfter of longer RetryAfter",
			result: RetryAfter(5*time.Second, retry),
			want:   effectPostponed(5 * time.Second),
		},

		// In a join, the precedence is fixed.
		{name: "Terminal and error", result: errors.Join(errTest, terminal), want: effectDiscarded},
		{name: "Terminal and RetryAfter", result: errors.Join(retry, terminal), want: effectDiscarded},
		{name: "error and RequeueAfter", result: errors.Join(requeue, errTest), want: failed},
		{
			name:   "RetryAfter and RequeueAfter",
			result: errors.Join(RequeueAfter(0), retry),
			want:   postponed,
		},
		{
			name:   "error and long RetryAfter",
			result: errors.Join(retry, errTest),
			want:   effectRetried(30 * time.Second),
		},
		{
			name:   "error and short RetryAfter",
			result: errors.Join(RetryAfter(time.Millisecond, nil), errTest),
			want:   failed,
		},
		{
			name:   "longest RetryAfter",
			result: errors.Join(RetryAfter(time.Second, nil), retry),
			want:   postponed,
		},
		{
			name:   "shortest RequeueAfter",
			result: errors.Join(RequeueAfter(2*time.Hour), requeue),
			want:   requeued,
		},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			checkEqual(t, "effect", observeEffect(tt.result), tt.want)
		})
	}
}

func TestMarkersAcceptExtremeDelays(t *testing.T) {
	tests := []struct {
		name        string
		delay       time.Duration
		wantRetry   time.Duration
		wantRequeue time.Duration
	}{
		{name: "minimum", delay: math.MinInt64, wantRetry: time.Second, wantRequeue: 0},
		{name: "zero", delay: 0, wantRetry: time.Second, wantRequeue: 0},
		{name: "one nanosecond", delay: 1, wantRetry: 1, wantRequeue: 1},
		{name: "maximum", delay: math.MaxInt64, wantRetry: noNextAttempt, wantRequeue: noNextAttempt},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			got := observeEffect(RetryAfter(tt.delay, nil))
			checkEqual(t, "effect of RetryAfter", got, effectPostponed(tt.wantRetry))

			got = observeEffect(RequeueAfter(tt.delay))
			checkEqual(t, "effect of RequeueAfter", got, effectRequeued(tt.wantRequeue))
		})
	}
}

func TestJoinOrderAndNestingDoNotMatter(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		errs := rapid.SliceOfN(rapid.Custom(drawProcessResult), 2, 4).Draw(t, "errs")
		var nested error
		for _, err := range rapid.Permutation(errs).Draw(t, "order") {
			nested = errors.Join(err, nested)
		}

		rapid.SyncTest(t, func(t *rapid.T) {
			want := observeEffect(errors.Join(errs...))
			if diff := cmp.Diff(want, observeEffect(nested)); diff != "" {
				t.Errorf("effect mismatch (-flat +rearranged):\n%s", diff)
			}
		})
	})
}

func TestJoinOfOneErrorIsThatError(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		err := drawProcessResult(t)
		rapid.SyncTest(t, func(t *rapid.T) {
			want := observeEffect(err)
			if diff := cmp.Diff(want, observeEffect(errors.Join(nil, err))); diff != "" {
				t.Errorf("effect mismatch (-plain +joined):\n%s", diff)
			}
		})
	})
}

func TestMarkerStopsAtQueueThatObeyedIt(t *testing.T) {
	tests := []struct {
		name   string
		result error
	}{
		{name: "Terminal", result: Terminal(errTest)},
		{name: "wrapped Terminal", result: wrapError(Terminal(errTest))},
		{name: "joined RetryAfter", result: errors.Join(errTest, RetryAfter(time.Hour, nil))},
		{name: "joined RequeueAfter", result: errors.Join(errTest, RequeueAfter(time.Hour))},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			r := newTestRunner("a")
			r.Process = alwaysReturn[string](tt.result)
			r.MaxAttempts = 1
			var failure Failure[string]
			r.OnFailure = func(f Failure[string]) { failure = f }

			checkOrdinaryFailure(t, "IncompleteError", r.RunUntilIdle(t.Context()))
			checkOrdinaryFailure(t, "Failure.Err", failure.Err)
			checkEqual(t, "effect of a new marker", observeEffect(Terminal(failure.Err)), effectDiscarded)
		})
	}
}

func TestTerminalOfNilIsNil(t *testing.T) {
	if err := Terminal(nil); err != nil {
		t.Errorf("Terminal(nil) = %v, want nil", err)
	}
}

func TestMarkersCanBeInspected(t *testing.T) {
	err := errors.Join(Terminal(errTest), RetryAfter(time.Second, errDiskFull), RequeueAfter(time.Hour))

	var terminal *TerminalError
	if !errors.As(err, &terminal) || terminal.Err != errTest {
		t.Errorf("TerminalError = %#v, want Err %v", terminal, errTest)
	}
	var retry *RetryAfterError
	if !errors.As(err, &retry) || retry.Delay != time.Second || retry.Err != errDiskFull {
		t.Errorf("RetryAfterError = %#v, want Delay 1s and Err %v", retry, errDiskFull)
	}
	var requeue *RequeueAfterError
	if !errors.As(err, &requeue) || requeue.Delay != time.Hour {
		t.Errorf("RequeueAfterError = %#v, want Delay 1h", requeue)
	}
}

// ItemErrors.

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
		checkEqual(t, "batches", backend.args, [][]string{{"a", "b"}, {"a"}, {"b"}})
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
		checkEqual(t, "batches", backend.args, [][]string{{"a", "b"}, {"a"}, {"b"}})
	})
}

// Messages.

func TestErrorsDescribeAndWrapTheirCauses(t *testing.T) {
	tests := []struct {
		err         error
		wantMessage string
		wantCauses  []error
	}{
		{err: Terminal(errTest), wantMessage: "test error", wantCauses: []error{errTest}},
		{err: RetryAfter(0, errTest), wantMessage: "test error", wantCauses: []error{errTest}},
		{err: RetryAfter(time.Second, nil), wantMessage: "typedqueue: retry after 1s"},
		{err: RequeueAfter(time.Second), wantMessage: "typedqueue: requeue after 1s"},
		{err: &PanicError{Value: 42, Stack: []byte("stack")}, wantMessage: "panic: 42\n\nstack"},
		{
			err:         &PanicError{Value: errTest, Stack: []byte("stack")},
			wantMessage: "panic: test error\n\nstack",
			wantCauses:  []error{errTest},
		},
		{
			err:         ItemErrors[string]{"a": errTest, "b": nil, "c": errDiskFull},
			wantMessage: "typedqueue: errors for 2 items",
			wantCauses:  []error{errTest, errDiskFull},
		},
		{
			err:         &IncompleteError[string]{Remaining: []string{"a"}, Cause: errStopped},
			wantMessage: "typedqueue: 0 failed, 1 remaining: stopped by the test",
			wantCauses:  []error{errStopped},
		},
		{
			err: &IncompleteError[string]{
				Failed: []Failure[string]{{Item: "a", Err: errTest}, {Item: "b", Err: errDiskFull}},
			},
			wantMessage: "typedqueue: 2 failed, 0 remaining (first failure: a: test error)",
			wantCauses:  []error{errTest, errDiskFull},
		},
	}
	for _, tt := range tests {
		if got := tt.err.Error(); got != tt.wantMessage {
			t.Errorf("%T.Error() = %q, want %q", tt.err, got, tt.wantMessage)
		}
		for _, cause := range []error{errTest, errDiskFull, errStopped} {
			want := slices.Contains(tt.wantCauses, cause)
			if got := errors.Is(tt.err, cause); got != want {
				t.Errorf("errors.Is(%q, %q) = %t, want %t", tt.err, cause, got, want)
			}
		}
	}
}

func TestIncompleteErrorMessageIsOneShortLine(t *testing.T) {
	const (
		numItems  = 10_000
		maxLength = 300
	)
	failure := Failure[string]{
		Item: strings.Repeat("x", 1000),
		Err:  &PanicError{Value: "boom", Stack: []byte("stack")},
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

// Helpers.

// A resultEffect is what a Runner does with an item after one attempt.
type resultEffect struct {
	Action string
	Wait   time.Duration // until the next attempt, or noNextAttempt
}

const noNextAttempt time.Duration = -1

var (
	effectSucceeded = effectRequeued(noNextAttempt)
	effectDiscarded = resultEffect{Action: "discarded", Wait: noNextAttempt}
)

func effectRequeued(wait time.Duration) resultEffect {
	return resultEffect{Action: "succeeded", Wait: wait}
}

func effectPostponed(wait time.Duration) resultEffect {
	return resultEffect{Action: "postponed", Wait: wait}
}

func effectRetried(wait time.Duration) resultEffect {
	return resultEffect{Action: "retried", Wait: wait}
}

// observeEffect returns result to a Runner whose backoff is one second, and
// watches the item for a day. It must be called in a bubble.
func observeEffect(result error) resultEffect {
	backend := fakeBackend[string]{results: []error{result}}
	r := newTestRunner("a")
	r.Process = backend.call
	time.AfterFunc(24*time.Hour, r.Queue.ShutDown)
	r.Run(context.Background())

	wait := noNextAttempt
	if len(backend.starts) > 1 {
		wait = backend.starts[1] - backend.starts[0]
	}
	switch stats := r.Queue.Stats(); {
	case stats.Discarded > 0:
		return resultEffect{Action: effectDiscarded.Action, Wait: wait}
	case stats.Retries > 0:
		return effectRetried(wait)
	case stats.Postponed > 0:
		return effectPostponed(wait)
	}
	return effectRequeued(wait)
}

// drawProcessResult draws nil, an ordinary error or a marker.
func drawProcessResult(t *rapid.T) error {
	delay := time.Duration(rapid.IntRange(-1, 5).Draw(t, "seconds")) * time.Second
	return rapid.SampledFrom([]error{
		RequeueAfter(delay),
		RetryAfter(delay, nil),
		wrapError(RequeueAfter(delay)),
		RetryAfter(delay, Terminal(errTest)),
		nil,
		errTest,
		Terminal(errTest),
	}).Draw(t, "result")
}

// checkOrdinaryFailure reports an error unless err wraps errTest and makes a
// Runner retry with the usual backoff.
func checkOrdinaryFailure(t *testing.T, what string, err error) {
	t.Helper()
	if !errors.Is(err, errTest) {
		t.Errorf("%s = %v, want an error that wraps %v", what, err, errTest)
	}
	checkEqual(t, "effect of "+what, observeEffect(err), effectRetried(time.Second))
}
