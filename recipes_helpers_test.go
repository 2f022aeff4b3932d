package typedqueue_test

import (
	"context"
	"errors"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"example.com/typedqueue"
	"github.com/google/go-cmp/cmp"
)

// The recipes files test the programs in the example files under failure. The
// tests are kept apart because the documentation shows an example's whole file
// only if that file contains no tests.

var errUnavailable = errors.New("service unavailable")

// runRecipe runs f in a synctest bubble, with the default logger silenced.
func runRecipe(t *testing.T, f func(*testing.T)) {
	t.Helper()
	defer log.SetOutput(log.Writer())
	log.SetOutput(io.Discard)
	synctest.Test(t, f)
}

// checkEqual reports an error if got and want differ.
func checkEqual[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("%s mismatch (-want +got):\n%s", what, diff)
	}
}

// incompleteItems returns the sorted items of err, which must be an
// IncompleteError.
func incompleteItems(t *testing.T, err error) (failed, remaining []string) {
	t.Helper()
	var incomplete *typedqueue.IncompleteError[string]
	if !errors.As(err, &incomplete) {
		t.Fatalf("error = %v, want an IncompleteError", err)
	}
	for _, f := range incomplete.Failed {
		failed = append(failed, f.Item)
	}
	slices.Sort(failed)
	return failed, slices.Sorted(slices.Values(incomplete.Remaining))
}

// numbered returns n strings that consist of prefix and a number from zero up.
func numbered(prefix string, n int) []string {
	names := make([]string, n)
	for i := range names {
		names[i] = prefix + strconv.Itoa(i)
	}
	return names
}

// elapsedSeconds returns the time since the start of the bubble, rounded to a
// millisecond.
func elapsedSeconds() float64 {
	d := time.Since(time.Date(2000, time.January, 1, 0, 0, 0, 0, time.UTC))
	return float64(d.Round(time.Millisecond)) / float64(time.Second)
}

// workFor simulates a call that takes d, unless ctx is done first.
func workFor(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// A recorder collects values by key, from any goroutine. The zero value is
// ready to use.
type recorder[V any] struct {
	mu     sync.Mutex
	values map[string][]V
}

// add records value and returns the number of values that key now has.
func (r *recorder[V]) add(key string, value V) int {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.values == nil {
		r.values = make(map[string][]V)
	}
	r.values[key] = append(r.values[key], value)
	return len(r.values[key])
}

// get returns the values of key in the order they were added.
func (r *recorder[V]) get(key string) []V {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.values[key])
}

// clientFor returns a client that calls handler instead of using the network.
func clientFor(handler http.HandlerFunc) *http.Client {
	return &http.Client{Transport: handlerTransport(handler)}
}

type handlerTransport http.HandlerFunc

func (handle handlerTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	handle(w, req)
	return w.Result(), nil
}
