package main

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"

	"example.com/typedqueue"
)

// maxCauses limits the causes kept for one item. The oldest are dropped first.
const maxCauses = 10

// A tracedQueue is a work queue that records a span for each attempt.
//
// The queue collapses duplicates, so one attempt may serve several requests and
// has no single parent. Instead, its span links to the spans of all of them.
type tracedQueue struct {
	tracer trace.Tracer
	queue  typedqueue.RateLimitingQueue[string]

	mu     sync.Mutex         // guards causes and keeps it in step with queue
	causes map[string][]cause // by item, oldest first
}

// A cause is a request that added an item and has not yet been served.
type cause struct {
	link      trace.Link
	attempted bool // an attempt has started since the request
}

func newTracedQueue(tracer trace.Tracer) *tracedQueue {
	return &tracedQueue{tracer: tracer, causes: make(map[string][]cause)}
}

// Add adds item on behalf of the span in ctx. Later attempts link to that span
// until one of them returns nil or the item is discarded. The links outlast
// RequeueAfter, because an item that polls for a result still serves the request.
//
// If a worker has just dequeued item but not yet started its span, that attempt
// gets the link, and the one that Add triggers may have none.
func (q *tracedQueue) Add(ctx context.Context, item string) {
	q.mu.Lock()
	defer q.mu.Unlock()

	if link := trace.LinkFromContext(ctx); link.SpanContext.IsValid() {
		causes := append(q.causes[item], cause{link: link})
		if len(causes) > maxCauses {
			causes = causes[1:]
		}
		q.causes[item] = causes
	}
	q.queue.Add(item)
}

// A processFunc makes one attempt on an item.
type processFunc func(ctx context.Context, item string) error

// NewRunner returns a Runner that calls process in a new span for each attempt.
// The caller may set any of its fields except Queue, Process and OnFailure.
func (q *tracedQueue) NewRunner(process processFunc) *typedqueue.Runner[string] {
	return &typedqueue.Runner[string]{
		Queue: &q.queue,
		Process: func(ctx context.Context, item string) error {
			return q.attempt(ctx, item, process)
		},
		OnFailure: func(f typedqueue.Failure[string]) {
			if f.Discarded {
				q.forgetAttempted(f.Item)
			}
		},
	}
}

// attempt calls process in a span that records its result.
func (q *tracedQueue) attempt(ctx context.Context, item string, process processFunc) error {
	ctx, span := q.tracer.Start(ctx, "process",
		trace.WithLinks(q.markAttempted(item)...),
		trace.WithAttributes(attribute.String("item", item)),
	)
	defer span.End()
	defer func() {
		if v := recover(); v != nil {
			span.SetStatus(codes.Error, fmt.Sprint("panic: ", v))
			panic(v) // the Runner logs it and retries the item
		}
	}()

	err := process(ctx, item)
	switch {
	case err == nil:
		q.forgetAttempted(item)
	case !isOnlyRequeue(err):
		span.RecordError(err)
		span.SetStatus(codes.Error, err.Error())
	}
	return err
}

// isOnlyRequeue reports whether err is nothing but a RequeueAfter, which means
// success. errors.As would also match one that is joined with a real error.
func isOnlyRequeue(err error) bool {
	switch err := err.(type) {
	case *typedqueue.RequeueAfterError:
		return true
	case *typedqueue.TerminalError, *typedqueue.RetryAfterError:
		return false // the outermost marker wins
	case interface{ Unwrap() error }:
		return isOnlyRequeue(err.Unwrap())
	case interface{ Unwrap() []error }:
		joined := err.Unwrap()
		for _, err := range joined {
			if !isOnlyRequeue(err) {
				return false
			}
		}
		return len(joined) > 0
	}
	return false
}

// markAttempted marks the causes of item as attempted and returns their links.
func (q *tracedQueue) markAttempted(item string) []trace.Link {
	q.mu.Lock()
	defer q.mu.Unlock()

	var links []trace.Link
	causes := q.causes[item]
	for i := range causes {
		causes[i].attempted = true
		links = append(links, causes[i].link)
	}
	return links
}

// forgetAttempted drops the causes that the latest attempt on item has dealt
// with. Those that arrived during that attempt belong to the next one.
func (q *tracedQueue) forgetAttempted(item string) {
	q.mu.Lock()
	defer q.mu.Unlock()

	remaining := slices.DeleteFunc(q.causes[item], func(c cause) bool { return c.attempted })
	if len(remaining) == 0 {
		delete(q.causes, item)
		return
	}
	q.causes[item] = remaining
}
