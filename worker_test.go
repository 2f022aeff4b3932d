package typedqueue

import (
	"context"
	"errors"
	"io/fs"
	"math"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/time/rate"
)

// Calls and callbacks.

func TestRunnerPassesContextValuesToCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		type key struct{}
		r := newTestRunner("a")
		var got any
		r.Process = func(ctx context.Context, _ string) error {
			got = ctx.Value(key{})
			return nil
		}

		r.RunUntilIdle(context.WithValue(t.Context(), key{}, "value"))
		checkEqual(t, "context value", got, "value")
	})
}

func TestRunnerCallsOnGetAndOnDoneForEveryAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[string]{latency: 3 * time.Second, results: []error{errTest}}
		r := newTestRunner[string]()
		r.Process = backend.call
		var waited, worked []time.Duration
		r.Queue.OnGet = func(_ string, d time.Duration) { waited = append(waited, d) }
		r.Queue.OnDone = func(_ string, d time.Duration) { worked = append(worked, d) }
		r.Queue.AddAll("a", "b")

		// The retry of a is ready at 4s, but b occupies the worker until 6s.
		runToSuccess(t, r)
		checkEqual(t, "times passed to OnGet", waited, atSeconds(0, 3, 2))
		checkEqual(t, "times passed to OnDone", worked, atSeconds(3, 3, 3))
	})
}

func TestRunnerCallbacksMayUseTheQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner[string]()
		q := r.Queue
		useQueue := func() {
			resume := q.Pause()
			defer resume()
			q.Add("b")
			q.AddAfter("b", time.Second)
			q.AddRateLimited("b")
			q.Debounce("b", time.Second, 0)
			q.Forget("b")
			q.Cancel("b")
			q.Done("b")
			q.Snapshot()
			q.Stats()
		}
		q.OnGet = func(string, time.Duration) { useQueue() }
		q.OnDone = func(string, time.Duration) { useQueue() }
		r.OnFailure = func(Failure[string]) { useQueue() }
		r.Process = func(context.Context, string) error {
			useQueue()
			return errTest
		}
		r.MaxAttempts = 2
		q.Add("a")

		runAndStopAfter(t, r, time.Hour)
		checkEqual(t, "Completed", q.Stats().Completed, 2)
		checkEqual(t, "Discarded", q.Stats().Discarded, 1)
	})
}

// Code that is ported from client-go tends to keep its deferred call to Done.
func TestRunnerIgnoresDoneFromProcess(t *testing.T) {
	tests := []struct {
		name   string
		result error
	}{
		{name: "ordinary error", result: errTest},
		{name: "RetryAfter", result: RetryAfter(time.Second, nil)},
		{name: "RequeueAfter", result: RequeueAfter(time.Second)},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			backend := fakeBackend[string]{results: []error{tt.result}}
			r := newTestRunner("a")
			r.Process = func(ctx context.Context, item string) error {
				defer r.Queue.Done(item)
				return backend.call(ctx, item)
			}

			runAndStopAfter(t, r, time.Hour)
			checkEqual(t, "call times", backend.starts, atSeconds(0, 1))
			checkEqual(t, "UnmatchedDones", r.Queue.Stats().UnmatchedDones, 2)
		})
	}
}

func TestRunnerKeepsItemDespiteDoneFromElsewhere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[string]{latency: 10 * time.Second}
		r := newTestRunner("a")
		r.Process = backend.call
		r.Workers = 2
		time.AfterFunc(time.Second, func() {
			r.Queue.Done("a")
			r.Queue.Add("a")
		})

		runToSuccess(t, r)
		checkEqual(t, "call times", backend.starts, atSeconds(0, 10))
	})
}

