package browser

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/debugpage"
)

// A recording is a handler that replays responses, keyed by query string.
type recording map[string]*httptest.ResponseRecorder

func (rec recording) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	response, ok := rec[r.URL.RawQuery]
	if !ok {
		http.NotFound(w, r)
		return
	}
	maps.Copy(w.Header(), response.Header())
	w.WriteHeader(response.Code)
	w.Write(response.Body.Bytes())
}

// recordShop simulates five minutes of an online shop that has every kind of
// problem, and then records its debug page's responses to the given queries.
func recordShop(t *testing.T, queries ...string) recording {
	rec := make(recording)
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		p := &debugpage.Page{Title: "Shop queues"}
		startQueue := func(name string, workers int) *queue {
			q := newQueue(t, p, name)
			go newRunner(q, workers, processShopItem).Run(ctx)
			return q
		}

		orders := startQueue("orders", 4)
		go produce(ctx, orders, "order", 11, time.Second)
		orders.AddAfter("order/reminder", time.Hour)

		mail := startQueue("mail", 2)
		go produce(ctx, mail, "mail", 150, 30*time.Second)

		search := startQueue("search index", 8)
		go produce(ctx, search, "document", 1200, 70*time.Second)

		invoices := startQueue("invoices", 1)
		go produce(ctx, invoices, "invoice", 2, time.Second)
		time.AfterFunc(3*time.Minute, func() { invoices.Pause() })

		catalog := typedqueue.NewDeltaFIFO(func(sku string) string { return sku })
		defer catalog.ShutDown()
		must(t, debugpage.WatchStats(p, "catalog", catalog))

		time.Sleep(50 * time.Millisecond) // keeps samples from coinciding with additions
		go p.Record(ctx)
		time.Sleep(5*time.Minute + 1200*time.Millisecond) // between two samples
		catalog.Replace([]string{"sku/1", "sku/2", "sku/3"})

		for _, query := range queries {
			rec[query] = httptest.NewRecorder()
			p.ServeHTTP(rec[query], httptest.NewRequest(http.MethodGet, "http://localhost/?"+query, nil))
		}
	})
	return rec
}

func newRunner(q *queue, workers int, process func(context.Context, string) error) *typedqueue.Runner[string] {
	return &typedqueue.Runner[string]{
		Queue:   q,
		Workers: workers,
		Process: process,
		Logger:  slog.New(slog.DiscardHandler),
	}
}

func processShopItem(ctx context.Context, item string) error {
	switch item {
	case "order/01117":
		return sleep(ctx, time.Hour)
	case "mail/00415":
		return errors.New("550 5.1.1 no such mailbox")
	case "mail/01204":
		return errors.New("dial tcp 10.0.3.7:25: i/o timeout")
	case "order/00931":
		return typedqueue.RetryAfter(10*time.Minute, errors.New("429 Too Many Requests"))
	default:
		return sleep(ctx, 300*time.Millisecond)
	}
}

// produce adds a batch of numbered items once per interval until ctx is done.
func produce(ctx context.Context, q *queue, prefix string, batchSize int, interval time.Duration) {
	for first := 0; ctx.Err() == nil; first += batchSize {
		for i := range batchSize {
			q.Add(fmt.Sprintf("%s/%05d", prefix, first+i))
		}
		sleep(ctx, interval)
	}
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
