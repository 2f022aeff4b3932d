package typedqueue_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"example.com/typedqueue"
)

// processFiles calls process for each distinct file, starting with the urgent
// ones, and logs its progress every second. Unless all files succeed, it returns
// an IncompleteError that lists the failed and the remaining ones.
func processFiles(ctx context.Context, files, urgent []string, process func(context.Context, string) error) error {
	var q typedqueue.RateLimitingQueue[string]
	q.AddAll(files...)
	for _, file := range urgent {
		q.AddWithPriority(file, 1)
	}

	r := typedqueue.Runner[string]{
		Queue:       &q,
		Process:     process,
		Workers:     8,
		MaxAttempts: 3,
		GracePeriod: 10 * time.Second, // lets the current files finish after an interrupt
	}
	done := make(chan error)
	go func() { done <- r.RunUntilIdle(ctx) }()

	tick := time.Tick(time.Second)
	for {
		select {
		case err := <-done:
			return err
		case <-tick:
			s := q.Stats()
			remaining := s.Ready + s.Processing + s.Delayed
			log.Printf("%d done, %d failed, %d remaining", s.Succeeded, s.Discarded, remaining)
		}
	}
}

// This example works through a list of files, with priorities, progress reports
// and a clean stop on an interrupt.
func Example_processFiles() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second interrupt ends the program at once

	files := []string{"beach.jpg", "city.jpg", "beach.jpg"}
	urgent := []string{"cover.jpg"}
	resize := func(ctx context.Context, file string) error {
		fmt.Println("resized", file)
		return nil
	}
	if err := processFiles(ctx, files, urgent, resize); err != nil {
		log.Fatal(err)
	}
	// Unordered output:
	// resized cover.jpg
	// resized beach.jpg
	// resized city.jpg
}
