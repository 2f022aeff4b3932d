package browser

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp/kb"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/debugpage"
)

type queue = typedqueue.RateLimitingQueue[string]

// newQueue returns a queue that stays on p until the test ends.
func newQueue(t *testing.T, p *debugpage.Page, name string) *queue {
	t.Helper()
	q := new(queue)
	must(t, debugpage.Watch(p, name, &q.Queue))
	t.Cleanup(q.ShutDown)
	return q
}

// openDebugPage opens a page with one queue, named orders, in which every
// attempt counts as stuck.
func openDebugPage(tab *tab, query string) *queue {
	tab.t.Helper()
	p := &debugpage.Page{StuckAfter: time.Nanosecond}
	q := newQueue(tab.t, p, "orders")
	tab.navigate(serve(tab.t, p) + "?" + query)
	return q
}

// waitForRefresh waits until the debug page has replaced its report.
func (tab *tab) waitForRefresh() {
	tab.t.Helper()
	tab.exec(`window.oldReport = document.getElementById("report")`)
	tab.waitFor("!oldReport.isConnected")
}

// queueURLs returns the links in the overview's table of queues.
func (tab *tab) queueURLs() []string {
	tab.t.Helper()
	return eval[[]string](tab, `[...document.querySelectorAll("#queues th a")].map((a) => a.href)`)
}

func TestDebugPageShowsProblemsAsTheyOccur(t *testing.T) {
	tab := newTab(t)
	q := openDebugPage(tab, "")
	tab.waitForText("#summary", "Nothing is stuck")

	resume := q.Pause()
	tab.waitForText("main > .alert:first-child", "1 queue is paused")
	checkValue(tab, "document.title", "1 paused – Queues")
	checkValue(tab, `document.body.innerText.includes("Nothing is stuck")`, false)

	resume()
	q.Add("apples")
	q.Get()
	tab.waitForText("#stuck", "apples")
	checkValue(tab, "document.title", "1 stuck – Queues")

	q.Done("apples")
	tab.waitForText("#summary", "Nothing is stuck")
}

func TestDebugPageWorksWithoutJavaScript(t *testing.T) {
	tab := newTab(t)
	call(tab, emulation.SetScriptExecutionDisabled,
		emulation.SetScriptExecutionDisabledParams{Value: true})
	q := openDebugPage(tab, "queue=orders&refresh=off")
	checkValue(tab, `document.querySelectorAll("script, [http-equiv=refresh]").length`, 0)

	q.AddAll("apples", "pears")
	tab.sendKeys("[name=key]", "apple"+kb.Enter)
	tab.waitForText(".ready", "1 matching")

	tab.click("#toggle-refresh")
	tab.waitFor(`location.search === "?key=apple&queue=orders"`)
	q.Add("pineapples")
	tab.waitForText(".ready", "pineapples")
}

func TestDebugPageRefreshPreservesInputAndFocus(t *testing.T) {
	tab := newTab(t)
	openDebugPage(tab, "queue=orders").Pause()
	tab.waitForText("#paused", "orders")

	tab.sendKeys("[name=key]", "apple")
	tab.waitForRefresh()
	checkValue(tab, "document.activeElement.value", "apple")

	tab.sendKeys("form button", kb.Tab)
	tab.waitForRefresh()
	checkValue(tab, `document.querySelector(":focus-visible").id`, "paused-orders")
}

func TestDebugPageRefreshPreservesSelection(t *testing.T) {
	tab := newTab(t)
	q := openDebugPage(tab, "queue=orders")
	q.Add("apples")
	tab.waitForText(".ready", "apples")

	tab.exec(`getSelection().selectAllChildren(document.querySelector(".ready bdi"))`)
	tab.waitForText("#notice", "text is selected")
	checkValue(tab, "getSelection().toString()", "apples")

	tab.exec("getSelection().removeAllRanges()")
	tab.waitForRefresh()
	checkValue(tab, `document.getElementById("notice").innerText`, "")
}

func TestDebugPageReportsUnreachableServer(t *testing.T) {
	tab := newTab(t)
	var p debugpage.Page
	var down atomic.Bool
	tab.navigate(serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if down.Load() {
			panic(http.ErrAbortHandler) // drops the connection
		}
		p.ServeHTTP(w, r)
	})))

	down.Store(true)
	tab.waitForText("#notice", "not responding")

	down.Store(false)
	tab.waitFor(`document.querySelector("#notice:empty")`)
}

func TestDebugPageIsLegibleAtEveryWidth(t *testing.T) {
	tab := newTab(t)
	queries := []string{
		"", "limit=1", "queue=orders&key=order/03",
		"queue=orders", "queue=invoices", "queue=catalog", "queue=none",
	}
	url := serve(t, recordShop(t, queries...))

	for _, query := range queries {
		tab.navigate(url + "?" + query)
		tab.auditAppearance()
	}
}

