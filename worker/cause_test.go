package worker_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/time/rate"

	"example.com/typedqueue/internal/check"
	"example.com/typedqueue/worker"
)

// Package net/http returns the cause of a context in place of its error. So a cause that
// a Pool gives to a callback must pass the same tests as that error.

// errorKind holds what a client can learn about an error, apart from its text.
type errorKind struct {
	Canceled, DeadlineExceeded, EOF, OSTimeout, NetTimeout, Temporary bool
}

func kindOf(err error) errorKind {
	var netErr net.Error
	var temporary interface{ Temporary() bool }
	return errorKind{
		Canceled:         errors.Is(err, context.Canceled),
		DeadlineExceeded: errors.Is(err, context.DeadlineExceeded),
		EOF:              errors.Is(err, io.EOF),
		OSTimeout:        os.IsTimeout(err),
		NetTimeout:       errors.As(err, &netErr) && netErr.Timeout(),
		Temporary:        errors.As(err, &temporary) && temporary.Temporary(),
	}
}

// checkCause waits until ctx is done, and compares its cause with its error.
func checkCause(t *testing.T, what string, ctx context.Context) {
	t.Helper()
	<-ctx.Done()
	check.Equal(t, "cause of the context of "+what, kindOf(context.Cause(ctx)), kindOf(ctx.Err()))
}

func TestHTTPClientRecognizesTimeout(t *testing.T) {
	for name, sendsHeader := range map[string]bool{"no response": false, "half a body": true} {
		t.Run(name, func(t *testing.T) {
			var seen sync.Map
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if _, isRetry := seen.LoadOrStore(r.URL.Path, true); isRetry {
					return
				}
				if sendsHeader {
					http.NewResponseController(w).Flush()
				}
				<-r.Context().Done()
			}))
			defer server.Close()

			const numItems = 20
			p := newPool[string]()
			p.Workers, p.Timeout, p.Limiter = numItems, 50*time.Millisecond, fixedBackoff[string](time.Millisecond)
			p.Process = func(ctx context.Context, item string) error {
				err := fetch(ctx, server.Client(), server.URL+"/"+item)
				if kind := kindOf(err); kind.NetTimeout && kind.OSTimeout {
					return err
				}
				return worker.Terminal(err)
			}
			p.AddAll(distinctItems(numItems)...)

			runToSuccess(t, p)
			check.Equal(t, "Succeeded", p.Stats().Succeeded, numItems)
			check.Equal(t, "every item has timed out", p.Stats().Retries >= numItems, true)
		})
	}
}

// fetch reads the whole response to a GET request.
func fetch(ctx context.Context, client *http.Client, url string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	_, err = io.Copy(io.Discard, resp.Body)
	return err
}

func TestCauseOfTimeoutIsDeadlineExceededItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPool[string]()
		p.Timeout = time.Second
		p.Process = func(ctx context.Context, _ string) error {
			checkCause(t, "Process", ctx)
			check.Equal(t, "cause == DeadlineExceeded", context.Cause(ctx) == context.DeadlineExceeded, true)
			return nil
		}
		p.Add("a")
		runToSuccess(t, p)
	})
}

func TestAbortedRunCancelsItsCallbacksAndReturnsTheReason(t *testing.T) {
	type pool = *worker.Pool[string]
	type producer = func(context.Context) error
	runs := map[string]func(pool, context.Context, producer) error{
		"Run":          func(p pool, ctx context.Context, _ producer) error { return p.Run(ctx) },
		"RunUntilIdle": func(p pool, ctx context.Context, _ producer) error { return p.RunUntilIdle(ctx) },
		"RunWhile":     pool.RunWhile,
		"Serve":        pool.Serve,
	}
	for name, run := range runs {
		check.Bubble(t, name, func(t *testing.T) {
			p := newPool[string]()
			p.Workers, p.GracePeriod, p.RateLimit = 2, time.Second, rate.NewLimiter(1, 1)
			p.Process = func(ctx context.Context, _ string) error {
				p.RateLimit.SetBurst(0)
				p.Add("b")
				if name == "Serve" {
					return blockUntilDone(ctx) // the end of its grace period is no clean stop
				}
				checkCause(t, "Process", ctx)
				return nil
			}
			p.Add("a")

			err := run(p, t.Context(), func(ctx context.Context) error {
				checkCause(t, "the producer", ctx)
				return nil
			})
			if !strings.HasSuffix(fmt.Sprint(err), errNoTokens.Error()) || errors.Is(err, context.Canceled) {
				t.Errorf("%s() = %v, want %v, and no clean stop", name, err, errNoTokens)
			}
		})
	}
}

func TestCallsContextEndsWithTheCallOnlyIfThereIsATimeout(t *testing.T) {
	for timeout, want := range map[time.Duration]error{0: nil, time.Hour: context.Canceled} {
		synctest.Test(t, func(t *testing.T) {
			var callCtx context.Context
			p := newPool[string]()
			p.Timeout = timeout
			p.Process = func(ctx context.Context, _ string) error {
				callCtx = ctx
				return nil
			}
			p.Add("a")

			p.RunWhile(t.Context(), func(context.Context) error {
				synctest.Wait()
				check.ErrorIs(t, "Err() after the call", callCtx.Err(), want)
				return nil
			})
			checkCause(t, "a call of an earlier run", callCtx)
		})
	}
}