func TestRunnerSteadyCycleDoesNotAllocate(t *testing.T) {
	tests := []struct {
		name    string
		workers int
		burst   int
	}{
		{name: "idle worker", workers: 1, burst: 1},
		{name: "busy worker", workers: 1, burst: 16},
		{name: "many workers", workers: 8, burst: 16},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			r := newTestRunner[int]()
			r.Process = alwaysReturn[int](nil)
			r.Workers = tt.workers
			go runUntilShutDown(t, r)

			items := numberedItems(tt.burst)
			allocs := testing.AllocsPerRun(500, func() {
				r.Queue.AddAll(items...)
				synctest.Wait()
			})
			checkEqual(t, "allocations per burst", allocs, 0)
			checkEqual(t, "Deduplicated", r.Queue.Stats().Deduplicated, 0)

			r.Queue.ShutDown()
			synctest.Wait()
		})
	}
}

// Panics and runtime.Goexit.

func TestRunnerTreatsAnyPanicAsFailure(t *testing.T) {
	tests := []struct {
		name  string
		value any
	}{
		{name: "string", value: "boom"},
		{name: "ordinary error", value: errTest},
		{name: "Terminal", value: Terminal(errTest)},
		{name: "RetryAfter", value: RetryAfter(time.Hour, nil)},
		{name: "RequeueAfter", value: RequeueAfter(time.Hour)},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			r := newTestRunner("bad", "good")
			r.MaxAttempts = 2
			r.Process = func(_ context.Context, item string) error {
				if item == "bad" {
					panic(tt.value)
				}
				return nil
			}

			err := r.RunUntilIdle(stopAfter(t, time.Minute))
			want := Stats{Adds: 3, Completed: 3, Succeeded: 1, Retries: 1, Discarded: 1}
			checkEqual(t, "Stats", r.Queue.Stats(), want)

			var panicErr *PanicError
			if !errors.As(err, &panicErr) || panicErr.Value != tt.value {
				t.Fatalf("RunUntilIdle() = %v, want a PanicError with value %v", err, tt.value)
			}
			if stack := string(panicErr.Stack); !strings.Contains(stack, "AnyPanicAsFailure") {
				t.Errorf("Stack does not include the function that panicked:\n%s", stack)
			}
		})
	}
}

// The methods of a nil pointer may panic when the Runner classifies or logs it.
func TestRunnerTreatsNilPointerErrorAsFailure(t *testing.T) {
	tests := []struct {
		name   string
		result error
	}{
		{name: "with Unwrap method", result: (*fs.PathError)(nil)},
		{name: "without Unwrap method", result: (*time.ParseError)(nil)},
		{name: "marker", result: (*RequeueAfterError)(nil)},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			r := newTestRunner("a")
			r.Process = alwaysReturn[string](tt.result)
			r.MaxAttempts = 1
			log := recordRunnerLog(r)

			runAndStopAfter(t, r, time.Minute)
			checkEqual(t, "Discarded", r.Queue.Stats().Discarded, 1)
			checkEqual(t, "number of log lines", len(log.lines()), 1)
		})
	}
}

func TestPanicInCallbackCrashesTheProgram(t *testing.T) {
	const childEnv = "TYPEDQUEUE_TEST_PANIC"
	if callback := os.Getenv(childEnv); callback != "" {
		r := newTestRunner[string]()
		r.Process = alwaysReturn[string](Terminal(errTest))
		switch callback {
		case "OnFailure":
			r.OnFailure = func(Failure[string]) { panic("boom") }
		case "OnGet":
			r.Queue.OnGet = func(string, time.Duration) { panic("boom") }
			r.Queue.OnDone = func(string, time.Duration) { runtime.Goexit() } // would hide the panic
		}
		r.Queue.Add("a")
		r.RunUntilIdle(t.Context())
		return
	}

	for _, callback := range []string{"OnFailure", "OnGet"} {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), childEnv+"="+callback)
		out, err := cmd.CombinedOutput()
		if err == nil || !strings.Contains(string(out), "panic: boom") {
			t.Errorf("%s: child process returned %v, want a panic; output:\n%s", callback, err, out)
		}
	}
}

