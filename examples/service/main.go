// Service is an HTTP server that builds reports in the background. It refuses
// requests while its queue is full, and finishes the accepted ones before it
// exits.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"example.com/typedqueue"
)

const (
	capacity        = 100              // reports accepted but not yet built
	shutdownTimeout = 25 * time.Second // Kubernetes kills a process after 30
)

// serve accepts requests until ctx is done, and then finishes the accepted work
// within shutdownTimeout. Its error, if any, is an IncompleteError that lists
// the reports that it did not build.
func serve(ctx context.Context, ln net.Listener, build func(context.Context, string) error) error {
	var q typedqueue.RateLimitingQueue[string]
	q.Capacity = capacity

	mux := http.NewServeMux()
	mux.HandleFunc("POST /reports/{name}", func(w http.ResponseWriter, req *http.Request) {
		if err := q.TryAdd(req.PathValue("name")); err != nil {
			w.Header().Set("Retry-After", "10")
			http.Error(w, "try again later", http.StatusServiceUnavailable)
			return
		}
		w.WriteHeader(http.StatusAccepted)
	})
	srv := &http.Server{Handler: mux, ReadHeaderTimeout: 10 * time.Second}
	defer srv.Close() // in case Shutdown runs out of time

	r := typedqueue.Runner[string]{
		Queue:       &q,
		Process:     build,
		Workers:     4,
		MaxAttempts: 20, // outlasts an outage of 7 minutes
		Timeout:     time.Minute,
	}

	// Canceling RunWhile abandons the accepted work, so it must outlive ctx.
	runCtx, abandon := context.WithCancel(context.WithoutCancel(ctx))
	defer abandon()

	return r.RunWhile(runCtx, func(runCtx context.Context) error {
		served := make(chan error, 1)
		go func() { served <- srv.Serve(ln) }()

		var err error
		select {
		case <-ctx.Done():
		case <-runCtx.Done():
		case err = <-served:
		}
		time.AfterFunc(shutdownTimeout, abandon)
		return errors.Join(err, srv.Shutdown(runCtx))
	})
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal ends the program at once

	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}

	// Simulate a client, and a signal while its report is being built.
	go func() {
		defer stop()
		resp, err := http.Post("http://"+ln.Addr().String()+"/reports/march", "", nil)
		if err != nil {
			log.Fatal(err)
		}
		resp.Body.Close()
		fmt.Println(resp.Status)
	}()
	build := func(_ context.Context, name string) error {
		time.Sleep(100 * time.Millisecond)
		fmt.Println("built", name)
		return nil
	}

	err = serve(ctx, ln, build)

	// A report that was discarded, perhaps weeks ago, was logged at the time
	// and does not make the shutdown a failure.
	var incomplete *typedqueue.IncompleteError[string]
	if errors.As(err, &incomplete) && incomplete.Cause != nil {
		log.Fatalf("%v; unfinished reports: %q", incomplete.Cause, incomplete.Remaining)
	}
}
