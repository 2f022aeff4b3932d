package typedqueue_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"sync/atomic"
	"time"

	"example.com/typedqueue"
)

// An exporter exports tables through a remote service, in two stages.
type exporter struct {
	// start begins an export and returns its ID.
	start func(ctx context.Context, table string) (id string, err error)

	// poll reports whether an export has finished. After an error, the export
	// is started again.
	poll func(ctx context.Context, id string) (done bool, err error)

	pollInterval time.Duration
}

// An export is the state that one attempt leaves for the next.
type export struct {
	table   string
	id      string
	started time.Time
}

// maxExportTime limits polling, which does not count toward MaxAttempts.
const maxExportTime = 10 * time.Minute

// exportAll exports the tables and waits for the exports to finish.
func (e *exporter) exportAll(ctx context.Context, tables ...string) error {
	running := typedqueue.NewStore(func(x export) string { return x.table })

	// A table is never processed twice at once, so its state cannot change
	// between the steps of this function.
	process := func(ctx context.Context, table string) error {
		x, ok := running.Get(table)
		if !ok {
			id, err := e.start(ctx, table)
			if err != nil {
				return err
			}
			x = export{table: table, id: id, started: time.Now()}
			running.Add(x)
		}

		done, err := e.poll(ctx, x.id)
		switch {
		case err != nil || done:
			running.Delete(x)
			return err
		case time.Since(x.started) >= maxExportTime:
			running.Delete(x)
			return errors.New("export timed out")
		default:
			// RequeueAfter would report success, and RunUntilIdle would return.
			return typedqueue.RetryAfter(e.pollInterval, nil)
		}
	}

	var q typedqueue.RateLimitingQueue[string]
	q.AddAll(tables...)
	r := typedqueue.Runner[string]{
		Queue:       &q,
		Process:     process,
		Workers:     8,
		MaxAttempts: 5,
		Timeout:     time.Minute,
	}
	return r.RunUntilIdle(ctx)
}

// This example starts a remote operation and polls it until it has finished,
// without occupying a worker in between.
func Example_polling() {
	var progress atomic.Int64 // simulates the remote service
	e := exporter{
		start: func(ctx context.Context, table string) (string, error) {
			fmt.Println("exporting", table)
			return "export-1", nil
		},
		poll: func(ctx context.Context, id string) (bool, error) {
			percent := progress.Add(50)
			fmt.Printf("%s is at %d%%\n", id, percent)
			return percent >= 100, nil
		},
		pollInterval: 100 * time.Millisecond,
	}
	if err := e.exportAll(context.Background(), "orders"); err != nil {
		log.Fatal(err)
	}
	// Output:
	// exporting orders
	// export-1 is at 50%
	// export-1 is at 100%
}
