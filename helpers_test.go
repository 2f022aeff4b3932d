package typedqueue

import (
	"context"
	"errors"
	"log/slog"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
)

var errTest = errors.New("test error")

// discardLogger silences the failures that a test provokes.
var discardLogger = slog.New(slog.DiscardHandler)

// checkEqual reports an error if got and want differ.
func checkEqual[T any](t testing.TB, what string, got, want T, opts ...cmp.Option) {
	t.Helper()
	if diff := cmp.Diff(want, got, opts...); diff != "" {
		t.Errorf("%s mismatch (-want +got):\n%s", what, diff)
	}
}

// checkPanics reports an error unless f panics with a message that starts with
// "typedqueue: " and contains want.
func checkPanics(t testing.TB, want string, f func()) {
	t.Helper()
	got := panicValue(f)
	msg, _ := got.(string)
	if !strings.HasPrefix(msg, "typedqueue: ") || !strings.Contains(msg, want) {
		t.Errorf("panic value = %v, want a typedqueue message containing %q", got, want)
	}
}

// panicValue calls f and returns the value that it panics with, or nil. It uses
// a separate goroutine, so f may also call runtime.Goexit.
func panicValue(f func()) any {
	value := make(chan any)
	go func() {
		defer func() { value <- recover() }()
		f()
	}()
	return <-value
}

// runInBubble runs f as a subtest of t in its own synctest bubble.
func runInBubble(t *testing.T, name string, f func(*testing.T)) {
	t.Helper()
	t.Run(name, func(t *testing.T) { synctest.Test(t, f) })
}

// advanceTime advances the bubble's clock by d, and then waits until all other
// goroutines are blocked.
func advanceTime(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// elapsed returns the time since the start of the bubble.
func elapsed() time.Duration {
	return time.Since(time.Date(2000, time.January, 1, 0, 0, 0, 0, time.UTC))
}

// canceledContext returns a context that is already canceled.
func canceledContext() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}

// fixedBackoff returns a limiter that counts failures and always returns d.
func fixedBackoff[T comparable](d time.Duration) RateLimiter[T] {
	return NewItemExponentialFailureRateLimiter[T](d, d)
}

// raceEnabled reports whether the race detector is on.
func raceEnabled() bool {
	info, ok := debug.ReadBuildInfo()
	return ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
}

// liveHeapBytes returns the size of the heap after a garbage collection.
func liveHeapBytes() int64 {
	runtime.GC()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

// A logRecorder collects log lines. The zero value is ready to use.
type logRecorder struct {
	mu       sync.Mutex
	recorded []string
}

// logger returns a logger that writes to r in text format, without timestamps.
func (r *logRecorder) logger() *slog.Logger {
	dropTime := func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey {
			return slog.Attr{}
		}
		return a
	}
	return slog.New(slog.NewTextHandler(r, &slog.HandlerOptions{ReplaceAttr: dropTime}))
}

func (r *logRecorder) Write(line []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.recorded = append(r.recorded, strings.TrimSuffix(string(line), "\n"))
	return len(line), nil
}

// lines returns the lines logged so far.
func (r *logRecorder) lines() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.recorded)
}

// checkErrorIs reports an error unless errors.Is(got, want).
func checkErrorIs(t testing.TB, what string, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Errorf("%s = %v, want %v", what, got, want)
	}
}

// stopAfter returns a context that is done after d, with the cause errStopped.
func stopAfter(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeoutCause(t.Context(), d, errStopped)
	t.Cleanup(cancel)
	return ctx
}
