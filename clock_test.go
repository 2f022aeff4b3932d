package typedqueue

import (
	"context"
	"sync"
	"testing"
	"time"

	"golang.org/x/time/rate"

	"example.com/typedqueue/internal/check"
)

// In a bubble, two readings of the clock are equal, so code that takes two where it needs
// one passes. These tests use the real clock, and check only what holds at any speed.

func TestBucketDelaysAreExactOnRealClock(t *testing.T) {
	tests := map[string]struct {
		change func(*rate.Limiter)
		want   time.Duration
	}{
		"no limit":        {func(b *rate.Limiter) { b.SetLimit(rate.Inf) }, 0},
		"limit of zero":   {func(b *rate.Limiter) { b.SetLimit(0) }, 1000 * time.Second},
		"burst of zero":   {func(b *rate.Limiter) { b.SetBurst(0) }, 1000 * time.Second},
		"token never due": {func(b *rate.Limiter) { b.SetLimit(1e-12) }, 1000 * time.Second},
	}
	for name, tt := range tests {
		bucket := rate.NewLimiter(rate.Every(check.Month), 1)
		limiter := NewBucketRateLimiter[int](bucket)
		check.Equal(t, "delay for the first token", limiter.When(0), 0)

		tt.change(bucket)
		for item := range 100 {
			if got := limiter.When(item); got != tt.want {
				t.Fatalf("%s: When() = %v, want %v", name, got, tt.want)
			}
		}
		if tokens := bucket.Tokens(); tokens < -0.5 {
			t.Errorf("%s: the bucket has %v tokens, want no debt", name, tokens)
		}
	}
}

func TestBucketDelayIsTheTimeUntilTheTokenOnRealClock(t *testing.T) {
	start := time.Now()
	limiter := NewBucketRateLimiter[int](rate.NewLimiter(rate.Every(time.Hour), 1))
	limiter.When(0)
	for n := 1; n <= 100; n++ {
		got, due := limiter.When(0), time.Duration(n)*time.Hour
		const rounding = time.Microsecond // the bucket counts in floats
		check.Between(t, "When()", got, due-time.Since(start)-rounding, due+rounding)
	}
}

func TestCappedBucketRefundsItsTokensOnRealClock(t *testing.T) {
	bucket := rate.NewLimiter(rate.Every(check.Month), 1)
	limiter := &bucketLimiter[int]{bucket: bucket, maxDelay: time.Hour}
	limiter.When(0)
	for range 100 {
		check.Equal(t, "When()", limiter.When(0), time.Hour)
	}
	if tokens := bucket.Tokens(); tokens < -0.5 {
		t.Errorf("the bucket has %v tokens, want no debt", tokens)
	}
}

// These deadlines are so close that some pass between any two readings of the clock.
func TestShortDelaysAreNeitherEarlyNorLostOnRealClock(t *testing.T) {
	const never, numItems = -1, 300
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute) // only ends a hang
	defer cancel()
	var q DelayingQueue[int]
	defer q.ShutDown()
	q.AddAfter(never, maxDuration)

	for _, atOnce := range []int{1, 2, 100} {
		for first := 0; first < min(numItems, 20*atOnce); first += atOnce {
			due := make(map[int]time.Time)
			for item := first; item < first+atOnce; item++ {
				delay := time.Nanosecond << (item % 18)
				due[item] = time.Now().Add(delay)
				q.AddAfter(item, maxDuration)
				q.AddAfter(item, delay)
			}
			for len(due) > 0 {
				item, err := q.GetContext(ctx)
				if at, ok := due[item]; err != nil || !ok || time.Now().Before(at) {
					t.Fatalf("GetContext() = %d, %v at %v, want an item that is due of %v", item, err, time.Now(), due)
				}
				delete(due, item)
				q.Done(item)
			}
		}
	}
	check.Equal(t, "Len()", q.Len(), 0)
}

func TestMeterDurationsAddUpOnRealClock(t *testing.T) {
	const numItems = 50
	var q Queue[int]
	meter := NewMeter(&q)
	added, started := make([]time.Time, numItems), make([]time.Time, numItems) // just before each
	waits := make([]time.Duration, numItems)
	meter.OnGet = func(item int, waited time.Duration) {
		waits[item] = waited
		check.Between(t, "time waited", waited, 0, time.Since(added[item]))
	}
	var atLeast time.Duration
	meter.OnDone = func(item int, worked time.Duration) {
		check.Between(t, "time worked", worked, atLeast, time.Since(started[item]))
		check.Between(t, "time waited and worked", waits[item]+worked, 0, time.Since(added[item]))
	}

	// With one attempt in flight, the bounds on their sum are equal.
	checkStats := func(oldest int) {
		t.Helper()
		s := meter.Stats()
		check.Between(t, "LongestProcessing", s.LongestProcessing, 0, time.Since(started[oldest]))
		check.Between(t, "UnfinishedWork", s.UnfinishedWork, s.LongestProcessing, time.Duration(s.Processing)*s.LongestProcessing)
		atLeast = s.LongestProcessing
	}
	for range 2 { // an error in the running sum would carry over
		for item := range numItems {
			added[item] = time.Now()
			q.Add(item)
			started[item] = time.Now()
			q.Get()
			checkStats(0)
		}
		for item := range numItems {
			checkStats(item)
			q.Done(item)
		}
		s := meter.Stats()
		check.Equal(t, "durations of an idle queue", []time.Duration{s.LongestProcessing, s.UnfinishedWork}, []time.Duration{0, 0})
	}
}

// An attempt may start between a reading of the clock and the lock that follows it.
func TestDurationsOfBusyMeterAreNeverNegativeOnRealClock(t *testing.T) {
	const numAttempts = 5000
	var q Queue[int]
	meter := NewMeter(&q)
	meter.OnGet = func(_ int, waited time.Duration) { check.Between(t, "time waited", waited, 0, maxDuration) }
	meter.OnDone = func(_ int, worked time.Duration) { check.Between(t, "time worked", worked, 0, maxDuration) }

	var wg sync.WaitGroup
	for worker := range 2 {
		wg.Go(func() {
			for i := 0; i < numAttempts && !t.Failed(); i++ {
				q.Add(worker*numAttempts + i)
				item, _ := q.Get()
				s := meter.Stats()
				check.Between(t, "LongestProcessing", s.LongestProcessing, 0, s.UnfinishedWork)
				q.Done(item)
			}
		})
	}
	wg.Wait()
}
