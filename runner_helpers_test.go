package typedqueue

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp/cmpopts"
)

var (
	errDiskFull = errors.New("disk full")
	errStopped  = errors.New("stopped by the test")
)

// newTestRunner returns a silent Runner, without a function to call, for a new
// queue that holds items. Its backoff is exactly 1s, 2s, 4s, ... up to a minute.
func newTestRunner[T comparable](items ...T) *Runner[T] {
	q := &RateLimitingQueue[T]{
		Limiter: NewItemExponentialFailureRateLimiter[T](time.Second, time.Minute),
	}
	for _, item := range items {
		q.Add(item)
	}
	return &Runner[T]{Queue: q, Logger: discardLogger}
}

// numberedItems returns the items 0 to n-1.
func numberedItems(n int) []int {
	items := make([]int, n)
	for i := range items {
		items[i] = i
	}
	return items
}

// alwaysReturn returns a function for Process or ProcessBatch that returns err.
func alwaysReturn[T any](err error) func(context.Context, T) error {
	return func(context.Context, T) error { return err }
}

// blockUntilDone waits until ctx is done and returns its error.
func blockUntilDone(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

// wrapError returns an ordinary error that wraps err.
func wrapError(err error) error {
	return fmt.Errorf("wrapped: %w", err)
}

// A fakeBackend returns prepared results and records its calls. T is an item
// for Process, or a slice of items for ProcessBatch.
type fakeBackend[T any] struct {
	latency time.Duration // duration of each call, even if it is canceled
	results []error       // results of the first calls; later ones succeed

	mu     sync.Mutex      // guards the fields below until the run has ended
	args   []T             // argument of each call
	starts []time.Duration // start of each call, according to elapsed
}

func (b *fakeBackend[T]) call(_ context.Context, arg T) error {
	b.mu.Lock()
	i := len(b.args)
	b.args = append(b.args, arg)
	b.starts = append(b.starts, elapsed())
	b.mu.Unlock()

	time.Sleep(b.latency)
	if i < len(b.results) {
		return b.results[i]
	}
	return nil
}

// atSeconds converts numbers of seconds to durations.
func atSeconds(seconds ...float64) []time.Duration {
	var times []time.Duration
	for _, s := range seconds {
		times = append(times, time.Duration(s*float64(time.Second)))
	}
	return times
}

// recordFailures sets r.OnFailure. The function that it returns reports the
// failures so far.
func recordFailures[T comparable](r *Runner[T]) func() []Failure[T] {
	var mu sync.Mutex
	var failures []Failure[T]
	r.OnFailure = func(f Failure[T]) {
		mu.Lock()
		defer mu.Unlock()
		failures = append(failures, f)
	}
	return func() []Failure[T] {
		mu.Lock()
		defer mu.Unlock()
		return slices.Clone(failures)
	}
}

// recordRunnerLog sets r.Logger and returns its recorder.
func recordRunnerLog[T comparable](r *Runner[T]) *logRecorder {
	log := new(logRecorder)
	r.Logger = log.logger()
	return log
}

// runAndStopAfter runs r and cancels it after d. It reports an error if the run
// ends for another reason.
func runAndStopAfter[T comparable](t *testing.T, r *Runner[T], d time.Duration) {
	t.Helper()
	if err := r.Run(stopAfter(t, d)); err != errStopped {
		t.Errorf("Run() = %v, want %v", err, errStopped)
	}
}

// runUntilShutDown runs r, and reports an error unless Run returns nil.
func runUntilShutDown[T comparable](t *testing.T, r *Runner[T]) {
	t.Helper()
	if err := r.Run(t.Context()); err != nil {
		t.Errorf("Run() = %v, want nil", err)
	}
}

// runToSuccess runs r until it is idle, and reports an error unless all work
// succeeded.
func runToSuccess[T comparable](t *testing.T, r *Runner[T]) {
	t.Helper()
	if err := r.RunUntilIdle(t.Context()); err != nil {
		t.Errorf("RunUntilIdle() = %v, want nil", err)
	}
}

// checkFailures reports an error if got and want differ. It compares errors
// with errors.Is.
func checkFailures(t *testing.T, got, want []Failure[string]) {
	t.Helper()
	checkEqual(t, "failures", got, want, cmpopts.EquateErrors())
}

// checkIncomplete reports an error unless err is an IncompleteError equal to
// want, whose Remaining must be sorted. It compares errors with errors.Is.
func checkIncomplete(t *testing.T, err error, want IncompleteError[string]) {
	t.Helper()
	got, ok := err.(*IncompleteError[string])
	if !ok {
		t.Errorf("RunUntilIdle() = %v, want %v", err, &want)
		return
	}
	slices.Sort(got.Remaining)
	checkEqual(t, "IncompleteError", *got, want, cmpopts.EquateErrors())
}
