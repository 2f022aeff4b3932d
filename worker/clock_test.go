package worker_test

import (
	"context"
	"errors"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/time/rate"

	"example.com/typedqueue/internal/check"
	"example.com/typedqueue/worker"
)

// In a bubble, two readings of the clock are equal, so code that takes two where it needs
// one passes. These tests use the real clock, and check only what holds at any speed.

// forever is what a program sets to mean "never". Adding anything to it overflows.
const forever time.Duration = math.MaxInt64

// shortDelays are so short that some end between any two readings of the clock.
var shortDelays = []time.Duration{1, 30, 100, 300, time.Microsecond, 10 * time.Microsecond, time.Millisecond}

// endHang returns a context that ends a run which would otherwise hang.
func endHang(t *testing.T) context.Context { return stopAfter(t, time.Minute) }

// runUntilFailures runs p until OnFailure has been called n times, and returns those failures.
func runUntilFailures(t *testing.T, p *worker.Pool[int], n int) (failures []worker.Failure[int]) {
	t.Helper()
	ctx, cancel := context.WithCancel(endHang(t))
	defer cancel()
	p.OnFailure = func(f worker.Failure[int]) {
		if failures = append(failures, f); len(failures) == n {
			cancel()
		}
	}
	if p.Run(ctx); len(failures) != n {
		t.Fatalf("number of failures = %d, want %d", len(failures), n)
	}
	return failures
}

func TestNothingIsEarlyOrLostOnRealClock(t *testing.T) {
	type pool = *worker.Pool[int]
	requests := map[string]func(pool, time.Duration) error{
		"backoff":      func(pool, time.Duration) error { return errTest },
		"RetryAfter":   func(_ pool, d time.Duration) error { return worker.RetryAfter(d, nil) },
		"RequeueAfter": func(_ pool, d time.Duration) error { return worker.RequeueAfter(d) },
		"AddAfter": func(p pool, d time.Duration) error {
			p.AddAfter(0, forever)
			p.AddAfter(0, d)
			return nil
		},
	}
	for name, request := range requests {
		for _, delay := range shortDelays {
			ctx, cancel := context.WithCancel(endHang(t))
			p := newPool[int]()
			p.Limiter = fixedBackoff[int](delay)
			var calls int
			var due time.Time
			p.Process = func(context.Context, int) error {
				if early := time.Until(due); early > 0 {
					t.Errorf("%s of %v: the attempt is %v early", name, delay, early)
				}
				if calls++; calls == 3 {
					cancel()
				}
				due = time.Now().Add(delay)
				return request(p, delay)
			}
			p.Add(0)
			check.ErrorIs(t, name+": Run()", p.Run(ctx), context.Canceled)
		}
	}
}

func TestFailedBatchIsRetriedWholeOnRealClock(t *testing.T) {
	const numItems = 100
	for _, delay := range shortDelays {
		for _, result := range []error{errTest, worker.RetryAfter(delay, nil)} {
			backend := fakeBackend[[]int]{results: []error{result, result}}
			p := newPool[int]()
			p.ProcessBatch, p.BatchSize, p.Limiter = backend.call, numItems, fixedBackoff[int](delay)
			p.AddAll(numberedItems(numItems)...)

			check.ErrorIs(t, "RunUntilIdle()", p.RunUntilIdle(endHang(t)), nil)
			check.Equal(t, "number of calls", len(backend.args), 3)
		}
	}
}

func TestWaitsOfABatchAreExactOnRealClock(t *testing.T) {
	const numItems = 20
	for _, wait := range []time.Duration{time.Hour, forever} {
		postponed := worker.RetryAfter(wait, nil)
		tests := map[string]struct {
			result  error
			backoff time.Duration
		}{
			"backoff":    {errTest, wait},
			"RetryAfter": {errors.Join(errTest, postponed), time.Second},
			"cooldown":   {errors.Join(errTerminal, postponed), time.Second},
		}
		for name, tt := range tests {
			start := time.Now()
			p := newPool[int]()
			p.BatchSize, p.Limiter = numItems, fixedBackoff[int](tt.backoff)
			p.ProcessBatch = func(_ context.Context, items []int) error {
				p.AddAll(items...)
				return errorForEach(items, func(int) error { return tt.result })
			}
			p.AddAll(numberedItems(numItems)...)

			for _, f := range runUntilFailures(t, p, numItems) {
				check.Equal(t, name+": RetryIn", f.RetryIn, wait)
			}
			held := p.Snapshot(numItems).Held
			check.Equal(t, name+": held items", len(held), numItems)
			for _, w := range held {
				check.Equal(t, name+": DueIn, compared with the first item's", w.DueIn, held[0].DueIn)
				check.Between(t, name+": DueIn", w.DueIn, wait-time.Since(start)-clockError, wait)
			}
		}
	}
}

// clockError allows for the wall clock, on which a time that is centuries away is kept.
const clockError = time.Second

