package worker

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"example.com/typedqueue/internal/check"
)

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
	}
	for _, tt := range tests {
		checkMessageAndCauses(t, tt.err, tt.wantMessage, tt.wantCauses...)
	}
}

// checkMessageAndCauses reports an error unless err has the given message and,
// among the errors of these tests, wraps exactly the given ones.
func checkMessageAndCauses(t *testing.T, err error, message string, causes ...error) {
	t.Helper()
	if got := err.Error(); got != message {
		t.Errorf("%T.Error() = %q, want %q", err, got, message)
	}
	for _, cause := range []error{errTest, errDiskFull, errStopped} {
		want := slices.Contains(causes, cause)
		if got := errors.Is(err, cause); got != want {
			t.Errorf("errors.Is(%q, %q) = %t, want %t", err, cause, got, want)
		}
	}
}

// The effect of an error.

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
		check.Bubble(t, tt.name, func(t *testing.T) {
			check.Equal(t, "effect", observeEffect(tt.result), tt.want)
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
		check.Bubble(t, tt.name, func(t *testing.T) {
			got := observeEffect(RetryAfter(tt.delay, nil))
			check.Equal(t, "effect of RetryAfter", got, effectPostponed(tt.wantRetry))

			got = observeEffect(RequeueAfter(tt.delay))
			check.Equal(t, "effect of RequeueAfter", got, effectRequeued(tt.wantRequeue))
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
		check.Bubble(t, tt.name, func(t *testing.T) {
			r := newTestRunner("a")
			r.Process = alwaysReturn[string](tt.result)
			r.MaxAttempts = 1
			var failure Failure[string]
			r.OnFailure = func(f Failure[string]) { failure = f }

			checkOrdinaryFailure(t, "IncompleteError", r.RunUntilIdle(t.Context()))
			checkOrdinaryFailure(t, "Failure.Err", failure.Err)
			check.Equal(t, "effect of a new marker", observeEffect(Terminal(failure.Err)), effectDiscarded)
		})
	}
}

func TestClassifySaysWhatErrorAsksFor(t *testing.T) {
	var (
		terminal = Terminal(errTest)
		minute   = RetryAfter(time.Minute, errTest)
		hour     = RetryAfter(time.Hour, nil)
	)
	tests := []struct {
		name string
		err  error
		want Outcome // apart from Err
	}{
		{name: "ordinary error", err: errTest},
		{name: "wrapped Terminal", err: wrapError(terminal), want: Outcome{Terminal: true}},
		{name: "RetryAfter of Terminal", err: RetryAfter(0, terminal), want: Outcome{Postponed: true, RetryAfter: time.Second}},
		{name: "longest RetryAfter", err: errors.Join(minute, hour), want: Outcome{Postponed: true, RetryAfter: time.Hour}},
		{name: "error and RetryAfter", err: errors.Join(errTest, hour), want: Outcome{RetryAfter: time.Hour}},
		{name: "Terminal and RetryAfter", err: errors.Join(hour, terminal), want: Outcome{Terminal: true, RetryAfter: time.Hour}},
		{name: "RequeueAfter and RetryAfter", err: errors.Join(RequeueAfter(0), minute), want: Outcome{Postponed: true, RetryAfter: time.Minute}},
		{name: "RequeueAfter and error", err: errors.Join(RequeueAfter(time.Hour), errTest)},
		{name: "Terminal of another run", err: &IncompleteError[string]{Cause: terminal}},
		{name: "Terminal as a panic value", err: &PanicError{Value: terminal}, want: Outcome{Panicked: true}},
		{name: "panic between errors", err: errors.Join(errTest, &PanicError{}, errTest), want: Outcome{Panicked: true}},
	}
	for _, tt := range tests {
		check.Bubble(t, tt.name, func(t *testing.T) {
			got := Classify(tt.err)
			checkOrdinaryFailure(t, "Err", got.Err)

			got.Err = nil
			check.Equal(t, "Classify()", got, tt.want)
		})
	}
}

func TestClassifyReportsRequeueAfterAsSuccess(t *testing.T) {
	for _, d := range []time.Duration{0, time.Minute} {
		err := errors.Join(RequeueAfter(time.Hour), wrapError(RequeueAfter(d)))
		check.Equal(t, "Classify()", Classify(err), Outcome{Requeue: true, RequeueAfter: d})
	}
}

func TestClassifiedErrorKeepsItsLogValue(t *testing.T) {
	var log check.LogRecorder
	log.Logger().Info("failed", "err", Classify(redactedError{Terminal(errTest)}).Err)
	check.Equal(t, "log", log.Lines(), []string{"level=INFO msg=failed err=redacted"})
}

// A redactedError keeps the error that it wraps out of the log.
type redactedError struct{ error }

func (e redactedError) Unwrap() error        { return e.error }
func (e redactedError) LogValue() slog.Value { return slog.StringValue("redacted") }

func TestClassifyOfSuccessIsZero(t *testing.T) {
	for _, err := range []error{nil, ItemErrors[string]{}} {
		check.Equal(t, "Classify()", Classify(err), Outcome{})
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
	check.Equal(t, "effect of "+what, observeEffect(err), effectRetried(time.Second))
}
