package informer

import (
	"context"
	"errors"
	"fmt"
	"math"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"example.com/typedqueue"
	"example.com/typedqueue/internal/check"
)

func TestSourceBackoffGrowsToOneMinute(t *testing.T) {
	failures := map[string]sourceCall{
		"immediate error":       {err: errTest},
		"slow error":            {listTime: time.Hour, err: errTest},
		"error after list":      {listTime: 2 * time.Second, lists: true, err: errTest},
		"error after slow list": {listTime: time.Hour, lists: true, err: errTest},
		"short watch":           {lists: true, watchTime: 59 * time.Second, err: errTest},
		"nil without list":      {},
		"own cancellation":      {err: context.Canceled},
		"RequeueAfter":          {lists: true, err: typedqueue.RequeueAfter(0)},
	}
	for name, failure := range failures {
		check.Bubble(t, name, func(t *testing.T) {
			const calls = 100 // enough to overflow an unchecked doubling
			trace := traceSource(t, slices.Repeat([]sourceCall{failure}, calls)...)
			check.Equal(t, "calls to OnError", len(trace.errs), calls)

			nominal := time.Second
			for _, delay := range trace.delays {
				checkSourceBackoff(t, delay, nominal)
				nominal = min(2*nominal, 40*time.Second)
			}
			if got := typedqueue.SetOf(trace.delays...).Len(); got < calls/2 {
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

func TestSourceBackoffResetsAfterHealthyWatchThatPanics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		failure := sourceCall{err: errTest}
		healthy := sourceCall{lists: true, watchTime: time.Minute, panics: true}
		trace := traceSource(t, failure, failure, healthy)

		checkSourceBackoff(t, trace.delays[2], time.Second)
	})
}

func TestQuietWatchThatIsCutReconnectsPromptly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cut := sourceCall{lists: true, watchTime: 30 * time.Minute, err: errTest}
		trace := traceSource(t, cut, cut, cut, cut)

		check.Equal(t, "reconnections", len(trace.delays), 4)
		for _, delay := range trace.delays {
			checkSourceBackoff(t, delay, time.Second)
		}
	})
}

func TestSourceBackoffResetsAfterSuccessfulPoll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		failure := sourceCall{err: errTest}
		trace := traceSource(t, failure, failure, sourceCall{lists: true}, failure)

		check.Equal(t, "delay after success", trace.delays[2], time.Hour)
		checkSourceBackoff(t, trace.delays[3], time.Second)
	})
}

func TestSourceRetryAfterReplacesBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		trace := traceSource(t,
			sourceCall{err: errTest},
			sourceCall{err: typedqueue.RetryAfter(7*time.Minute, errTest)},
			sourceCall{err: typedqueue.RetryAfter(time.Millisecond, nil)},
			sourceCall{err: typedqueue.RetryAfter(math.MinInt64, nil)},
			sourceCall{err: errTest},
			sourceCall{err: errors.Join(errTest, typedqueue.RetryAfter(5*time.Minute, nil))},
		)

		want := []time.Duration{7 * time.Minute, time.Millisecond, time.Second}
		check.Equal(t, "delays after RetryAfter", trace.delays[1:4], want)
		checkSourceBackoff(t, trace.delays[4], 2*time.Second) // only the second failure
		check.Equal(t, "delay after joined error", trace.delays[5], 5*time.Minute)
		check.Equal(t, "calls to OnError", len(trace.errs), 6)
	})
}

func TestSourceErrorsFollowRulesForWrappingAndJoining(t *testing.T) {
	minute := typedqueue.RetryAfter(time.Minute, nil)
	hour := typedqueue.RetryAfter(time.Hour, nil)
	terminal := typedqueue.Terminal(errTest)
	tests := []struct {
		name     string
		err      error
		min, max time.Duration
	}{
		{name: "wrapped", err: fmt.Errorf("list: %w", hour), min: time.Hour, max: time.Hour},
		{name: "longest wins", err: errors.Join(minute, hour), min: time.Hour, max: time.Hour},
		{name: "outermost wins", err: typedqueue.RetryAfter(time.Hour, terminal), min: time.Hour, max: time.Hour},
		{name: "Terminal from another queue", err: mask(terminal), min: time.Second, max: 2 * time.Second},
		{name: "RetryAfter from another queue", err: mask(hour), min: time.Second, max: 2 * time.Second},
	}
	for _, tt := range tests {
		check.Bubble(t, tt.name, func(t *testing.T) {
			trace := traceSource(t, sourceCall{err: tt.err})
			check.Between(t, "delay", trace.delays[0], tt.min, tt.max)
			check.ErrorIs(t, "argument of OnError", trace.errs[0], tt.err)
			checkOrdinary(t, "OnError", trace.errs[0])
		})
	}
}

