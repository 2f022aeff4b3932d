package worker_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"example.com/typedqueue/internal/check"
	"example.com/typedqueue/internal/trace"
	"example.com/typedqueue/worker"
)

func TestTerminalOfNilIsNil(t *testing.T) {
	if err := worker.Terminal(nil); err != nil {
		t.Errorf("Terminal(nil) = %v, want nil", err)
	}
}

func TestErrorsDescribeAndWrapTheirCauses(t *testing.T) {
	tests := []struct {
		err         error
		wantMessage string
		wantCauses  []error
	}{
		{err: worker.Terminal(errTest), wantMessage: "test error", wantCauses: []error{errTest}},
		{err: worker.RetryAfter(0, errTest), wantMessage: "test error", wantCauses: []error{errTest}},
		{err: worker.RetryAfter(time.Second, nil), wantMessage: "typedqueue: retry after 1s"},
		{err: worker.RequeueAfter(time.Second), wantMessage: "typedqueue: requeue after 1s"},
		{err: &worker.PanicError{Value: 42, Stack: []byte("stack")}, wantMessage: "panic: 42\n\nstack"},
		{
			err:         &worker.PanicError{Value: errTest, Stack: []byte("stack")},
			wantMessage: "panic: test error\n\nstack",
			wantCauses:  []error{errTest},
		},
		{
			err:         worker.ItemErrors[string]{"a": errTest, "b": nil, "c": errDiskFull},
			wantMessage: "typedqueue: errors for 2 items",
			wantCauses:  []error{errTest, errDiskFull},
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
		terminal = worker.Terminal(errTest)
		retry    = worker.RetryAfter(30*time.Second, errTest)
		requeue  = worker.RequeueAfter(time.Hour)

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
		{name: "context error", result: context.Canceled, want: failed},
		{name: "Terminal", result: terminal, want: effectDiscarded},
		{name: "RetryAfter", result: retry, want: postponed},
		{name: "RetryAfter of nil", result: worker.RetryAfter(30*time.Second, nil), want: postponed},
		{name: "RequeueAfter", result: requeue, want: requeued},
		{name: "empty ItemErrors", result: worker.ItemErrors[string]{}, want: effectSucceeded},
		{name: "ItemErrors outside a batch", result: worker.ItemErrors[string]{"b": requeue}, want: failed},

		// In a chain, the outermost marker wins.
		{name: "wrapped error", result: wrapError(errTest), want: failed},
		{name: "wrapped nil", result: wrapError(nil), want: failed},
		{name: "wrapped Terminal", result: wrapError(terminal), want: effectDiscarded},
		{name: "wrapped RetryAfter", result: wrapError(retry), want: postponed},
		{name: "wrapped RequeueAfter", result: wrapError(wrapError(requeue)), want: requeued},
		{name: "Terminal of RetryAfter", result: worker.Terminal(retry), want: effectDiscarded},
		{name: "Terminal of RequeueAfter", result: worker.Terminal(requeue), want: effectDiscarded},
		{name: "RetryAfter of Terminal", result: worker.RetryAfter(30*time.Second, terminal), want: postponed},
		{
			name:   "RetryAfter of longer RetryAfter",
			result: worker.RetryAfter(5*time.Second, retry),
			want:   effectPostponed(5 * time.Second),
		},

		// In a join, the precedence is fixed.
		{name: "Terminal and error", result: errors.Join(errTest, terminal), want: effectDiscarded},
		{name: "Terminal and RetryAfter", result: errors.Join(retry, terminal), want: effectDiscarded},
		{name: "error and RequeueAfter", result: errors.Join(requeue, errTest), want: failed},
		{
			name:   "RetryAfter and RequeueAfter",
			result: errors.Join(worker.RequeueAfter(0), retry),
			want:   postponed,
		},
		{
			name:   "error and long RetryAfter",
			result: errors.Join(retry, errTest),
			want:   effectRetried(30 * time.Second),
		},
		{
			name:   "error and short RetryAfter",
			result: errors.Join(worker.RetryAfter(time.Millisecond, nil), errTest),
			want:   failed,
		},
		{
			name:   "longest RetryAfter",
			result: errors.Join(worker.RetryAfter(time.Second, nil), retry),
			want:   postponed,
		},
		{
			name:   "shortest RequeueAfter",
			result: errors.Join(worker.RequeueAfter(2*time.Hour), requeue),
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
			got := observeEffect(worker.RetryAfter(tt.delay, nil))
			check.Equal(t, "effect of RetryAfter", got, effectPostponed(tt.wantRetry))

			got = observeEffect(worker.RequeueAfter(tt.delay))
			check.Equal(t, "effect of RequeueAfter", got, effectRequeued(tt.wantRequeue))
		})
	}
}

