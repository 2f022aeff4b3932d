// Tracing uses OpenTelemetry to link each attempt on an item to the requests
// that caused it.
//
// Usage:
//
//	go -C examples run ./tracing
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"

	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
)

func main() {
	exporter := &printExporter{names: make(map[trace.SpanID]string)}
	tracer := sdktrace.NewTracerProvider(sdktrace.WithSyncer(exporter)).Tracer("shop")
	q := newTracedQueue(tracer)

	handleRequest := func(name, order string) {
		ctx, span := tracer.Start(context.Background(), name)
		defer span.End()
		q.Add(ctx, order)
	}
	handleRequest("Ann pays", "order-1")
	handleRequest("Bob changes the address", "order-1")
	handleRequest("Eve pays", "order-2")

	// The first attempt fails, and another request arrives while it is running.
	first := true
	r := q.NewRunner(func(_ context.Context, order string) error {
		if first {
			first = false
			handleRequest("Ann cancels", order)
			return errors.New("connection refused")
		}
		return nil
	})
	r.Logger = slog.New(slog.DiscardHandler) // print only the spans
	if err := r.RunUntilIdle(context.Background()); err != nil {
		log.Fatal(err)
	}
}

// A printExporter stands in for a tracing backend by printing spans as they end.
type printExporter struct {
	names map[trace.SpanID]string // of the spans printed so far
}

// ExportSpans implements [sdktrace.SpanExporter].
func (e *printExporter) ExportSpans(_ context.Context, spans []sdktrace.ReadOnlySpan) error {
	for _, span := range spans {
		e.names[span.SpanContext().SpanID()] = span.Name()

		fmt.Print(span.Name())
		for _, attr := range span.Attributes() {
			fmt.Print(" ", attr.Value.AsString())
		}
		if status := span.Status(); status.Code == codes.Error {
			fmt.Printf(" (error: %s)", status.Description)
		}
		fmt.Println()

		for _, link := range span.Links() {
			fmt.Println("  caused by:", e.names[link.SpanContext.SpanID()])
		}
	}
	return nil
}

// Shutdown implements [sdktrace.SpanExporter].
func (e *printExporter) Shutdown(context.Context) error { return nil }
