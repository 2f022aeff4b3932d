package typedqueue_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"example.com/typedqueue"
)

const (
	maxWaitingReports = 100              // beyond this, requests are refused
	reportWait        = 20 * time.Second // how long a request waits for its report
	shutdownTimeout   = 30 * time.Second // must exceed reportWait
)

// A report is a document that is expensive to build.
type report struct{ name, text string }

// A reportService builds each report when it is first requested, and keeps it
// in memory. It therefore suits a limited number of reports that never change.
type reportService struct {
	build   func(ctx context.Context, name string) (text string, err error)
	queue   typedqueue.RateLimitingQueue[string]
	reports *typedqueue.Store[string, report]
}

func newReportService(build func(context.Context, string) (string, error)) *reportService {
	return &reportService{
		build:   build,
		reports: typedqueue.NewStore(func(r report) string { return r.name }),
	}
}

// handleReport responds with a report, waiting for it to be built if necessary.
func (s *reportService) handleReport(w http.ResponseWriter, req *http.Request) {
	name := req.PathValue("name")
	if r, ok := s.reports.Get(name); ok {
		fmt.Fprintln(w, r.text)
		return
	}

	// Len would miss the items in backoff, which is most of them in an outage.
	// Concurrent requests may overshoot the limit slightly.
	if stats := s.queue.Stats(); stats.Ready+stats.Delayed >= maxWaitingReports {
		w.Header().Set("Retry-After", "10")
		http.Error(w, "overloaded", http.StatusServiceUnavailable)
		return
	}
	s.queue.Add(name)

	ctx, cancel := context.WithTimeout(req.Context(), reportWait)
	defer cancel()
	isBuilt := func(_ report, exists bool) bool { return exists }
	if err := s.reports.WaitFor(ctx, name, isBuilt); err != nil {
		http.Error(w, "the report is not ready", http.StatusGatewayTimeout)
		return
	}
	r, _ := s.reports.Get(name)
	fmt.Fprintln(w, r.text)
}

// process builds and stores one report.
func (s *reportService) process(ctx context.Context, name string) error {
	if _, ok := s.reports.Get(name); ok {
		return nil // it was requested again while it was being built
	}
	text, err := s.build(ctx, name)
	if err != nil {
		return err
	}
	s.reports.Add(report{name: name, text: text})
	return nil
}

// serve handles requests until ctx is done, and then finishes the work that it
// has accepted. It returns an error if that takes longer than shutdownTimeout.
func (s *reportService) serve(ctx context.Context, ln net.Listener) error {
	r := typedqueue.Runner[string]{
		Queue:       &s.queue,
		Process:     s.process,
		Workers:     4,
		MaxAttempts: 10,
		Timeout:     time.Minute,
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /reports/{name}", s.handleReport)
	srv := &http.Server{Handler: mux, ReadHeaderTimeout: 10 * time.Second}
	defer srv.Close()

	// The workers must outlive ctx, or the waiting requests would hang.
	workCtx, stopWorkers := context.WithCancel(context.WithoutCancel(ctx))
	var running sync.WaitGroup
	failed := make(chan error, 2)
	running.Go(func() { failed <- r.Run(workCtx) })
	running.Go(func() { failed <- srv.Serve(ln) })

	var err error
	select {
	case <-ctx.Done():
	case err = <-failed:
	}

	// Stop the producers, drain the queue, and only then stop the workers.
	stopCtx, cancel := context.WithTimeout(workCtx, shutdownTimeout)
	defer cancel()
	err = errors.Join(err, srv.Shutdown(stopCtx))
	if remaining := s.queue.Drain(stopCtx); len(remaining) > 0 {
		err = errors.Join(err, fmt.Errorf("unfinished reports: %v", remaining))
	}
	stopWorkers()
	running.Wait()
	return err
}

// This example is an HTTP service that refuses work when its queue is too long,
// and answers the requests that it has accepted before it stops.
func Example_httpService() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second interrupt ends the program at once

	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}

	// Simulate a client, followed by an interrupt.
	go func() {
		defer stop()
		resp, err := http.Get("http://" + ln.Addr().String() + "/reports/march")
		if err != nil {
			log.Fatal(err)
		}
		defer resp.Body.Close()
		if _, err := io.Copy(os.Stdout, resp.Body); err != nil {
			log.Fatal(err)
		}
	}()

	s := newReportService(func(ctx context.Context, name string) (string, error) {
		return "sales are up", nil
	})
	if err := s.serve(ctx, ln); err != nil {
		log.Fatal(err)
	}
	fmt.Println("stopped cleanly")
	// Output:
	// sales are up
	// stopped cleanly
}
