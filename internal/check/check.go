// Package check provides what the tests of this module share: assertions, a log
// recorder, a leak tracker, a way to run snippets, and helpers for the virtual time
// of [testing/synctest].
package check

import (
	"errors"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// A TB is the part of [testing.TB] that a property test has too.
type TB interface {
	Helper()
	Errorf(format string, args ...any)
}

// Equal reports an error if got and want differ.
func Equal[T any](t TB, what string, got, want T, opts ...cmp.Option) {
	t.Helper()
	if diff := cmp.Diff(want, got, opts...); diff != "" {
		t.Errorf("%s mismatch (-want +got):\n%s", what, diff)
	}
}

// ErrorIs reports an error unless errors.Is(got, want).
func ErrorIs(t TB, what string, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Errorf("%s = %v, want %v", what, got, want)
	}
}

// Between reports an error unless low <= got <= high.
func Between[T int | time.Duration](t TB, what string, got, low, high T) {
	t.Helper()
	if got < low || got > high {
		t.Errorf("%s = %v, want %v to %v", what, got, low, high)
	}
}

// Panics reports an error unless f panics with a message that starts with
// "typedqueue: " and contains want.
func Panics(t TB, want string, f func()) {
	t.Helper()
	got := PanicValue(f)
	msg, _ := got.(string)
	if !strings.HasPrefix(msg, "typedqueue: ") || !strings.Contains(msg, want) {
		t.Errorf("panic value = %v, want a typedqueue message containing %q", got, want)
	}
}

// PanicValue calls f and returns the value that it panics with, or nil. It uses
// a separate goroutine, so f may also call runtime.Goexit.
func PanicValue(f func()) any {
	value := make(chan any)
	go func() {
		defer func() { value <- recover() }()
		f()
	}()
	return <-value
}

// RunGo writes source to a temporary file with the given name, runs a go command
// on it, and returns the standard output. It stops the test if the command fails.
func RunGo(t *testing.T, command, name, source string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(file, []byte(source), 0o666); err != nil {
		t.Fatal(err)
	}

	cmd := exec.Command("go", command, file)
	cmd.Stderr = t.Output()
	output, err := cmd.Output()
	if err != nil {
		t.Fatalf("go %s: %v\n%s", command, err, output)
	}
	return string(output)
}

// A LogRecorder collects log lines. The zero value is ready to use.
type LogRecorder struct {
	mu       sync.Mutex
	recorded []string
}

// Logger returns a logger that writes to r in text format, without timestamps.
func (r *LogRecorder) Logger() *slog.Logger {
	dropTime := func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey {
			return slog.Attr{}
		}
		return a
	}
	return slog.New(slog.NewTextHandler(r, &slog.HandlerOptions{ReplaceAttr: dropTime}))
}

func (r *LogRecorder) Write(line []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.recorded = append(r.recorded, strings.TrimSuffix(string(line), "\n"))
	return len(line), nil
}

// Lines returns the lines logged so far.
func (r *LogRecorder) Lines() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.recorded)
}
