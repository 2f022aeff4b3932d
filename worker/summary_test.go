package worker_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net/http"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"example.com/typedqueue/internal/check"
	"example.com/typedqueue/worker"
)

// This file tests what a Pool keeps of the errors of waiting items.

// A responseError holds its response, and so its request, as an SDK's error does.
type responseError struct{ resp *http.Response }

func (e *responseError) Error() string { return e.resp.Status }

const uploadBytes = 256 << 10

// failedUpload returns an error that holds uploadBytes.
func failedUpload() error {
	req, _ := http.NewRequest(http.MethodPut, "/", strings.NewReader(strings.Repeat("x", uploadBytes)))
	return &responseError{&http.Response{Status: "503 Service Unavailable", Request: req}}
}

func TestWaitingItemsDoNotKeepTheirErrors(t *testing.T) {
	const numItems, status = 200, "503 Service Unavailable"
	results := map[string]func() error{
		"failure":            failedUpload,
		"RetryAfter":         func() error { return worker.RetryAfter(time.Hour, failedUpload()) },
		"discard":            func() error { return worker.Terminal(failedUpload()) },
		"LogValue":           func() error { return redactedError{failedUpload()} },
		"PanicError":         func() error { return &worker.PanicError{Value: failedUpload()} },
		"long text":          func() error { return errors.New(status + strings.Repeat("x", uploadBytes)) },
		"part of a long one": func() error { return errors.New((status + strings.Repeat("x", uploadBytes))[:100]) },
	}
	for name, result := range results {
		for _, batchSize := range []int{0, 10} {
			check.Bubble(t, fmt.Sprint(name, "/BatchSize=", batchSize), func(t *testing.T) {
				p := newPool[int]()
				p.Process = func(context.Context, int) error { return result() }
				if batchSize > 0 {
					p.Process, p.BatchSize = nil, batchSize
					p.ProcessBatch = func(_ context.Context, items []int) error {
						return errorForEach(items, func(int) error { return result() })
					}
				}
				before := check.LiveHeapBytes()
				p.AddAll(numberedItems(numItems)...)
				go p.Run(t.Context())
				synctest.Wait()
				p.AddAll(numberedItems(numItems)...) // so that the discarded ones are held too

				check.Between(t, "bytes kept for each item", (check.LiveHeapBytes()-before)/numItems, math.MinInt, 10<<10)
				held := p.Snapshot(numItems).Held
				check.Equal(t, "held items", len(held), numItems)
				for _, w := range held {
					if !strings.Contains(w.Err.Error(), status) {
						t.Fatalf("Err = %q, want it to contain %q", w.Err, status)
					}
				}
			})
		}
	}
}

// errorForEach returns an ItemErrors with the result of errFor for each item.
func errorForEach(items []int, errFor func(int) error) error {
	errs := make(worker.ItemErrors[int])
	for _, item := range items {
		errs[item] = errFor(item)
	}
	return errs
}

func TestSnapshotHasTheTextOfAnError(t *testing.T) {
	limit := strings.Repeat("é\xff", 512)
	tests := map[string]struct {
		err             error
		message, logged string
	}{
		"plain":       {errTest, "test error", "test error"},
		"marker":      {worker.RetryAfter(time.Hour, errTest), "test error", "test error"},
		"LogValue":    {redactedError{errTest}, "test error", "redacted"},
		"both":        {worker.RetryAfter(time.Hour, redactedError{errTest}), "test error", "redacted"},
		"nil pointer": {(*responseError)(nil), "<nil>", "<nil>"},
		"longest":     {errors.New(limit), limit, limit},
		"too long":    {errors.New(limit + "y"), limit, limit},
		"long secret": {redactedError{errors.New(limit + "y")}, limit, "redacted"},
	}
	for name, tt := range tests {
		check.Bubble(t, name, func(t *testing.T) {
			p := newPool[string]()
			runManually(t, p).attempt(tt.err, "a")

			got := p.Snapshot(1).Held[0].Err
			check.Equal(t, "message", got.Error(), tt.message)
			check.Equal(t, "logged text", slog.AnyValue(got).Resolve().String(), tt.logged)
			check.Equal(t, "errors.Is()", errors.Is(got, tt.err), false)
		})
	}
}

func TestSnapshotInJSONHasTheLoggedTextOfAnError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPool[string]()
		run := runManually(t, p)
		run.attempt(errTest, "a")
		run.attempt(worker.RetryAfter(time.Minute, redactedError{errTest}), "b")

		got, err := json.Marshal(p.Snapshot(2).Held)
		check.ErrorIs(t, "Marshal()", err, nil)
		check.Equal(t, "JSON", string(got), `[{"Item":"a","DueIn":1000000000,"Failures":1,"Err":"test error"},`+
			`{"Item":"b","DueIn":60000000000,"Failures":0,"Err":"redacted"}]`)
	})
}

