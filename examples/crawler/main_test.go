package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"example.com/typedqueue"
)

func Example() {
	main()
	// Unordered output:
	// fetched https://a.example/
	// fetched https://a.example/about
	// fetched https://b.example/
}

func TestHangingHostIsIsolatedAndReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hanging, healthy := pages("hanging", 100), pages("healthy", 10)
		start := time.Now()
		var inFlight atomic.Int64
		fetch := func(ctx context.Context, page string) ([]string, error) {
			if hostOf(page) == "hanging" {
				defer inFlight.Add(-1)
				if n := inFlight.Add(1); n > 2 {
					t.Errorf("%d concurrent requests to one host, want at most 2", n)
				}
				<-ctx.Done()
				return nil, ctx.Err()
			}

			// The first page takes a second, and the others follow in pairs.
			if got := time.Since(start); got > 5*time.Second {
				t.Errorf("requested %s after %v, want at most 5s", page, got)
			}
			time.Sleep(time.Second)
			return slices.Concat(hanging, healthy), nil
		}

		err := crawl(t.Context(), healthy[0], fetch)
		if e, ok := errors.AsType[*typedqueue.IncompleteError[string]](err); !ok || len(e.Failed) != 100 {
			t.Errorf("crawl() = %v, want 100 failed pages", err)
		}
	})
}

func TestEachPageIsFetchedOnceDespiteOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		site := pages("site", 20)
		start := time.Now()
		var fetched atomic.Int64
		err := crawl(t.Context(), site[0], func(context.Context, string) ([]string, error) {
			if time.Since(start) < 7*time.Minute {
				return nil, errors.New("connection refused")
			}
			fetched.Add(1)
			return site, nil
		})
		if got := fetched.Load(); err != nil || got != 20 {
			t.Errorf("crawl() = %v after %d pages, want nil after 20", err, got)
		}
	})
}

// pages returns n URLs on host.
func pages(host string, n int) []string {
	urls := make([]string, n)
	for i := range urls {
		urls[i] = fmt.Sprintf("https://%s/%d", host, i)
	}
	return urls
}
