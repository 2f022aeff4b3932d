package informer

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"example.com/typedqueue/internal/check"
)

// Package net/http returns the cause of a context in place of its error, so these tests
// end the watches of a real client.

func getStream(ctx context.Context, server *httptest.Server) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, server.URL, nil)
	if err != nil {
		return nil, err
	}
	return server.Client().Do(req)
}

// newStreamServer starts a server that sends 4 bytes of 100, and then hangs.
func newStreamServer(t *testing.T) *httptest.Server {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Length", "100")
		io.WriteString(w, "half")
		http.NewResponseController(w).Flush()
		<-r.Context().Done()
	}))
	t.Cleanup(server.Close)
	return server
}

// A client that retries every other error would otherwise never return.
func TestHTTPClientRecognizesThatItsWatchIsCanceled(t *testing.T) {
	tests := map[string]struct {
		reflector Reflector[revision, int]
		event     revisionEvent
	}{
		"idle":                {Reflector[revision, int]{IdleTimeout: 10 * time.Millisecond}, revisionEvent{Type: Bookmark}},
		"list is due":         {Reflector[revision, int]{RelistInterval: 10 * time.Millisecond}, revisionEvent{Type: Bookmark}},
		"unknown event":       {event: revisionEvent{Type: "Renamed"}},
		"key function panics": {event: revisionEvent{Type: Updated}},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			server := newStreamServer(t)
			ctx, stop := context.WithCancelCause(t.Context())
			tt.reflector.Client = watchFunc(func(ctx context.Context, _ int, emit func(revisionEvent)) error {
				defer stop(errStopped)
				emit(tt.event)
				resp, err := getStream(ctx, server)
				if err == nil {
					defer resp.Body.Close()
					_, err = io.ReadAll(resp.Body)
				}
				check.ErrorIs(t, "error of the poll", err, context.Canceled)

				_, err = getStream(ctx, server)
				check.ErrorIs(t, "error of a retry", err, context.Canceled)
				return err
			})
			inf := New(func(revision) string { panic("boom") }, tt.reflector.Source())
			inf.Logger = discardLogger

			check.ErrorIs(t, "Run()", inf.Run(ctx), errStopped)
		})
	}
}

func TestEndOfWatchIsNotTakenForEndOfBody(t *testing.T) {
	for name, result := range map[string]error{"nil": nil, "EOF": io.EOF, "error": errTest} {
		t.Run(name, func(t *testing.T) {
			server := newStreamServer(t)
			ctx, stop := context.WithCancelCause(t.Context())
			watch := watchFunc(func(ctx context.Context, _ int, _ func(revisionEvent)) error {
				resp, err := getStream(ctx, server)
				if err != nil {
					stop(err)
					return err
				}
				go func() {
					defer stop(errStopped)
					defer resp.Body.Close()
					if body, err := io.ReadAll(resp.Body); !errors.Is(err, context.Canceled) {
						t.Errorf("ReadAll() = %q, %v, want %v", body, err, context.Canceled)
					}
				}()
				return result
			})
			inf := New(revisionKey, WatchSource(watch))
			inf.Logger = discardLogger

			check.ErrorIs(t, "Run()", inf.Run(ctx), errStopped)
		})
	}
}
