package typedqueue

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"math"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp/cmpopts"
)

// Listing.

func TestSourceIsPolledAtInterval(t *testing.T) {
	tests := []struct {
		name      string
		interval  time.Duration
		eventTime time.Duration
		wantLists int // in the first minute
	}{
		{name: "zero", interval: 0, wantLists: 60},
		{name: "negative", interval: math.MinInt64, wantLists: 60},
		{name: "positive", interval: 25 * time.Second, wantLists: 3},
		{name: "huge", interval: math.MaxInt64, wantLists: 1},
		{name: "slow handler", interval: time.Second, eventTime: 9 * time.Second, wantLists: 6},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			lists := 0
			inf := NewInformer(revisionKey, ListSource(func(context.Context) ([]revision, error) {
				lists++
				return []revision{a1}, nil
			}))
			inf.Interval = tt.interval
			recordEvents(inf, tt.eventTime)

			runInformerFor(t, inf, time.Minute-time.Nanosecond)
			checkEqual(t, "lists", lists, tt.wantLists)
		})
	}
}

func TestListSourceDiscardsPartialList(t *testing.T) {
	source := ListSource(func(context.Context) ([]revision, error) {
		return []revision{a2}, errTest
	})
	s := newRevisionStore(a1, b1)
	checkErrorIs(t, "source()", source(t.Context(), s), errTest)
	checkStoreContents(t, s, a1, b1)
}

func TestSourceThatReturnsWithoutListHasFailed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		trace := traceSource(t, sourceCall{}, sourceCall{lists: true}, sourceCall{})

		want := []error{errNoList, errNoList}
		checkEqual(t, "arguments of OnError", trace.errs, want, cmpopts.EquateErrors())
	})
}

func TestRefreshWaitsForCallThatLists(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		calls := 0
		inf := selfKeyedInformer(func(_ context.Context, sink Sink[int]) error {
			calls++
			if calls != 2 {
				sink.Replace([]int{calls})
			}
			return nil
		})
		inf.Interval = time.Hour
		go inf.Run(t.Context())
		synctest.Wait()

		checkErrorIs(t, "Refresh()", inf.Refresh(t.Context()), nil)
		checkEqual(t, "objects", inf.Store().List(), []int{3})
	})
}

func TestChangesBeforeInitialListDoNotResumeQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q Queue[string]
		inf := newWatchInformer()
		inf.Feed(&q)
		sink := inf.start(t.Context())

		sink.Add(a1)
		sink.Update(a2)
		synctest.Wait()
		checkEqual(t, "Stats() before the list", q.Stats(), Stats{Paused: true})

		sink.Replace([]revision{a2, b1})
		synctest.Wait()
		checkEqual(t, "Stats() after the list", q.Stats(), Stats{Ready: 2, Adds: 2})
	})
}

// Failures.

func TestSourceBackoffGrowsToOneMinute(t *testing.T) {
	failures := map[string]sourceCall{
		"immediate error":       {err: errTest},
		"slow error":            {listTime: time.Hour, err: errTest},
		"error after list":      {listTime: 2 * time.Second, lists: true, err: errTest},
		"error after slow list": {listTime: time.Hour, lists: true, err: errTest},
		"short watch":           {lists: true, watchTime: 59 * time.Second, err: errTest},
		"nil without list":      {},
		"own cancellation":      {err: context.Canceled},
		"RequeueAfter":          {lists: true, err: RequeueAfter(0)},
	}
	for name, failure := range failures {
		runInBubble(t, name, func(t *testing.T) {
			const calls = 100 // enough to overflow an unchecked doubling
			trace := traceSource(t, slices.Repeat([]sourceCall{failure}, calls)...)
			checkEqual(t, "calls to OnError", len(trace.errs), calls)

			nominal := time.Second
			for _, delay := range trace.delays {
				checkSourceBackoff(t, delay, nominal)
				nominal = min(2*nominal, 40*time.Second)
			}
			if got := SetOf(trace.delays...).Len(); got < calls/2 {
				t.Errorf("got %d distinct backoffs, want at least %d due to jitter", got, calls/2)
			}
		})
	}
}

func TestSourceBackoffResetsAfterHealthyWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		failure := sourceCall{err: errTest}
		healthy := sourceCall{lists: true, watchTime: time.Minute, err: errTest}
		trace := traceSource(t, failure, failure, healthy, failure)

		checkSourceBackoff(t, trace.delays[2], time.Second)
		checkSourceBackoff(t, trace.delays[3], 2*time.Second)
	})
}