func TestScheduledTimesAreNeverNegativeOnRealClock(t *testing.T) {
	var p worker.Pool[int]
	start := time.Now()
	p.AddAfter(0, time.Nanosecond)
	p.AddAfter(1, time.Hour)
	p.AddAfter(1, forever)
	p.AddAfter(2, forever)
	p.AddAfter(3, forever)
	time.Sleep(time.Microsecond)

	s := p.Snapshot(4).Scheduled
	check.Equal(t, "DueIn of an overdue item", s[0].DueIn, 0)
	check.Between(t, "DueIn of the earlier of two times", s[1].DueIn, time.Hour-time.Since(start), time.Hour)
	for _, w := range s[2:] {
		check.Between(t, "DueIn of an item that is never due", w.DueIn, forever-time.Since(start)-clockError, forever)
	}
}

func TestSettingsOfForeverEndNothingOnRealClock(t *testing.T) {
	const numFailures = 3
	p := newPool[int]()
	p.Timeout, p.GracePeriod, p.MaxRetryTime, p.BatchWait = forever, forever, forever, forever
	p.BatchSize, p.Limiter = 2, fixedBackoff[int](forever)
	log := recordLog(p)
	var calls [][]int
	p.ProcessBatch = func(ctx context.Context, items []int) error {
		calls = append(calls, slices.Sorted(slices.Values(items)))
		check.ErrorIs(t, "ctx.Err()", ctx.Err(), nil)
		if len(calls) <= numFailures {
			return errTest
		}
		return nil
	}

	// Only the Adds end the backoffs, which must then count as short.
	p.RetryOnAdd = true
	p.OnFailure = func(f worker.Failure[int]) { p.Add(f.Item) }
	ctx, cancel := context.WithCancel(endHang(t))
	defer cancel()
	err := p.RunWhile(ctx, func(context.Context) error {
		p.Add(0)
		time.Sleep(time.Millisecond) // the batch must go on waiting
		p.Add(1)
		cancel()
		return nil
	})
	check.ErrorIs(t, "RunWhile()", err, nil)
	check.Equal(t, "calls", calls, slices.Repeat([][]int{{0, 1}}, numFailures+1))
	if got := strings.Join(log.Lines(), "\n"); strings.Contains(got, "still") {
		t.Errorf("log = %s, want no warning that anything is overdue", got)
	}
}

func TestAgesAddUpOnRealClock(t *testing.T) {
	const batchSize, numBatches = 3, 20
	p := newPool[int]()
	p.BatchSize = batchSize
	var added time.Time
	var oldest time.Duration
	p.ProcessBatch = func(context.Context, []int) error {
		s := p.Stats()
		check.Between(t, "LongestProcessing", s.LongestProcessing, 0, time.Since(added))
		check.Equal(t, "UnfinishedWork", s.UnfinishedWork, batchSize*s.LongestProcessing)

		processing := p.Snapshot(batchSize).Processing
		oldest = processing[0].Age
		check.Between(t, "Age", oldest, s.LongestProcessing, time.Since(added))
		check.Equal(t, "Age of the last item of the batch", last(processing).Age, oldest)
		return nil
	}
	var durations []time.Duration
	p.OnDone = func(_ int, waited, worked time.Duration) {
		durations = append(durations, worked)
		check.Between(t, "time worked", worked, oldest, time.Since(added))
		check.Between(t, "time waited", waited, 0, time.Since(added)-worked)
	}

	err := p.RunWhile(endHang(t), func(ctx context.Context) error {
		for range numBatches { // an error in the running sum would carry over
			added, durations = time.Now(), nil
			p.AddAll(numberedItems(batchSize)...)
			if err := p.WaitIdle(ctx); err != nil {
				return err
			}
			check.Equal(t, "times worked", durations, slices.Repeat(durations[:1], batchSize))
			s := p.Stats()
			check.Equal(t, "durations of an idle pool", []time.Duration{s.LongestProcessing, s.UnfinishedWork}, []time.Duration{0, 0})
		}
		return nil
	})
	check.ErrorIs(t, "RunWhile()", err, nil)
}

// Several workers start their attempts while items keep arriving.
func TestDurationsAreNeverNegativeOnRealClock(t *testing.T) {
	start := time.Now()
	p := newPool[int]()
	p.Workers = 4
	p.Process = func(context.Context, int) error {
		s := p.Stats()
		check.Between(t, "LongestProcessing", s.LongestProcessing, 0, time.Since(start))
		check.Between(t, "UnfinishedWork", s.UnfinishedWork, s.LongestProcessing, time.Duration(s.Processing)*s.LongestProcessing)
		for _, a := range p.Snapshot(p.Workers).Processing {
			check.Between(t, "Age", a.Age, 0, time.Since(start))
		}
		return nil
	}
	p.OnDone = func(_ int, waited, worked time.Duration) {
		check.Between(t, "time waited", waited, 0, time.Since(start))
		check.Between(t, "time worked", worked, 0, time.Since(start))
	}

	err := p.RunWhile(endHang(t), func(context.Context) error {
		for i := range 1000 {
			p.AddAfter(i%100, shortDelays[i%len(shortDelays)]-1)
		}
		return nil
	})
	check.ErrorIs(t, "RunWhile()", err, nil)
}

