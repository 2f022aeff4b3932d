package browser

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"maps"
	"net/http"
	"net/http/httptest"
	"runtime"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/debugpage"
)

// scene has the answers of a page to some queries, all from the same moment.
type scene map[string]*httptest.ResponseRecorder

func (s scene) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	answer := s[r.URL.RawQuery]
	if answer == nil {
		http.NotFound(w, r)
		return
	}
	maps.Copy(w.Header(), answer.Header())
	w.WriteHeader(answer.Code)
	_, _ = w.Write(answer.Body.Bytes())
}

// newScene returns the answers of p to queries.
func newScene(p *page.Page, queries ...string) scene {
	s := make(scene)
	for _, q := range queries {
		s[q] = httptest.NewRecorder()
		p.ServeHTTP(s[q], httptest.NewRequest(http.MethodGet, "http://localhost/?"+q, nil))
	}
	return s
}

// broken are keys that always fail, with their errors.
var broken = map[string]string{
	"mail/00415": "550 5.1.1 no such mailbox",
	"mail/00931": "550 5.1.1 no such mailbox",
	"mail/01204": "dial tcp 10.0.3.7:25: i/o timeout",
}

// shop runs the queues of a shop for five minutes in a bubble, and returns what the page then
// shows. Two keys are stuck, three always fail, and the charts have a gap.
func shop(t *testing.T, queries ...string) (s scene) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		p := &page.Page{Title: "Shop queues"}
		stuck := make(chan struct{})

		orders := newQueue(t, p, "orders")
		running.Go(func() { work(ctx, orders, 4, 300*time.Millisecond, stuck) })
		running.Go(func() { feed(ctx, orders, "order/eu-%05d", 11) })
		mails := newQueue(t, p, "mails")
		running.Go(func() { work(ctx, mails, 2, 40*time.Millisecond, stuck) })
		running.Go(func() { feed(ctx, mails, "mail/%05d", 5) })
		search := newQueue(t, p, "search index")
		running.Go(func() { work(ctx, search, 8, 20*time.Millisecond, stuck) })
		running.Go(func() { burst(ctx, search) })
		invoices := newQueue(t, p, "invoices of November")
		for i := range 7 {
			invoices.Add(fmt.Sprintf("invoice/%d", i))
		}
		invoices.Get()
		invoices.ShutDown()
		changes := typedqueue.NewDeltaFIFO(func(s string) string { return s })
		changes.Replace([]string{"sku/1", "sku/2", "sku/3"})
		must(t, page.WatchFIFO(p, "changes", changes))

		recording, pause := context.WithCancel(ctx)
		running.Go(func() { p.Record(recording) })
		mails.AddAll(slices.Sorted(maps.Keys(broken))...)
		time.Sleep(100 * time.Second)
		orders.Add("order/eu-00017 (retry)")
		time.Sleep(20 * time.Second)
		pause()
		time.Sleep(25 * time.Second) // a gap in the charts
		running.Go(func() { p.Record(ctx) })
		time.Sleep(155*time.Second + 600*time.Millisecond)
		s = newScene(p, queries...)
		runtime.KeepAlive(changes)
		cancel()
		close(stuck)
		running.Wait()
	})
	return s
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newQueue returns a queue that p shows under name until the test ends.
func newQueue(t *testing.T, p *page.Page, name string) *typedqueue.RateLimitingQueue[string] {
	t.Helper()
	var q typedqueue.RateLimitingQueue[string]
	q.OnFailure = func(typedqueue.Failure[string]) {}
	must(t, page.Watch(p, name, &q.Queue))
	t.Cleanup(func() { runtime.KeepAlive(&q) })
	return &q
}

// work processes the keys of q. One gets stuck, and one order in 20 fails a few times.
func work(ctx context.Context, q *typedqueue.RateLimitingQueue[string], workers int, takes time.Duration, stuck chan struct{}) {
	_ = q.Run(ctx, workers, func(ctx context.Context, key string) error {
		if key == "order/eu-00017 (retry)" {
			<-stuck
			return nil
		}
		if text := broken[key]; text != "" {
			return errors.New(text)
		}
		h := fnv.New32a()
		_, _ = h.Write([]byte(key))
		sleep(ctx, takes/2+takes*time.Duration(h.Sum32()%100)/100)
		if key[0] == 'o' && h.Sum32()%20 == 0 && q.NumRequeues(key) < 3 {
			return errors.New("no answer")
		}
		return nil
	})
}

// feed adds keys at a rate that changes.
func feed(ctx context.Context, q *typedqueue.RateLimitingQueue[string], format string, perSecond int) {
	for i := 0; ctx.Err() == nil; i++ {
		q.Add(fmt.Sprintf(format, 17+i*37%9973))
		pace := time.Second / time.Duration(perSecond)
		sleep(ctx, pace/2+pace*time.Duration(i/60%6)/5)
	}
}

// burst adds 12,000 keys every 70 seconds.
func burst(ctx context.Context, q *typedqueue.RateLimitingQueue[string]) {
	for i := 0; ctx.Err() == nil; i++ {
		for k := range 12_000 {
			q.Add(fmt.Sprintf("document/%d/%d", i, k))
		}
		sleep(ctx, 70*time.Second)
	}
}

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}