func TestJoinOrderAndNestingDoNotMatter(t *testing.T) {
	trace.Check(t, func(t *rapid.T) {
		results := rapid.SliceOfN(rapid.Custom(drawProcessResult), 1, 4).Draw(t, "results")
		flat := results[0]
		if len(results) > 1 {
			flat = joinResults(results...)
		}
		nested := processResult{nil, "nil"}
		for _, r := range rapid.Permutation(results).Draw(t, "order") {
			nested = joinResults(r, nested)
		}

		trace.Logf(t, "flat := %v", trace.Code(flat.code))
		trace.Logf(t, "nested := %v", trace.Code(nested.code))
		got, want := observeEffect(nested.err), observeEffect(flat.err)
		trace.Eventf(t, "Process has returned each to a pool, which ran for a day")
		require(t, got == want, "effect of nested = %v, want that of flat: %v", got, want)
	})
}

func TestMarkerStopsAtPoolThatObeyedIt(t *testing.T) {
	tests := []struct {
		name   string
		result error
	}{
		{name: "Terminal", result: worker.Terminal(errTest)},
		{name: "wrapped Terminal", result: wrapError(worker.Terminal(errTest))},
		{name: "joined RetryAfter", result: errors.Join(errTest, worker.RetryAfter(time.Hour, nil))},
		{name: "joined RequeueAfter", result: errors.Join(errTest, worker.RequeueAfter(time.Hour))},
	}
	for _, tt := range tests {
		check.Bubble(t, tt.name, func(t *testing.T) {
			p := newPool[string]()
			p.Process = alwaysReturn[string](tt.result)
			p.MaxAttempts = 1
			var failure worker.Failure[string]
			p.OnFailure = func(f worker.Failure[string]) { failure = f }
			p.Add("a")

			checkOrdinaryFailure(t, "IncompleteError", p.RunUntilIdle(t.Context()))
			checkOrdinaryFailure(t, "Failure.Err", failure.Err)
			check.Equal(t, "effect of a new marker", observeEffect(worker.Terminal(failure.Err)), effectDiscarded)
		})
	}
}

func TestClassifySaysWhatErrorAsksFor(t *testing.T) {
	var (
		terminal = worker.Terminal(errTest)
		minute   = worker.RetryAfter(time.Minute, errTest)
		hour     = worker.RetryAfter(time.Hour, nil)
	)
	tests := []struct {
		name string
		err  error
		want worker.Outcome // apart from Err
	}{
		{name: "ordinary error", err: errTest},
		{name: "wrapped Terminal", err: wrapError(terminal), want: worker.Outcome{Terminal: true}},
		{name: "RetryAfter of Terminal", err: worker.RetryAfter(0, terminal), want: worker.Outcome{Postponed: true, RetryAfter: time.Second}},
		{name: "longest RetryAfter", err: errors.Join(minute, hour), want: worker.Outcome{Postponed: true, RetryAfter: time.Hour}},
		{name: "error and RetryAfter", err: errors.Join(errTest, hour), want: worker.Outcome{RetryAfter: time.Hour}},
		{name: "Terminal and RetryAfter", err: errors.Join(hour, terminal), want: worker.Outcome{Terminal: true, RetryAfter: time.Hour}},
		{name: "RequeueAfter and RetryAfter", err: errors.Join(worker.RequeueAfter(0), minute), want: worker.Outcome{Postponed: true, RetryAfter: time.Minute}},
		{name: "RequeueAfter and error", err: errors.Join(worker.RequeueAfter(time.Hour), errTest)},
		{name: "Terminal without Unwrap", err: opaqueError{terminal}},
		{name: "Terminal of another run", err: &worker.IncompleteError[string]{Cause: terminal}},
		{name: "Terminal as a panic value", err: &worker.PanicError{Value: terminal}, want: worker.Outcome{Panicked: true}},
		{name: "panic between errors", err: errors.Join(errTest, &worker.PanicError{}, errTest), want: worker.Outcome{Panicked: true}},
	}
	for _, tt := range tests {
		check.Bubble(t, tt.name, func(t *testing.T) {
			got := worker.Classify(tt.err)
			checkOrdinaryFailure(t, "Err", got.Err)

			got.Err = nil
			check.Equal(t, "Classify()", got, tt.want)
		})
	}
}

// Each errors.Join in a loop makes the tree one level deeper.
func TestClassifyTakesLinearMemory(t *testing.T) {
	allocated := func(n int) int {
		var err error
		for range n {
			err = errors.Join(err, wrapError(worker.RetryAfter(time.Second, errTest)))
		}
		return check.AllocatedBytes(func() { worker.Classify(err) })
	}
	check.Between(t, "growth in memory for 8 times the errors", allocated(16_000)/allocated(2000), 1, 16)
}

func TestClassifyOfSuccessIsZero(t *testing.T) {
	for _, err := range []error{nil, worker.ItemErrors[string]{}} {
		check.Equal(t, "Classify()", worker.Classify(err), worker.Outcome{})
	}
}

func TestClassifyReportsRequeueAfterAsSuccess(t *testing.T) {
	for _, d := range []time.Duration{0, time.Minute} {
		err := errors.Join(worker.RequeueAfter(time.Hour), wrapError(worker.RequeueAfter(d)))
		check.Equal(t, "Classify()", worker.Classify(err), worker.Outcome{Requeue: true, RequeueAfter: d})
	}
}

