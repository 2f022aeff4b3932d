package typedqueue_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"example.com/typedqueue"
)

// A bulkFunc indexes documents in one request. It returns the errors of the
// documents that were rejected, or an error if the whole request failed. Errors
// that no retry can fix, such as invalid credentials, must be marked Terminal.
type bulkFunc func(ctx context.Context, ids []string) (rejected map[string]error, err error)

// indexAll indexes the documents in batches. A document that is rejected five
// times is discarded, but an outage discards nothing, however long it lasts.
func indexAll(ctx context.Context, ids []string, bulk bulkFunc) error {
	const outageDelay = 5 * time.Second

	var q typedqueue.RateLimitingQueue[string]
	q.AddAll(ids...)

	indexBatch := func(ctx context.Context, batch []string) error {
		rejected, err := bulk(ctx, batch)

		var terminal *typedqueue.TerminalError
		switch {
		case err == nil:
			// Only the rejected documents are retried. An empty map is success.
			return typedqueue.ItemErrors[string](rejected)
		case errors.As(err, &terminal):
			return err
		default:
			// A plain error would count against every document of the batch.
			// The pause spares the backend the rest of the queue meanwhile.
			time.AfterFunc(outageDelay, q.Pause())
			return typedqueue.RetryAfter(outageDelay, err)
		}
	}

	r := typedqueue.Runner[string]{
		Queue:        &q,
		ProcessBatch: indexBatch,
		BatchSize:    500,
		Workers:      4,
		MaxAttempts:  5,
		Timeout:      time.Minute,
	}
	return r.RunUntilIdle(ctx)
}

// This example sends documents to a search index 500 at a time, and tells the
// failure of a document from an outage of the backend.
func Example_bulkIndexer() {
	var ids []string
	for i := range 1200 {
		ids = append(ids, fmt.Sprint("doc-", i))
	}

	bulk := func(ctx context.Context, ids []string) (map[string]error, error) {
		fmt.Println("indexed", len(ids), "documents")
		return nil, nil
	}
	if err := indexAll(context.Background(), ids, bulk); err != nil {
		log.Fatal(err)
	}
	// Unordered output:
	// indexed 500 documents
	// indexed 500 documents
	// indexed 200 documents
}