func TestEachFailureFormatsItsErrorOnce(t *testing.T) {
	marks := map[string]func(error) error{
		"plain":      func(err error) error { return err },
		"Terminal":   worker.Terminal,
		"RetryAfter": func(err error) error { return worker.RetryAfter(time.Hour, err) },
	}
	for name, mark := range marks {
		check.Bubble(t, name, func(t *testing.T) {
			p := newPool[string]()
			timesFormatted.Store(0)
			runManually(t, p).attempt(mark(stringError("counted")), "a")
			p.Snapshot(1)
			check.Equal(t, "calls to Error", timesFormatted.Load(), 1)
		})
	}
}

// Formatting any of these visits the whole batch.
func TestOneErrorOfALargeBatchIsFormattedOnce(t *testing.T) {
	const numItems = 10_000
	long := strings.Repeat("x", 10*numItems)
	itemErrs := errorForEach(numberedItems(numItems), func(item int) error { return errorAbout(item) })
	tests := map[string]struct {
		err       error
		wantText  string
		wantCalls int64
	}{
		"map":                   {mapError{"text": long}, long[:1024], 1},
		"struct around a slice": {outerError{inner: sliceError{long}}, long[:1024], 1},
		"ItemErrors":            {worker.RetryAfter(time.Hour, itemErrs), "typedqueue: errors for 10000 items", 0},
	}
	for name, tt := range tests {
		check.Bubble(t, name, func(t *testing.T) {
			p := newPool[int]()
			p.ProcessBatch, p.BatchSize = alwaysReturn[[]int](tt.err), numItems
			p.AddAll(numberedItems(numItems)...)

			timesFormatted.Store(0)
			allocated := check.AllocatedBytes(func() { runAndStopAfter(t, p, time.Millisecond) })
			check.Equal(t, "calls to Error", timesFormatted.Load(), tt.wantCalls)
			check.Between(t, "bytes allocated for each item", allocated/numItems, 1, 4<<10)

			held := p.Snapshot(numItems).Held
			check.Equal(t, "held items", len(held), numItems)
			for _, w := range held {
				if got := w.Err.Error(); got != tt.wantText {
					t.Fatalf("Err of item %d = %.100q, want %.100q", w.Item, got, tt.wantText)
				}
			}
		})
	}
}

// The errors of the items differ, and each quotes one that is as large as the batch.
func TestErrorsOfABatchAreNotFormattedInQuadraticTime(t *testing.T) {
	const numItems, sharedBytes = 10_000, 1 << 20
	synctest.Test(t, func(t *testing.T) {
		shared := errors.New(strings.Repeat("x", sharedBytes))
		p := newPool[int]()
		p.BatchSize = numItems
		p.ProcessBatch = func(_ context.Context, items []int) error {
			return errors.Join(shared, errorForEach(items, func(item int) error { return errorAbout(item) }))
		}
		p.AddAll(numberedItems(numItems)...)

		allocated := check.AllocatedBytes(func() { runAndStopAfter(t, p, time.Millisecond) })
		check.Between(t, "bytes allocated", allocated, 1, 200*sharedBytes)

		var own, omitted int
		for _, w := range p.Snapshot(numItems).Failing {
			switch text := w.Err.Error(); {
			case strings.HasPrefix(text, errorAbout(w.Item).Error()+"\nxxx"):
				own++
			case text == "typedqueue: one of many long errors in its batch":
				omitted++
			}
		}
		check.Equal(t, "errors with their own text", own, 17)
		check.Equal(t, "errors without it", omitted, numItems-17)
	})
}

func TestEachItemOfALargeBatchKeepsTheTextOfItsError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		errFor := func(item int) error { return errorAbout(fmt.Sprintf("%1000d", item)) }
		p := newPool[int]()
		p.BatchSize = 20_000
		p.ProcessBatch = func(_ context.Context, items []int) error { return errorForEach(items, errFor) }
		p.AddAll(numberedItems(p.BatchSize)...)
		runAndStopAfter(t, p, time.Millisecond)

		failing := p.Snapshot(p.BatchSize).Failing
		check.Equal(t, "failing items", len(failing), p.BatchSize)
		for _, w := range failing {
			if got, want := w.Err.Error(), errFor(w.Item).Error(); got != want {
				t.Fatalf("Err = %q, want %q", got, want)
			}
		}
	})
}

func TestIncompleteErrorKeepsErrorsWholeUnlessTheJobReturnsSmallerOnes(t *testing.T) {
	const numItems = 200
	run := func(convert func(error) error) (kept int, err error) {
		p := newPool[int]()
		p.Process = func(context.Context, int) error { return worker.Terminal(convert(failedUpload())) }
		p.AddAll(numberedItems(numItems)...)
		before := check.LiveHeapBytes()
		defer runtime.KeepAlive(p)

		err = p.RunUntilIdle(t.Context())
		return (check.LiveHeapBytes() - before) / numItems, err
	}

	kept, _ := run(func(error) error { return errors.New("upload failed") })
	check.Between(t, "bytes kept for each small error", kept, math.MinInt, 10<<10)

	_, err := run(func(err error) error { return err })
	failed := err.(*worker.IncompleteError[int]).Failed
	check.Equal(t, "failures", len(failed), numItems)
	for _, f := range failed {
		check.Equal(t, "errors.As()", errors.As(f.Err, new(*responseError)), true)
	}
}