func TestMaxRetryTimeEndsButNotEarlyOnRealClock(t *testing.T) {
	for _, backoff := range []time.Duration{0, 100 * time.Microsecond} {
		for _, batchSize := range []int{1, 3} {
			start := time.Now()
			p := newPool[int]()
			p.ProcessBatch, p.BatchSize = alwaysReturn[[]int](errTest), batchSize
			p.MaxRetryTime, p.Limiter = time.Millisecond, fixedBackoff[int](backoff)
			p.OnFailure = func(f worker.Failure[int]) {
				if elapsed := time.Since(start); f.Discarded && elapsed < p.MaxRetryTime {
					t.Errorf("item was discarded after %v, want at least %v", elapsed, p.MaxRetryTime)
				}
			}
			p.AddAll(numberedItems(batchSize)...)

			p.RunUntilIdle(endHang(t))
			check.Equal(t, "Discarded", p.Stats().Discarded, uint64(batchSize))
		}
	}
}

// The run is stopping, so only an error that follows the Timeout counts as a failure.
func TestTimeoutIsNeitherEarlyNorMissedOnRealClock(t *testing.T) {
	waits := map[string]func(context.Context){
		"for the context": func(ctx context.Context) { <-ctx.Done() },
		"for its deadline": func(ctx context.Context) {
			for deadline, _ := ctx.Deadline(); time.Now().Before(deadline); {
			}
		},
	}
	for name, wait := range waits {
		for _, timeout := range shortDelays {
			ctx, cancel := context.WithCancel(endHang(t))
			p := newPool[int]()
			p.Timeout, p.GracePeriod = timeout, time.Hour
			var added time.Time
			p.Process = func(ctx context.Context, _ int) error {
				cancel()
				deadline, _ := ctx.Deadline()
				check.Between(t, "time until the deadline", deadline.Sub(added), timeout, time.Since(added)+timeout)
				wait(ctx)
				return errTest
			}
			log := recordLog(p)

			added = time.Now()
			p.Add(0)
			p.Run(ctx)
			check.Equal(t, "failures after waiting "+name, p.Stats().Retries, 1)
			check.Equal(t, "number of log lines", len(log.Lines()), 1)
		}
	}
}

func TestBatchWaitAndRateLimitAreNeitherShortNorEndlessOnRealClock(t *testing.T) {
	for _, delay := range shortDelays {
		start := time.Now()
		waiting, limited := newPool[int](), newPool[int]()
		waiting.BatchSize, waiting.BatchWait = 2, delay
		waiting.ProcessBatch = alwaysReturn[[]int](errTerminal)
		waiting.Add(0)
		runUntilFailures(t, waiting, 1)
		check.Between(t, "time until a batch that is not full", time.Since(start), delay, forever)

		start = time.Now()
		limited.Process, limited.RateLimit = alwaysReturn[int](nil), rate.NewLimiter(rate.Every(delay), 1)
		limited.AddAll(0, 1, 2)
		check.ErrorIs(t, "RunUntilIdle()", limited.RunUntilIdle(endHang(t)), nil)
		check.Between(t, "time for three calls", time.Since(start), 2*delay-time.Microsecond, forever)
	}
}

func TestStopKeepsItsTimesOnRealClock(t *testing.T) {
	for _, grace := range shortDelays {
		p := newPool[int]()
		started := make(chan struct{})
		var stopped atomic.Pointer[time.Time]
		p.GracePeriod = grace
		p.Process = func(ctx context.Context, _ int) error {
			close(started)
			<-ctx.Done()
			check.Between(t, "time until the call is canceled", time.Since(*stopped.Load()), grace, forever)
			return ctx.Err()
		}
		p.Add(0)
		err := p.Serve(t.Context(), func(context.Context) error {
			<-started
			stopped.Store(new(time.Now()))
			return nil
		})
		check.ErrorIs(t, "Serve()", err, context.DeadlineExceeded)
	}
}

// The stop ends a backoff of forever, and does not wait for such an AddAfter.
func TestStopShortensOrReportsWaitsOfForeverOnRealClock(t *testing.T) {
	p := newPool[string]()
	p.GracePeriod, p.Limiter, p.MaxRetryTime = time.Hour, fixedBackoff[string](forever), time.Hour
	p.Process = (&fakeBackend[string]{results: []error{errTest, errTest}}).call
	retryIn := make(chan time.Duration, 2)
	p.OnFailure = func(f worker.Failure[string]) {
		if retryIn <- f.RetryIn; f.Attempt == 2 {
			p.Cancel(f.Item)
		}
	}
	p.Add("failing")
	p.AddAfter("never", forever)

	err := p.Serve(t.Context(), func(context.Context) error {
		check.Equal(t, "RetryIn before the stop", <-retryIn, forever)
		return nil
	})
	check.Equal(t, "RetryIn during the stop", <-retryIn, p.GracePeriod/5)
	checkIncomplete(t, err, worker.IncompleteError[string]{Remaining: []string{"never"}, Cause: errNotDue})
}