func TestClassifiedErrorKeepsItsLogValue(t *testing.T) {
	var log check.LogRecorder
	log.Logger().Info("failed", "err", worker.Classify(redactedError{worker.Terminal(errTest)}).Err)
	check.Equal(t, "log", log.Lines(), []string{"level=INFO msg=failed err=redacted"})
}

// Helpers.

// An opaqueError matches the error that it holds, but has no Unwrap method.
type opaqueError struct{ error }

func (e opaqueError) Is(target error) bool { return errors.Is(e.error, target) }
func (e opaqueError) As(target any) bool   { return errors.As(e.error, target) }

// A redactedError keeps the error that it wraps out of the log.
type redactedError struct{ error }

func (e redactedError) Unwrap() error        { return e.error }
func (e redactedError) LogValue() slog.Value { return slog.StringValue("redacted") }

// A resultEffect is what a Pool does with an item after one attempt.
type resultEffect struct {
	Action string
	Wait   time.Duration // until the next attempt, or noNextAttempt
}

func (e resultEffect) String() string {
	if e.Wait == noNextAttempt {
		return e.Action
	}
	return fmt.Sprintf("%s (next attempt after %v)", e.Action, e.Wait)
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

// observeEffect returns result to a Pool whose backoff is one second, and
// watches the item for a day. It must be called in a bubble.
func observeEffect(result error) resultEffect {
	backend := fakeBackend[string]{results: []error{result}}
	p := newPool[string]()
	p.Process = backend.call
	p.Add("a")
	ctx, cancel := context.WithTimeout(context.Background(), 24*time.Hour)
	defer cancel()
	p.Run(ctx)

	wait := noNextAttempt
	if len(backend.starts) > 1 {
		wait = backend.starts[1] - backend.starts[0]
	}
	switch stats := p.Stats(); {
	case stats.Discarded > 0:
		return resultEffect{Action: effectDiscarded.Action, Wait: wait}
	case stats.Retries > 0:
		return effectRetried(wait)
	case stats.Postponed > 0:
		return effectPostponed(wait)
	}
	return effectRequeued(wait)
}

// A processResult is a result of Process, and the code for it.
type processResult struct {
	err  error
	code string
}

func joinResults(results ...processResult) processResult {
	var errs []error
	var codes []string
	for _, r := range results {
		errs, codes = append(errs, r.err), append(codes, r.code)
	}
	return processResult{errors.Join(errs...), "errors.Join(" + strings.Join(codes, ", ") + ")"}
}

// drawProcessResult draws nil, an ordinary error or a marker.
func drawProcessResult(t *rapid.T) processResult {
	delay := time.Duration(rapid.IntRange(-1, 5).Draw(t, "seconds")) * time.Second
	d := trace.Format(delay)
	return rapid.SampledFrom([]processResult{
		{worker.RequeueAfter(delay), "RequeueAfter(" + d + ")"},
		{worker.RetryAfter(delay, nil), "RetryAfter(" + d + ", nil)"},
		{wrapError(worker.RequeueAfter(delay)), "wrapError(RequeueAfter(" + d + "))"},
		{worker.RetryAfter(delay, worker.Terminal(errTest)), "RetryAfter(" + d + ", Terminal(errTest))"},
		{nil, "nil"},
		{errTest, "errTest"},
		{worker.Terminal(errTest), "Terminal(errTest)"},
	}).Draw(t, "result")
}

// checkOrdinaryFailure reports an error unless err wraps errTest and makes a
// Pool retry with the usual backoff.
func checkOrdinaryFailure(t *testing.T, what string, err error) {
	t.Helper()
	if !errors.Is(err, errTest) {
		t.Errorf("%s = %v, want an error that wraps %v", what, err, errTest)
	}
	check.Equal(t, "effect of "+what, observeEffect(err), effectRetried(time.Second))
}

// A fieldsError cannot be compared with ==.
type fieldsError struct {
	attempt int
	errs    []error
}

func (e fieldsError) Error() string   { return "invalid fields" }
func (e fieldsError) Unwrap() []error { return e.errs }

func TestItemsOfABatchKeepErrorsThatLookAlike(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		causes := []error{errors.New("not found"), errors.New("not found")}
		want := []fieldsError{{1, causes[:1]}, {1, causes[1:]}, {2, causes[1:]}, {2, causes[:1]}, {2, causes}}
		errs := make(worker.ItemErrors[int])
		p := newPool[int]()
		for item, err := range want {
			errs[item] = err
			p.Add(item)
		}
		p.ProcessBatch, p.BatchSize, p.MaxAttempts = alwaysReturn[[]int](errs), len(want), 1
		failures := recordFailures(p)

		p.RunUntilIdle(t.Context())
		check.Equal(t, "number of failures", len(failures()), len(want))
		for _, f := range failures() {
			var got fieldsError
			if w := want[f.Item]; !errors.As(f.Err, &got) || got.attempt != w.attempt || !slices.Equal(got.errs, w.errs) {
				t.Errorf("item %d has the error %#v, want %#v", f.Item, got, w)
			}
		}
	})
}