// auditAppearance checks the page in both color schemes, on a small phone and on
// both sides of each breakpoint.
func (tab *tab) auditAppearance() {
	tab.t.Helper()
	for _, scheme := range []string{"light", "dark"} {
		tab.setColorScheme(scheme)
		for _, width := range []int64{320, 640, 641, 960, 961} {
			tab.resize(width, 800)
			tab.audit("findVisualDefects")
		}
	}
}

// addQueueFilledWith adds a paused queue to p in which text appears as the name,
// as a group, as an error, and as an item in every state.
func addQueueFilledWith(t *testing.T, p *debugpage.Page, text string) {
	t.Helper()
	const maxNameBytes = 256
	q := newQueue(t, p, text[:min(len(text), maxNameBytes)])
	q.GroupBy = func(string) string { return text }
	q.Add(text + " stuck")
	q.Get()

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	runner := newRunner(q, 1, func(context.Context, string) error { return errors.New(text) })
	runner.OnFailure = func(typedqueue.Failure[string]) { cancel() }
	q.Add(text + " failing")
	runner.Run(ctx)

	q.Add(text)
	q.AddAfter(text+" scheduled", 10_000*time.Hour)
	q.Pause()
}

func TestDebugPageWrapsLongText(t *testing.T) {
	tab := newTab(t)
	p := &debugpage.Page{Title: strings.Repeat("Title", 30), StuckAfter: time.Nanosecond}
	for _, text := range []string{"W", "界", "a-", "\x00"} {
		addQueueFilledWith(t, p, strings.Repeat(text, 1000))
	}
	overview := serve(t, p) + "?refresh=off"

	tab.resize(360, 800)
	tab.navigate(overview)
	for _, url := range append(tab.queueURLs(), overview) {
		tab.navigate(url)
		tab.audit("findVisualDefects")
	}
}

// hostileMarkup must be displayed verbatim.
var hostileMarkup = []string{
	`</title></bdi></table></main></script><script>alert(1)</script>`,
	`"><svg onload=alert(1)><img src=x onerror=alert(1)>`,
	`' onmouseover='alert(1)`,
	`</style><style>*{display:none}</style>`,
	`<noscript><p title="</noscript><img src=x onerror=alert(1)>">`,
	`<meta http-equiv="refresh" content="0;url=//example.com"><base href="//example.com">`,
	`<form action="//example.com"><iframe srcdoc="<script>alert(1)</script>">`,
	`<template><math><mtext><script>alert(1)</script>`,
	`--> ]]> <![CDATA[ <!--`,
	`{{.Title}} ${alert(1)} &lt;b&gt; &#x3c;`,
	`javascript:alert(1)`,
	`data:text/html,<script>alert(1)</script>`,
	"  two  spaces  ",
	"עברית وعربي",
	"report", // the ID of an element
}

func TestDebugPageDisplaysHostileInputAsText(t *testing.T) {
	tab := newTab(t)
	displayed := map[string]string{
		"\x00\x1b[2J\u009b\b\r\n\t":  `\x00\x1b[2J\u009b\b\r\n\t`,
		"\u202e\u2067\u200b\u2028":   `\u202e\u2067\u200b\u2028`,
		"\xff\xed\xa0\x80\U000e0041": `\xff\xed\xa0\x80\U000e0041`,
		strings.Repeat("<b>", 1<<18): "<b><… (786,432 bytes)",
	}
	for _, text := range hostileMarkup {
		displayed[text] = text
	}

	p := &debugpage.Page{Title: hostileMarkup[0], StuckAfter: time.Nanosecond}
	for text := range displayed {
		addQueueFilledWith(t, p, text)
	}

	// A refresh parses the page differently, with scripting disabled.
	tab.navigate(serve(t, p) + "?limit=1000")
	tab.audit("findInjectedMarkup")
	tab.waitForRefresh()
	tab.audit("findInjectedMarkup")

	var readyItems strings.Builder
	for _, url := range tab.queueURLs() {
		tab.navigate(url)
		tab.audit("findInjectedMarkup")
		readyItems.WriteString(eval[string](tab, `document.querySelector(".ready").innerText`))
	}
	for _, want := range displayed {
		if !strings.Contains(readyItems.String(), want) {
			t.Errorf("no queue's page displays the item %q", want)
		}
	}
}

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

		orders := newQueue(t, p, "orders")
		orders.GroupBy = func(item string) string {
			if strings.HasSuffix(item, "0") {
				return "retail"
			}
			return "wholesale"
		}
		go newRunner(orders, 4, processShopItem).Run(ctx)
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
		return typedqueue.Terminal(errors.New("550 5.1.1 no such mailbox"))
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
