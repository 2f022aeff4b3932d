package browser

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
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
	checkValue(tab, "Math.max(...timerDelays) < 1000", true)
}

func TestDebugPageWorksWithoutJavaScript(t *testing.T) {
	tab := newTab(t)
	call(tab, emulation.SetScriptExecutionDisabled,
		emulation.SetScriptExecutionDisabledParams{Value: true})
	q := openDebugPage(tab, "queue=orders&refresh=off")
	checkValue(tab, `document.querySelectorAll("[http-equiv=refresh]").length`, 0)

	q.AddAll("apples", "pears")
	tab.sendKeys("[name=key]", "apple"+kb.Enter)
	tab.waitForText(".ready", "1 of 2")

	tab.click("#toggle-refresh")
	tab.waitFor(`location.search === "?key=apple&queue=orders"`)
	q.Add("pineapples")
	tab.waitForText(".ready", "pineapples")
}

func TestDebugPageRefreshPreservesInputAndFocus(t *testing.T) {
	tab := newTab(t)
	openDebugPage(tab, "key=apple")

	tab.sendKeys("[name=name]", "ord")
	tab.waitForRefresh()
	checkValue(tab, "document.activeElement.value", "ord")

	tab.sendKeys("form button", kb.Tab)
	tab.waitForRefresh()
	checkValue(tab, `document.querySelector(":focus-visible").id`, "queue-orders")

	run(tab, chromedp.KeyEvent(kb.Enter))
	tab.waitFor(`location.search === "?key=apple&queue=orders"`)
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

func TestDebugPageRefreshCanBeTurnedOff(t *testing.T) {
	tab := newTab(t)
	openDebugPage(tab, "refresh=off")
	checkValue(tab, "timerDelays.length", 0)

	tab.click("#toggle-refresh")
	tab.waitFor("timerDelays.length > 0")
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
		"", "limit=1", "key=order/03", "name=none",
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
// as an error, and as an item in every state.
func addQueueFilledWith(t *testing.T, p *debugpage.Page, text string) {
	t.Helper()
	const maxNameBytes = 256
	q := newQueue(t, p, text[:min(len(text), maxNameBytes)])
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
	search := overview + "&key=" + strings.Repeat("W", 500)

	tab.resize(360, 800)
	tab.navigate(overview)
	for _, url := range append(tab.queueURLs(), overview, search) {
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