func TestGoexitEndsRunAndLosesNoItem(t *testing.T) {
	exitInHook := func(string, time.Duration) { runtime.Goexit() }
	tests := []struct {
		name        string
		configure   func(*Runner[string])
		wantFailing int
	}{
		{
			name: "Process",
			configure: func(r *Runner[string]) {
				r.Process = func(context.Context, string) error {
					runtime.Goexit()
					return nil
				}
			},
		},
		{
			name: "ProcessBatch",
			configure: func(r *Runner[string]) {
				r.Workers = 4 // the idle workers must stop too
				r.BatchSize = 2
				r.Process = nil
				r.ProcessBatch = func(context.Context, []string) error {
					runtime.Goexit()
					return nil
				}
			},
		},
		{
			name: "OnFailure",
			configure: func(r *Runner[string]) {
				r.OnFailure = func(Failure[string]) { runtime.Goexit() }
			},
			wantFailing: 1,
		},
		{
			name:      "OnGet",
			configure: func(r *Runner[string]) { r.Queue.OnGet = exitInHook },
		},
		{
			name:        "OnDone",
			configure:   func(r *Runner[string]) { r.Queue.OnDone = exitInHook },
			wantFailing: 1,
		},
		{
			name: "OnGet and then OnDone",
			configure: func(r *Runner[string]) {
				r.Queue.OnGet = exitInHook
				r.Queue.OnDone = exitInHook
			},
		},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			r := newTestRunner[string]()
			r.Process = alwaysReturn[string](errTest)
			tt.configure(r)
			q := r.Queue
			q.AddAll("a", "b")

			if err := r.Run(stopAfter(t, time.Hour)); err != errGoexit {
				t.Errorf("Run() = %v, want %v", err, errGoexit)
			}
			checkEqual(t, "Failing", q.Stats().Failing, tt.wantFailing)

			// Both items are still there, and nothing else keeps the queue busy.
			if !q.Cancel("a") {
				t.Error("Cancel(a) = false, want true")
			}
			if !q.Cancel("b") {
				t.Error("Cancel(b) = false, want true")
			}
			if err := q.WaitIdle(stopAfter(t, time.Hour)); err != nil {
				t.Errorf("WaitIdle() = %v, want nil", err)
			}
		})
	}
}

func TestGoexitInLimiterKeepsUnfinishedItems(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner("good", "bad")
		r.Queue.Limiter = goexitLimiter{r.Queue.Limiter}
		r.BatchSize = 2
		r.ProcessBatch = alwaysReturn[[]string](ItemErrors[string]{"bad": errTest})

		want := IncompleteError[string]{Remaining: []string{"bad"}, Cause: errGoexit}
		checkIncomplete(t, r.RunUntilIdle(t.Context()), want)
	})
}

// Timeout.

func TestTimeoutCancelsEachCall(t *testing.T) {
	tests := []struct {
		name     string
		timeout  time.Duration
		wantEnds []time.Duration
		wantErr  error
	}{
		{
			name:     "exceeded",
			timeout:  3 * time.Second,
			wantEnds: atSeconds(3, 6),
			wantErr:  context.DeadlineExceeded,
		},
		{name: "zero", timeout: 0, wantEnds: atSeconds(10, 20)},
		{name: "minimum", timeout: math.MinInt64, wantEnds: atSeconds(10, 20)},
		{name: "maximum", timeout: math.MaxInt64, wantEnds: atSeconds(10, 20)},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			r := newTestRunner("a", "b")
			r.Timeout = tt.timeout
			var ends []time.Duration
			r.Process = func(ctx context.Context, _ string) error {
				sleep(ctx, 10*time.Second)
				ends = append(ends, elapsed())
				if err := context.Cause(ctx); !errors.Is(err, tt.wantErr) {
					t.Errorf("cause of the call's context = %v, want %v", err, tt.wantErr)
				}
				return nil
			}

			runToSuccess(t, r)
			checkEqual(t, "end times", ends, tt.wantEnds)
		})
	}
}