func TestQuietWatchThatIsCutReconnectsPromptly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cut := sourceCall{lists: true, watchTime: 30 * time.Minute, err: errTest}
		trace := traceSource(t, cut, cut, cut, cut)

		checkEqual(t, "reconnections", len(trace.delays), 4)
		for _, delay := range trace.delays {
			checkSourceBackoff(t, delay, time.Second)
		}
	})
}

func TestSourceBackoffResetsAfterSuccessfulPoll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		failure := sourceCall{err: errTest}
		trace := traceSource(t, failure, failure, sourceCall{lists: true}, failure)

		checkEqual(t, "delay after success", trace.delays[2], time.Hour)
		checkSourceBackoff(t, trace.delays[3], time.Second)
	})
}

func TestSourceRetryAfterReplacesBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		trace := traceSource(t,
			sourceCall{err: errTest},
			sourceCall{err: RetryAfter(7*time.Minute, errTest)},
			sourceCall{err: RetryAfter(time.Millisecond, nil)},
			sourceCall{err: RetryAfter(math.MinInt64, nil)},
			sourceCall{err: errTest},
			sourceCall{err: errors.Join(errTest, RetryAfter(5*time.Minute, nil))},
		)

		want := []time.Duration{7 * time.Minute, time.Millisecond, time.Second}
		checkEqual(t, "delays after RetryAfter", trace.delays[1:4], want)
		checkSourceBackoff(t, trace.delays[4], 2*time.Second) // only the second failure
		checkEqual(t, "delay after joined error", trace.delays[5], 5*time.Minute)
		checkEqual(t, "calls to OnError", len(trace.errs), 6)
	})
}

func TestSourceWithHugeRetryAfterCanBeCanceled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		calls := 0
		inf := NewInformer(revisionKey, func(context.Context, Sink[revision]) error {
			calls++
			return RetryAfter(math.MaxInt64, nil)
		})
		inf.Logger = discardLogger

		runInformerFor(t, inf, 1000*time.Hour)
		checkEqual(t, "calls", calls, 1)
	})
}

func TestSourceTerminalErrorEndsRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := NewInformer(revisionKey, func(context.Context, Sink[revision]) error {
			return fmt.Errorf("list: %w", Terminal(errTest))
		})
		var logs logRecorder
		var reported error
		inf.Logger = logs.logger()
		inf.OnError = func(err error) { reported = err }
		ctx := stopAfter(t, time.Minute)

		checkErrorIs(t, "Run()", inf.Run(ctx), errTest)
		checkErrorIs(t, "reported error", reported, errTest)
		checkEqual(t, "log", logs.lines(), []string{
			`level=ERROR msg="typedqueue: source failed permanently" err="list: test error"`,
		})
	})
}

func TestSourcePanicIsRetried(t *testing.T) {
	value := Terminal(errTest) // a marker has no effect as a panic value
	for _, culprit := range []string{"Source", "Transform", "key function"} {
		runInBubble(t, culprit, func(t *testing.T) {
			maybePanic := func(callback string) {
				if callback == culprit && elapsed() == 0 {
					panic(value)
				}
			}
			keyFunc := func(r revision) string {
				maybePanic("key function")
				return r.Key
			}
			inf := NewInformer(keyFunc, ListSource(func(context.Context) ([]revision, error) {
				maybePanic("Source")
				return []revision{a1}, nil
			}))
			inf.Transform = func(r revision) revision {
				maybePanic("Transform")
				return r
			}
			var logs logRecorder
			var reported error
			inf.Logger = logs.logger()
			inf.OnError = func(err error) { reported = err }

			runInformerFor(t, inf, 2*time.Second)
			checkRecoveredPanic(t, reported, value)
			checkStoreContents(t, inf.Store(), a1)

			const want = `level=ERROR msg="typedqueue: source panicked"`
			if got := strings.Join(logs.lines(), "\n"); !strings.HasPrefix(got, want) {
				t.Errorf("log = %q, want prefix %q", got, want)
			}
		})
	}
}

func TestSourcePanicDuringShutdownIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := NewInformer(revisionKey, func(ctx context.Context, _ Sink[revision]) error {
			<-ctx.Done()
			panic("boom")
		})
		var reported error
		inf.Logger = discardLogger
		inf.OnError = func(err error) { reported = err }

		runInformerFor(t, inf, time.Second)
		checkRecoveredPanic(t, reported, "boom")
	})
}

func TestSourceNilPointerErrorIsAFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		trace := traceSource(t, sourceCall{err: (*RetryAfterError)(nil)})
		checkEqual(t, "calls to OnError", len(trace.errs), 1)
		checkSourceBackoff(t, trace.delays[0], time.Second)
	})
}

func TestSourceGoexitEndsRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := NewInformer(revisionKey, func(context.Context, Sink[revision]) error {
			runtime.Goexit()
			return nil
		})
		checkErrorIs(t, "Run()", inf.Run(t.Context()), errGoexit)
	})
}

// Logging.

func TestSourceFailureAndRecoveryAreLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const (
			failed    = `level=WARN msg="typedqueue: source failed" err="test error" retryIn=`
			recovered = `level=INFO msg="typedqueue: source recovered"`
		)
		success := sourceCall{lists: true}
		failure := sourceCall{err: errTest}
		watch := sourceCall{lists: true, watchTime: time.Hour, err: errTest}
		trace := traceSource(t, success, failure, watch, success, success)

		checkEqual(t, "log", trace.log, []string{
			failed + trace.delays[1].String(),
			recovered, // as soon as the watching call has listed
			failed + trace.delays[2].String(),
			recovered,
		})
	})
}

func TestSourceWithSlowListIsLogged(t *testing.T) {
	const slow = `level=WARN msg="typedqueue: source has not delivered its list" after=1m0s`
	tests := []struct {
		name string
		call sourceCall // made twice
		want []string
	}{
		{name: "one minute", call: sourceCall{listTime: time.Minute, lists: true}},
		{name: "long watch", call: sourceCall{lists: true, watchTime: time.Hour}},
		{
			name: "just over a minute",
			call: sourceCall{listTime: 61 * time.Second, lists: true},
			want: []string{slow, slow},
		},
		{
			name: "one hour",
			call: sourceCall{listTime: time.Hour, lists: true},
			want: []string{slow, slow},
		},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			checkEqual(t, "log", traceSource(t, tt.call, tt.call).log, tt.want)
		})
	}
}

func TestSourceFailureGoesToDefaultLogger(t *testing.T) {
	// slog.SetDefault also reconfigures package log.
	defer log.SetFlags(log.Flags())
	defer log.SetOutput(log.Writer())
	defer slog.SetDefault(slog.Default())
	var logs logRecorder
	slog.SetDefault(logs.logger())

	synctest.Test(t, func(t *testing.T) {
		inf := NewInformer(revisionKey, func(context.Context, Sink[revision]) error {
			return RetryAfter(time.Hour, errTest)
		})
		runInformerFor(t, inf, time.Minute)
	})
	checkEqual(t, "log", logs.lines(), []string{
		`level=WARN msg="typedqueue: source failed" err="test error" retryIn=1h0m0s`,
	})
}

// Helpers.

// A sourceCall describes how one call to a Source behaves.
type sourceCall struct {
	listTime  time.Duration // time until the list is delivered or fails
	lists     bool          // whether Replace is called
	watchTime time.Duration // further time until the call returns
	err       error
}

// A sourceTrace records how an Informer reacted to a series of sourceCalls.
type sourceTrace struct {
	delays []time.Duration // from the end of each call to the start of the next
	errs   []error         // arguments of OnError
	log    []string
}

// traceSource runs an Informer that polls hourly, until its Source has made the
// given calls. It must be called in a synctest bubble.
func traceSource(t *testing.T, calls ...sourceCall) sourceTrace {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	var trace sourceTrace
	var lastEnd time.Time
	inf := NewInformer(revisionKey, func(_ context.Context, sink Sink[revision]) error {
		if !lastEnd.IsZero() {
			trace.delays = append(trace.delays, time.Since(lastEnd))
		}
		if len(calls) == 0 {
			cancel()
			return nil
		}
		call := calls[0]
		calls = calls[1:]

		time.Sleep(call.listTime)
		if call.lists {
			sink.Replace([]revision{a1})
		}
		time.Sleep(call.watchTime)
		lastEnd = time.Now()
		return call.err
	})

	var logs logRecorder
	inf.Logger = logs.logger()
	inf.Interval = time.Hour
	inf.OnError = func(err error) { trace.errs = append(trace.errs, err) }
	checkErrorIs(t, "Run()", inf.Run(ctx), context.Canceled)

	trace.log = logs.lines()
	return trace
}

// checkSourceBackoff reports an error unless got is nominal plus a jitter of up
// to 50%.
func checkSourceBackoff(t *testing.T, got, nominal time.Duration) {
	t.Helper()
	if limit := nominal + nominal/2; got < nominal || got > limit {
		t.Errorf("backoff = %v, want %v to %v", got, nominal, limit)
	}
}
