package typedqueue

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/time/rate"
)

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