func TestTimeoutDoesNotOverrideTheResult(t *testing.T) {
	tests := []struct {
		name       string
		result     error
		wantStarts []time.Duration
	}{
		{name: "success", result: nil, wantStarts: atSeconds(0)},
		{name: "ordinary error", result: context.DeadlineExceeded, wantStarts: atSeconds(0, 11)},
		{name: "RetryAfter", result: RetryAfter(time.Minute, nil), wantStarts: atSeconds(0, 70)},
		{name: "Terminal", result: Terminal(errTest), wantStarts: atSeconds(0)},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			backend := fakeBackend[string]{latency: 10 * time.Second, results: []error{tt.result}}
			r := newTestRunner("a")
			r.Process = backend.call
			r.Workers = 2
			r.Timeout = time.Second

			runAndStopAfter(t, r, time.Hour)
			checkEqual(t, "call times", backend.starts, tt.wantStarts)
		})
	}
}

func TestTimeoutDuringGracePeriodIsFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner("a")
		r.Timeout = 5 * time.Second
		r.GracePeriod = time.Minute
		r.Process = func(ctx context.Context, _ string) error { return blockUntilDone(ctx) }
		failures := recordFailures(r)

		runAndStopAfter(t, r, time.Second)
		checkFailures(t, failures(), []Failure[string]{
			{Item: "a", Err: context.DeadlineExceeded, Attempt: 1, RetryIn: time.Second},
		})
	})
}

func TestOuterTimeoutDoesNotCountAgainstNestedRunner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inner := newTestRunner("step")
		inner.Timeout = time.Hour
		inner.Process = func(ctx context.Context, _ string) error { return blockUntilDone(ctx) }

		outer := newTestRunner("job")
		outer.Timeout = time.Second
		outer.MaxAttempts = 1
		outer.Process = func(ctx context.Context, _ string) error { return inner.RunUntilIdle(ctx) }

		runAndStopAfter(t, outer, time.Minute)
		checkEqual(t, "outer Discarded", outer.Queue.Stats().Discarded, 1)
		checkEqual(t, "inner Stats", inner.Queue.Stats(), Stats{Ready: 1, Adds: 2, Completed: 1})
	})
}

// RateLimit.

func TestRateLimitSpacesAllCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const (
			numItems = 2000
			interval = 100 * time.Millisecond
		)
		backend := fakeBackend[int]{latency: time.Second, results: make([]error, numItems)}
		for i := 0; i < numItems; i += 10 {
			backend.results[i] = errTest
		}
		r := newTestRunner(numberedItems(numItems)...)
		r.Process = backend.call
		r.Workers = 16
		r.RateLimit = rate.NewLimiter(rate.Every(interval), 1)
		time.AfterFunc(time.Minute, func() { time.AfterFunc(time.Minute, r.Queue.Pause()) })

		runToSuccess(t, r)
		checkEqual(t, "number of calls", len(backend.starts), numItems+numItems/10)
		for i := 1; i < len(backend.starts); i++ {
			if gap := backend.starts[i] - backend.starts[i-1]; gap < interval {
				t.Fatalf("gap before call %d = %v, want at least %v", i, gap, interval)
			}
		}
	})
}

// The items arrive after the workers have been idle for a minute.
func TestIdleWorkersHoardNoTokens(t *testing.T) {
	tests := []struct {
		name       string
		limit      rate.Limit
		burst      int
		wantStarts []time.Duration
	}{
		{name: "burst of one", limit: 1, burst: 1, wantStarts: atSeconds(60, 61, 62)},
		{name: "burst of two", limit: 1, burst: 2, wantStarts: atSeconds(60, 60, 61)},
		{name: "infinite rate", limit: rate.Inf, burst: 0, wantStarts: atSeconds(60, 60, 60)},
		{name: "tiny rate", limit: 1e-300, burst: 1, wantStarts: atSeconds(60)},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			backend := fakeBackend[string]{latency: 10 * time.Second}
			r := newTestRunner[string]()
			r.Process = backend.call
			r.Workers = 8
			r.RateLimit = rate.NewLimiter(tt.limit, tt.burst)
			time.AfterFunc(time.Minute, func() { r.Queue.AddAll("a", "b", "c") })

			runAndStopAfter(t, r, time.Hour)
			checkEqual(t, "call times", backend.starts, tt.wantStarts)
		})
	}
}

func TestBatchTakesOneToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var backend fakeBackend[[]int]
		r := newTestRunner(numberedItems(25)...)
		r.ProcessBatch = backend.call
		r.BatchSize = 10
		r.RateLimit = rate.NewLimiter(1, 1)

		runToSuccess(t, r)
		checkEqual(t, "call times", backend.starts, atSeconds(0, 1, 2))
		checkEqual(t, "end of the run", elapsed(), 2*time.Second)
	})
}

func TestChangeToRateLimitAppliesDuringTheWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var backend fakeBackend[int]
		r := newTestRunner(numberedItems(4)...)
		r.Process = backend.call
		r.RateLimit = rate.NewLimiter(rate.Every(10*time.Minute), 1)
		time.AfterFunc(time.Second, func() { r.RateLimit.SetLimit(rate.Every(2 * time.Minute)) })

		runToSuccess(t, r)
		for i, want := range atSeconds(0, 120, 240, 360) {
			checkBetween(t, "call time", backend.starts[i], want, want+time.Second)
		}
	})
}

func TestRunnerGetsItsShareOfASharedRateLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var backend fakeBackend[int]
		r := newTestRunner(numberedItems(20)...)
		r.Process = backend.call
		r.RateLimit = rate.NewLimiter(rate.Every(time.Minute), 1)
		go func() {
			for t.Context().Err() == nil {
				r.RateLimit.Wait(t.Context())
			}
		}()

		runAndStopAfter(t, r, 20*time.Minute)
		checkBetween(t, "number of calls", len(backend.starts), 9, 11)
	})
}

func TestItemsStayQueuedUntilTokenIsAvailable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var backend fakeBackend[string]
		r := newTestRunner("first", "duplicated", "canceled")
		r.Process = backend.call
		r.Workers = 4
		r.RateLimit = rate.NewLimiter(rate.Every(time.Minute), 1)
		time.AfterFunc(time.Second, func() {
			r.Queue.Add("duplicated")
			r.Queue.Cancel("canceled")
			r.Queue.AddWithPriority("urgent", 1)
		})

		runToSuccess(t, r)
		checkEqual(t, "items", backend.args, []string{"first", "urgent", "duplicated"})
	})
}

func TestTimeoutExcludesWaitForToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner("a", "b")
		r.RateLimit = rate.NewLimiter(rate.Every(8*time.Second), 1)
		r.Timeout = time.Second
		var timeouts []time.Duration
		r.Process = func(ctx context.Context, _ string) error {
			<-ctx.Done()
			timeouts = append(timeouts, elapsed())
			return nil
		}

		runToSuccess(t, r)
		checkEqual(t, "timeouts", timeouts, atSeconds(1, 9))
	})
}

func TestWaitForTokenDoesNotHoldUpOtherConsumers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner("takes the token")
		r.Process = alwaysReturn[string](nil)
		r.RateLimit = rate.NewLimiter(rate.Every(time.Hour), 1)
		go r.Run(t.Context())
		synctest.Wait() // the worker is now the first to be woken

		r.Queue.AddAfter("a", time.Second)
		if item, err := r.Queue.GetContext(stopAfter(t, time.Minute)); item != "a" {
			t.Errorf("GetContext() = %q, %v; want %q, nil", item, err, "a")
		}
	})
}

func TestRateLimitAppliesAfterShutDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var backend fakeBackend[string]
		r := newTestRunner("a", "b", "c")
		r.Process = backend.call
		r.RateLimit = rate.NewLimiter(1, 1)
		r.Queue.ShutDown()

		runUntilShutDown(t, r)
		checkEqual(t, "call times", backend.starts, atSeconds(0, 1, 2))
	})
}

func TestWaitForTokenEndsWithTheRun(t *testing.T) {
	type queue = RateLimitingQueue[string]
	tests := []struct {
		name    string
		stop    func(q *queue, cancel func())
		wantErr error
	}{
		{
			name:    "context canceled",
			stop:    func(_ *queue, cancel func()) { cancel() },
			wantErr: context.Canceled,
		},
		{
			name: "queue drained",
			stop: func(q *queue, _ func()) { q.Drain(canceledContext()) },
		},
		{
			name: "last item canceled after ShutDown",
			stop: func(q *queue, _ func()) {
				q.ShutDown()
				q.Cancel("b")
			},
		},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			var backend fakeBackend[string]
			r := newTestRunner("a", "b")
			r.Process = backend.call
			r.Workers = 4
			r.GracePeriod = 2 * time.Hour
			r.RateLimit = rate.NewLimiter(rate.Every(time.Hour), 1)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			time.AfterFunc(time.Second, func() { tt.stop(r.Queue, cancel) })

			if err := r.Run(ctx); err != tt.wantErr {
				t.Errorf("Run() = %v, want %v", err, tt.wantErr)
			}
			checkEqual(t, "end of the run", elapsed(), time.Second)
			checkEqual(t, "items", backend.args, []string{"a"})
			if got := r.RateLimit.Tokens(); got < 0 {
				t.Errorf("Tokens() = %v, want no outstanding reservation", got)
			}
		})
	}
}

func TestDrainEndsWaitForTokenWhileAnotherConsumerIsBusy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner("held elsewhere", "takes the token", "waits")
		r.Process = alwaysReturn[string](nil)
		r.RateLimit = rate.NewLimiter(rate.Every(time.Hour), 1)
		r.Queue.Get()
		go r.Queue.Drain(stopAfter(t, time.Second))

		runUntilShutDown(t, r)
		checkEqual(t, "end of the run", elapsed(), time.Second)
	})
}

func TestRunEndsIfRateLimitStopsGrantingTokens(t *testing.T) {
	tests := []struct {
		name   string
		change func(*rate.Limiter)
	}{
		{name: "zero rate", change: func(l *rate.Limiter) { l.SetLimit(0) }},
		{name: "zero burst", change: func(l *rate.Limiter) { l.SetBurst(0) }},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			r := newTestRunner("a", "b")
			r.RateLimit = rate.NewLimiter(1, 1)
			r.Process = func(context.Context, string) error {
				tt.change(r.RateLimit)
				return nil
			}

			checkIncomplete(t, r.RunUntilIdle(t.Context()), IncompleteError[string]{
				Remaining: []string{"b"},
				Cause:     errNoTokens,
			})
		})
	}
}

func TestRateLimitRecoversFromBeingLowered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner(numberedItems(10)...)
		r.Process = alwaysReturn[int](nil)
		r.RateLimit = rate.NewLimiter(10, 1)
		time.AfterFunc(50*time.Millisecond, func() { r.RateLimit.SetLimit(rate.Every(time.Hour)) })
		time.AfterFunc(5*time.Second, func() { r.RateLimit.SetLimit(10) })

		runToSuccess(t, r)
		checkEqual(t, "end of the run", elapsed().Round(time.Second), 6*time.Second)
	})
}

// Helpers.

func batchSizes[T any](batches [][]T) []int {
	var sizes []int
	for _, batch := range batches {
		sizes = append(sizes, len(batch))
	}
	return sizes
}

// A goexitLimiter calls runtime.Goexit in When, as a fake that uses t.Fatal does.
type goexitLimiter struct{ RateLimiter[string] }

func (goexitLimiter) When(string) time.Duration {
	runtime.Goexit()
	return 0
}