func TestSourceWithHugeRetryAfterCanBeCanceled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		calls := 0
		inf := New(revisionKey, func(context.Context, Sink[revision]) error {
			calls++
			return typedqueue.RetryAfter(math.MaxInt64, nil)
		})
		inf.Logger = discardLogger

		runInformerFor(t, inf, 1000*time.Hour)
		check.Equal(t, "calls", calls, 1)
	})
}

func TestSourceTerminalErrorEndsRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := New(revisionKey, func(context.Context, Sink[revision]) error {
			return fmt.Errorf("list: %w", typedqueue.Terminal(errTest))
		})
		var logs check.LogRecorder
		var reported error
		inf.Logger = logs.Logger()
		inf.OnError = func(err error) { reported = err }
		ctx := stopAfter(t, time.Minute)

		check.ErrorIs(t, "Run()", inf.Run(ctx), errTest)
		check.ErrorIs(t, "reported error", reported, errTest)
		checkOrdinary(t, "OnError", reported)
		check.Equal(t, "log", logs.Lines(), []string{
			`level=ERROR msg="typedqueue: source failed permanently" err="list: test error"`,
		})
	})
}

func TestSourcePanicIsRetried(t *testing.T) {
	value := typedqueue.Terminal(errTest) // a marker has no effect as a panic value
	for _, culprit := range []string{"Source", "Transform", "key function"} {
		check.Bubble(t, culprit, func(t *testing.T) {
			maybePanic := func(callback string) {
				if callback == culprit && check.Elapsed() == 0 {
					panic(value)
				}
			}
			keyFunc := func(r revision) string {
				maybePanic("key function")
				return r.Key
			}
			inf := New(keyFunc, ListSource(func(context.Context) ([]revision, error) {
				maybePanic("Source")
				return []revision{a1}, nil
			}))
			inf.Transform = func(r revision) revision {
				maybePanic("Transform")
				return r
			}
			var logs check.LogRecorder
			var reported error
			inf.Logger = logs.Logger()
			inf.OnError = func(err error) { reported = err }

			runInformerFor(t, inf, 2*time.Second)
			checkRecoveredPanic(t, reported, value)
			checkStoreContents(t, inf.Store(), a1)

			const want = `level=ERROR msg="typedqueue: source panicked"`
			if got := strings.Join(logs.Lines(), "\n"); !strings.HasPrefix(got, want) {
				t.Errorf("log = %q, want prefix %q", got, want)
			}
		})
	}
}

func TestSourcePanicDuringShutdownIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := New(revisionKey, func(ctx context.Context, _ Sink[revision]) error {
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
		trace := traceSource(t, sourceCall{err: (*typedqueue.RetryAfterError)(nil)})
		check.Equal(t, "calls to OnError", len(trace.errs), 1)
		checkSourceBackoff(t, trace.delays[0], time.Second)
	})
}

func TestSourceGoexitEndsRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := New(revisionKey, func(context.Context, Sink[revision]) error {
			runtime.Goexit()
			return nil
		})
		check.ErrorIs(t, "Run()", inf.Run(t.Context()), errGoexit)
	})
}

// Helpers.

// checkSourceBackoff reports an error unless got is nominal plus a jitter of up
// to 50%.
func checkSourceBackoff(t *testing.T, got, nominal time.Duration) {
	t.Helper()
	if limit := nominal + nominal/2; got < nominal || got > limit {
		t.Errorf("backoff = %v, want %v to %v", got, nominal, limit)
	}
}
