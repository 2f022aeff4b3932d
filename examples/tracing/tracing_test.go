package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"example.com/typedqueue"
)

var errUnavailable = errors.New("unavailable")

// A testQueue is a tracedQueue that records its spans.
type testQueue struct {
	*tracedQueue
	attempts      *tracetest.SpanRecorder
	requestTracer trace.Tracer
	requestNames  sync.Map // from trace.SpanID to string
}

func newTestQueue() *testQueue {
	attempts := tracetest.NewSpanRecorder()
	provider := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(attempts))
	return &testQueue{
		tracedQueue:   newTracedQueue(provider.Tracer("attempts")),
		attempts:      attempts,
		requestTracer: sdktrace.NewTracerProvider().Tracer("requests"),
	}
}

// request adds item once for each name, from a span with that name.
func (q *testQueue) request(item string, names ...string) {
	for _, name := range names {
		ctx, span := q.requestTracer.Start(context.Background(), name)
		q.requestNames.Store(span.SpanContext().SpanID(), name)
		q.Add(ctx, item)
		span.End()
	}
}

// linkedRequests returns the names of the requests that span links to.
func (q *testQueue) linkedRequests(span sdktrace.ReadOnlySpan) []string {
	var names []string
	for _, link := range span.Links() {
		name, _ := q.requestNames.Load(link.SpanContext.SpanID())
		names = append(names, name.(string))
	}
	return names
}

// run processes the queue until it is idle and returns the span of each attempt.
// The first attempt calls first, and all others succeed.
func (q *testQueue) run(ctx context.Context, first func() error) []sdktrace.ReadOnlySpan {
	r := q.NewRunner(func(context.Context, string) error {
		if len(q.attempts.Ended()) == 0 {
			return first()
		}
		return nil
	})
	r.Logger = slog.New(slog.DiscardHandler)
	_ = r.RunUntilIdle(ctx) // some tests discard their item
	return q.attempts.Ended()
}

func TestAttemptsLinkToTheirCauses(t *testing.T) {
	const item = "order"
	requestB := func(q *testQueue) { q.request(item, "b") }

	// Each test begins with a request named "a".
	tests := []struct {
		name   string
		during func(*testQueue) // called during the first attempt
		err    error            // result of the first attempt
		want   [][]string       // linked requests of each attempt
	}{
		{
			name: "additions without a span evict no cause",
			during: func(q *testQueue) {
				for range maxCauses {
					q.Add(context.Background(), item)
				}
			},
			err:  errUnavailable,
			want: [][]string{{"a"}, {"a"}},
		},
		{
			name:   "added during a success",
			during: requestB,
			want:   [][]string{{"a"}, {"b"}},
		},
		{
			name:   "added during a failure",
			during: requestB,
			err:    errUnavailable,
			want:   [][]string{{"a"}, {"a", "b"}},
		},
		{
			name:   "added during a terminal failure",
			during: requestB,
			err:    typedqueue.Terminal(errUnavailable),
			want:   [][]string{{"a"}, {"b"}},
		},
		{
			name: "requeued",
			err:  typedqueue.RequeueAfter(0),
			want: [][]string{{"a"}, {"a"}},
		},
		{
			name:   "too many causes",
			during: func(q *testQueue) { q.request(item, slices.Repeat([]string{"b"}, 2*maxCauses)...) },
			want:   [][]string{{"a"}, slices.Repeat([]string{"b"}, maxCauses)},
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				q := newTestQueue()
				q.request(item, "a")
				spans := q.run(t.Context(), func() error {
					if tt.during != nil {
						tt.during(q)
					}
					return tt.err
				})

				var got [][]string
				for _, span := range spans {
					got = append(got, q.linkedRequests(span))
				}
				if diff := cmp.Diff(tt.want, got); diff != "" {
					t.Errorf("linked requests (-want +got):\n%s", diff)
				}
				if len(q.causes) > 0 {
					t.Errorf("remaining causes = %v, want none", q.causes)
				}
			})
		})
	}
}

func TestSpanStatusReflectsResult(t *testing.T) {
	requeue := typedqueue.RequeueAfter(time.Hour)
	tests := map[string]struct {
		err  error
		want codes.Code
	}{
		"success":           {err: nil, want: codes.Unset},
		"wrapped requeue":   {err: fmt.Errorf("polling: %w", requeue), want: codes.Unset},
		"joined requeues":   {err: errors.Join(requeue, requeue), want: codes.Unset},
		"error":             {err: errUnavailable, want: codes.Error},
		"postponed":         {err: typedqueue.RetryAfter(time.Second, nil), want: codes.Error},
		"requeue and error": {err: errors.Join(requeue, errUnavailable), want: codes.Error},
		"terminal requeue":  {err: typedqueue.Terminal(requeue), want: codes.Error},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				q := newTestQueue()
				q.request("order", "a")
				spans := q.run(t.Context(), func() error { return tt.err })

				if got := spans[0].Status().Code; got != tt.want {
					t.Errorf("status = %v, want %v", got, tt.want)
				}
			})
		})
	}
}

func TestPanicMarksSpanAndIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newTestQueue()
		q.request("order", "a")

		var got []sdktrace.Status
		for _, span := range q.run(t.Context(), func() error { panic("bug") }) {
			got = append(got, span.Status())
		}
		want := []sdktrace.Status{{Code: codes.Error, Description: "panic: bug"}, {Code: codes.Unset}}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("statuses (-want +got):\n%s", diff)
		}
	})
}

func TestConcurrentRequestsAreEachLinkedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newTestQueue()
		r := q.NewRunner(func(context.Context, string) error { return nil })
		r.Workers = 4
		go r.Run(t.Context())

		want := make(map[string]int)
		for i := range 100 * maxCauses {
			item, name := strconv.Itoa(i/maxCauses), strconv.Itoa(i)
			want[name] = 1
			go q.request(item, name)
		}
		synctest.Wait()

		got := make(map[string]int)
		for _, span := range q.attempts.Ended() {
			for _, name := range q.linkedRequests(span) {
				got[name]++
			}
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("links per request (-want +got):\n%s", diff)
		}
	})
}
