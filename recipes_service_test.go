package typedqueue_test

import (
	"context"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"
)

// A pipeListener is an in-memory net.Listener, which can be used in a bubble.
type pipeListener struct {
	conns  chan net.Conn
	closed chan struct{}
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error {
	close(l.closed)
	return nil
}

func (l *pipeListener) Addr() net.Addr { return &net.TCPAddr{} }

func (l *pipeListener) dial(context.Context, string, string) (net.Conn, error) {
	client, server := net.Pipe()
	l.conns <- server
	return client, nil
}

// requestAndStop starts s, requests the named reports 10ms apart, and stops s
// without waiting for the responses. It returns the number of responses with
// each status code, and the result of serve.
func requestAndStop(t *testing.T, s *reportService, names []string) (map[int]int, error) {
	ln := &pipeListener{conns: make(chan net.Conn), closed: make(chan struct{})}
	client := &http.Client{Transport: &http.Transport{DialContext: ln.dial, DisableKeepAlives: true}}

	ctx, stop := context.WithCancel(t.Context())
	served := make(chan error)
	go func() { served <- s.serve(ctx, ln) }()

	codes := make(chan int, len(names))
	for _, name := range names {
		go func() {
			resp, err := client.Get("http://service/reports/" + name)
			if err != nil {
				t.Error(err)
				codes <- 0
				return
			}
			resp.Body.Close()
			codes <- resp.StatusCode
		}()
		time.Sleep(10 * time.Millisecond)
	}
	stop()

	counts := make(map[int]int)
	for range names {
		counts[<-codes]++
	}
	return counts, <-served
}

func TestReportServiceAnswersWaitingRequestsBeforeStopping(t *testing.T) {
	runRecipe(t, func(t *testing.T) {
		var builds recorder[float64]
		s := newReportService(func(ctx context.Context, name string) (string, error) {
			if builds.add(name, elapsedSeconds()) == 1 {
				return "", errUnavailable
			}
			return name, workFor(ctx, time.Second)
		})

		counts, err := requestAndStop(t, s, numbered("report-", 60))
		if err != nil {
			t.Errorf("serve() = %v, want nil", err)
		}
		checkEqual(t, "responses", counts, map[int]int{http.StatusOK: 60})
	})
}

func TestReportServiceFinishesOneBuildAfterItsRequestsTimeOut(t *testing.T) {
	runRecipe(t, func(t *testing.T) {
		var builds recorder[float64]
		s := newReportService(func(ctx context.Context, name string) (string, error) {
			builds.add(name, elapsedSeconds())
			return name, workFor(ctx, reportWait+5*time.Second)
		})

		counts, err := requestAndStop(t, s, []string{"march", "march"})
		if err != nil {
			t.Errorf("serve() = %v, want nil", err)
		}
		checkEqual(t, "responses", counts, map[int]int{http.StatusGatewayTimeout: 2})
		checkEqual(t, "builds", builds.get("march"), []float64{0})
		checkEqual(t, "reports", s.reports.Keys(), []string{"march"})
	})
}

func TestReportServiceShedsLoadAndStopsInOutage(t *testing.T) {
	runRecipe(t, func(t *testing.T) {
		s := newReportService(func(context.Context, string) (string, error) {
			return "", errUnavailable
		})

		counts, err := requestAndStop(t, s, numbered("report-", 150))
		if err == nil || !strings.Contains(err.Error(), "unfinished reports") {
			t.Errorf("serve() = %v, want an error about unfinished reports", err)
		}
		checkEqual(t, "responses", counts, map[int]int{
			http.StatusGatewayTimeout:     100,
			http.StatusServiceUnavailable: 50,
		})

		// Sending the requests takes 1.5 seconds.
		checkEqual(t, "seconds until return", elapsedSeconds(), 1.5+shutdownTimeout.Seconds())
	})
}
