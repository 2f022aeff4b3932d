// Package etcd_test tests contrib/etcd against real etcd servers, which it
// embeds in the test process.
package etcd_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

var (
	rounds = flag.Int("etcd.rounds", 15, "number of rounds in the randomized test")
	seed   = flag.Uint64("etcd.seed", rand.Uint64(), "seed of the randomized test")
)

const (
	// waitTimeout only keeps a broken test from hanging. It is far longer than
	// any wait should be, even on a loaded machine.
	waitTimeout = 2 * time.Minute

	pollInterval = 20 * time.Millisecond
)

func newRandom(t *testing.T) *rand.Rand {
	t.Logf("-etcd.seed=%d", *seed)
	return rand.New(rand.NewPCG(*seed, 0))
}

// retry calls f until it succeeds.
func retry(t *testing.T, f func() error) {
	t.Helper()
	deadline := time.Now().Add(waitTimeout)
	for err := f(); err != nil; err = f() {
		if time.Now().After(deadline) {
			t.Fatalf("after %v: %v", waitTimeout, err)
		}
		time.Sleep(pollInterval)
	}
}

// waitFor polls get until it returns want.
func waitFor[T any](t *testing.T, what string, want T, get func() T) {
	t.Helper()
	retry(t, func() error { return compare(what, want, get()) })
}

// compare returns an error that shows how got differs from want, if it does.
func compare[T any](what string, want, got T) error {
	if diff := cmp.Diff(want, got); diff != "" {
		return fmt.Errorf("%s (-want +got):\n%s", what, diff)
	}
	return nil
}

// receive returns the next value from c.
func receive[T any](t *testing.T, what string, c <-chan T) T {
	t.Helper()
	var v T
	select {
	case v = <-c:
	case <-time.After(waitTimeout):
		t.Fatalf("timed out waiting for %s", what)
	}
	return v
}

// runInBackground calls run in a goroutine. The stop function cancels its context
// and waits for it, and is also called at the end of the test.
func runInBackground(t *testing.T, run func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := run(ctx); !errors.Is(err, context.Canceled) {
			t.Errorf("Run = %v, want %v", err, context.Canceled)
		}
	})

	stop = func() {
		cancel()
		wg.Wait()
	}
	t.Cleanup(stop)
	return stop
}

// A logRecorder keeps a log for inspection and copies it to the test's output.
type logRecorder struct {
	t    *testing.T
	mu   sync.Mutex
	text strings.Builder
}

func (l *logRecorder) logger() *slog.Logger {
	return slog.New(slog.NewTextHandler(l, nil))
}

func (l *logRecorder) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.text.Write(p)
	return l.t.Output().Write(p)
}

func (l *logRecorder) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// waitFor waits until s has been logged.
func (l *logRecorder) waitFor(s string) {
	l.t.Helper()
	waitFor(l.t, fmt.Sprintf("log contains %q", s), true, func() bool { return strings.Contains(l.String(), s) })
}

// checkNoWarnings checks that only routine events have been logged.
func (l *logRecorder) checkNoWarnings() {
	l.t.Helper()
	if got := strings.Count(l.String(), "level=WARN"); got != 0 {
		l.t.Errorf("logged %d warnings, want none", got)
	}
}
