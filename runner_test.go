package typedqueue

import (
	"context"
	"errors"
	"math"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/time/rate"
)

func TestRunnerLimitsConcurrencyToWorkers(t *testing.T) {
	tests := []struct {
		name       string
		workers    int
		wantStarts []time.Duration
	}{
		{name: "zero means one", workers: 0, wantStarts: atSeconds(0, 1, 2)},
		{name: "fewer than items", workers: 2, wantStarts: atSeconds(0, 0, 1)},
		{name: "more than items", workers: 64, wantStarts: atSeconds(0, 0, 0)},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			backend := fakeBackend[string]{latency: time.Second}
			r := newTestRunner("a", "b", "c")
			r.Process = backend.call
			r.Workers = tt.workers

			runToSuccess(t, r)
			checkEqual(t, "call times", backend.starts, tt.wantStarts)
			checkEqual(t, "Workers after the run", r.Workers, tt.workers)
		})
	}
}

// Producers change an object and then add its key. The last attempt on each key
// must observe the last change.
func TestRunnerMissesNoChange(t *testing.T) {
	const numItems = 5
	var versions, observed, attempts [numItems]atomic.Int64
	var busy [numItems]atomic.Bool

	r := newTestRunner[int]()
	r.Queue.Limiter = fixedBackoff[int](0)
	r.Workers = 4
	r.Process = func(_ context.Context, item int) error {
		if busy[item].Swap(true) {
			t.Errorf("item %d is being processed twice at once", item)
		}
		defer busy[item].Store(false)

		version := versions[item].Load()
		runtime.Gosched()
		if attempts[item].Add(1)%3 == 0 {
			return errTest
		}
		observed[item].Store(version)
		return nil
	}

	var producers sync.WaitGroup
	for range 4 {
		producers.Go(func() {
			for i := range 2000 {
				item := i % numItems
				versions[item].Add(1)
				r.Queue.Add(item)
				r.Queue.AddRateLimited(item)
				r.Queue.Forget(item)
			}
		})
	}
	go func() {
		producers.Wait()
		r.Queue.Drain(t.Context())
	}()

	runUntilShutDown(t, r)
	for item := range numItems {
		if got, want := observed[item].Load(), versions[item].Load(); got != want {
			t.Errorf("last observed version of item %d = %d, want %d", item, got, want)
		}
	}
}

func TestRunnersCanShareAQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[string]{latency: time.Second}
		r := newTestRunner("a", "b")
		r.Process = backend.call
		time.AfterFunc(20*time.Second, func() { r.Queue.AddAll("c", "d") })

		// Only the second run is left when c and d arrive.
		go runAndStopAfter(t, r, 10*time.Second)
		runAndStopAfter(t, r, time.Minute)
		checkEqual(t, "call times", backend.starts, atSeconds(0, 0, 20, 21))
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

func TestInvalidRunnerPanicsBeforeStarting(t *testing.T) {
	type runner = Runner[string]
	tests := []struct {
		name         string
		misconfigure func(*runner)
		want         string
	}{
		{
			name:         "no Queue",
			misconfigure: func(r *runner) { r.Queue = nil },
			want:         "nil Runner.Queue",
		},
		{
			name:         "no function",
			misconfigure: func(r *runner) { r.ProcessBatch = nil },
			want:         "neither Process nor ProcessBatch",
		},
		{
			name:         "both functions",
			misconfigure: func(r *runner) { r.Process = alwaysReturn[string](nil) },
			want:         "both Process and ProcessBatch",
		},
		{
			name:         "no BatchSize",
			misconfigure: func(r *runner) { r.BatchSize = 0 },
			want:         "requires BatchSize",
		},
		{
			name:         "negative BatchSize",
			misconfigure: func(r *runner) { r.BatchSize = -1 },
			want:         "negative Runner.BatchSize",
		},
		{
			name:         "negative Workers",
			misconfigure: func(r *runner) { r.Workers = -1 },
			want:         "negative Runner.Workers",
		},
		{
			name:         "negative MaxAttempts",
			misconfigure: func(r *runner) { r.MaxAttempts = -1 },
			want:         "negative Runner.MaxAttempts",
		},
		{
			name:         "zero burst",
			misconfigure: func(r *runner) { r.RateLimit.SetBurst(0) },
			want:         "never grants a token",
		},
		{
			name:         "negative burst",
			misconfigure: func(r *runner) { r.RateLimit.SetBurst(-1) },
			want:         "never grants a token",
		},
		{
			name:         "zero rate",
			misconfigure: func(r *runner) { r.RateLimit.SetLimit(0) },
			want:         "never grants a token",
		},
		{
			name:         "negative rate",
			misconfigure: func(r *runner) { r.RateLimit.SetLimit(-1) },
			want:         "never grants a token",
		},
		{
			name:         "NaN rate",
			misconfigure: func(r *runner) { r.RateLimit.SetLimit(rate.Limit(math.NaN())) },
			want:         "never grants a token",
		},
		{
			name:         "nil informer",
			misconfigure: func(r *runner) { r.Informers = append(r.Informers, nil) },
			want:         "nil informer",
		},
		{
			name:         "negative MaxPerGroup",
			misconfigure: func(r *runner) { r.Queue.MaxPerGroup = -1 },
			want:         "negative MaxPerGroup",
		},
		{
			name:         "MaxPerGroup without GroupBy",
			misconfigure: func(r *runner) { r.Queue.MaxPerGroup = 1 },
			want:         "requires GroupBy",
		},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			r := newTestRunner("a")
			r.ProcessBatch = alwaysReturn[[]string](nil)
			r.BatchSize = 1
			r.RateLimit = rate.NewLimiter(1, 1)
			r.Informers = []Runnable{fakeRunnable{run: func(context.Context) error {
				t.Error("the informer was started")
				return nil
			}}}
			q := r.Queue
			tt.misconfigure(r)

			checkPanics(t, tt.want, func() { r.Run(t.Context()) })
			checkPanics(t, tt.want, func() { r.RunUntilIdle(t.Context()) })
			checkEqual(t, "Stats", q.Stats(), Stats{Ready: 1, Adds: 1})
		})
	}
}

func TestRunnerPanicsOnNilContext(t *testing.T) {
	r := newTestRunner("a")
	r.Process = alwaysReturn[string](nil)

	var ctx context.Context
	checkPanics(t, "nil context", func() { r.Run(ctx) })
	checkPanics(t, "nil context", func() { r.RunUntilIdle(ctx) })
	checkEqual(t, "Stats", r.Queue.Stats(), Stats{Ready: 1, Adds: 1})
}
