//go:build unix || windows

// These examples have their own file because some platforms lack SIGPIPE.

package worker_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"example.com/typedqueue"
	"example.com/typedqueue/worker"
)

// This job finishes the rows that it has read, even after a signal. AddContext
// keeps the producer from getting far ahead of the workers.
func ExamplePool_RunWhile() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	// Survive a signal that is sent twice, and a log pipe that it closes. A signal
	// more than a second after the first ends the program at once.
	context.AfterFunc(ctx, func() { time.AfterFunc(time.Second, stop) })
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)

	p := worker.Pool[int]{
		Process: func(ctx context.Context, row int) error {
			fmt.Println("migrated row", row)
			return nil
		},
		Capacity:     2,
		MaxRetryTime: time.Hour,
		GracePeriod:  25 * time.Second, // for the accepted rows, once ctx is done

		// Keep Timeout and the backoff well below GracePeriod.
		Timeout: 10 * time.Second,
		Limiter: typedqueue.NewItemExponentialFailureRateLimiter[int](time.Second, 5*time.Second),
	}
	produce := func(ctx context.Context) error {
		for row := range 3 {
			if err := p.AddContext(ctx, row); err != nil {
				p.Add(row) // it has been read, so it must be finished or reported
				return err
			}
		}
		return nil
	}
	if err := p.RunWhile(ctx, produce); err != nil {
		log.Fatal(err)
	}
	// Output:
	// migrated row 0
	// migrated row 1
	// migrated row 2
}

// This service finishes the requests that it has accepted, even after a signal.
func ExamplePool_Serve() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	// Survive a signal that is sent twice, and a log pipe that it closes. A signal
	// more than a second after the first ends the program at once.
	context.AfterFunc(ctx, func() { time.AfterFunc(time.Second, stop) })
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)

	p := worker.Pool[string]{
		Process: func(ctx context.Context, name string) error {
			fmt.Println("synced", name)
			return nil
		},
		Timeout:      10 * time.Second,
		MaxRetryTime: 24 * time.Hour,
		GracePeriod:  25 * time.Second,
		Capacity:     20, // no more than the worker can finish in that time
	}
	listen := func(ctx context.Context) error {
		// Simulate two requests, and then a signal.
		for _, name := range []string{"ann", "bob"} {
			if err := p.TryAdd(name); err != nil {
				fmt.Println("refused", name)
			}
		}
		stop()

		<-ctx.Done()
		return nil
	}
	if err := p.Serve(ctx, listen); err != nil {
		log.Fatal(err)
	}
	// Output:
	// synced ann
	// synced bob
}
