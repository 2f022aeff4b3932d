package browser

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/debugpage"
)

// newPage returns a page with a queue called orders.
func newPage(t *testing.T, stuck time.Duration) (*page.Page, *typedqueue.RateLimitingQueue[string]) {
	p := &page.Page{Stuck: stuck}
	return p, newQueue(t, p, "orders")
}

// has returns an expression that is true if the element contains text.
func has(selector, text string) string {
	return fmt.Sprintf(`!!document.querySelector(%q)?.innerText.includes(%q)`, selector, text)
}

// The other tests rely on the browser to report problems.
func TestProblems(t *testing.T) {
	t.Parallel()
	for name, html := range map[string]string{
		"a script that the policy forbids": `<script>1</script>`,
		"a handler":                        `<body onload="alert(1)">`,
		"a style":                          `<p style="color:red">`,
		"a picture":                        `<img src="/x.png">`,
	} {
		url := serve(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Security-Policy", "default-src 'none'")
			_, _ = io.WriteString(w, "<!DOCTYPE html>"+html)
		}))
		b := openWithProblems(t, 800, 600)
		b.do(chromedp.Navigate(url))
		for len(b.reported()) == 0 {
			select {
			case <-b.ctx.Done():
				t.Fatalf("the browser does not report %s", name)
			case <-time.After(5 * time.Millisecond):
			}
		}
	}
}

// A stuck key appears without a reload.
func TestLive_StuckKey(t *testing.T) {
	t.Parallel()
	p, q := newPage(t, 200*time.Millisecond)
	url := serve(t, p)
	first, own := open(t, 1000, 800), open(t, 1000, 800)
	first.do(chromedp.Navigate(url))
	own.do(chromedp.Navigate(url + "?queue=orders"))
	first.until(has(".fine", "Nothing is stuck"))
	q.Add("order 17")
	q.Get()
	own.until(has(`[data-of="Processing"] .late`, "order 17"))
	first.until(has(".stuck", "order 17"))
	first.until(`document.title === "1 stuck – Queues"`)
	q.Done("order 17")
	first.until(has(".fine", "Nothing is stuck"))
	own.until(`!` + has("main", "order 17"))
}

// The page waits less than a second before it asks for changes again.
func TestLive_Interval(t *testing.T) {
	t.Parallel()
	p, _ := newPage(t, 0)
	url := serve(t, p)
	b := open(t, 1000, 800, recordTimers())
	b.do(chromedp.Navigate(url))
	b.until(`performance.getEntriesByType("resource").filter(e => e.initiatorType === "fetch").length > 3`)
	if delays := eval[[]float64](b, `timers`); slices.Max(delays) >= 1000 {
		t.Errorf("the page waits %v ms between requests", delays)
	}
}

// Without JavaScript the page shows the same, reloads, and can be filtered.
func TestLive_WithoutScript(t *testing.T) {
	t.Parallel()
	p, q := newPage(t, time.Millisecond)
	q.AddAll("order 1", "order 2", "other")
	q.Get()
	url := serve(t, p)
	b := open(t, 1000, 800, withoutScript())
	b.do(chromedp.Navigate(url))
	if text := b.text(); !strings.Contains(text, "order 1") || !strings.Contains(text, "Stuck") {
		t.Errorf("shown: %s", text)
	}
	b.click("table.queues a")
	b.until(has(`[data-of="Ready"]`, "order 2"))
	b.typeInto("input[name=key]", "other\r")
	b.until(has(`[data-of="Ready"]`, "other") + `&& !` + has("main", "order 2"))
	if eval[bool](b, `location.search.includes("queue=orders")`) != true {
		t.Error("the filter has lost the queue")
	}
	q.Add("another")
	b.until(has(`[data-of="Ready"]`, "another"))
	b.click("nav a") // Pause
	b.until(`location.search.includes("refresh=off")`)
	if eval[int](b, `document.querySelectorAll("noscript").length`) != 0 {
		t.Error("a paused page reloads")
	}
}

// A refresh keeps what the user types, focuses or selects.
func TestLive_Focus(t *testing.T) {
	t.Parallel()
	p, q := newPage(t, 0)
	q.AddAll("order 1", "order 2")
	url := serve(t, p)
	b := open(t, 1000, 800)
	b.do(chromedp.Navigate(url + "?key=order"))
	b.typeInto("input[name=name]", "ord")
	renew(b)
	if got := eval[string](b, `document.activeElement.name + "=" + document.activeElement.value + " key=" + document.forms[0].key.value`); got != "name=ord key=order" {
		t.Errorf("after a refresh: %s", got)
	}
	// Go to the link of the queue with the keyboard.
	for range 20 {
		b.do(chromedp.KeyEvent("\t"))
		if strings.HasPrefix(eval[string](b, `document.activeElement.id`), "queue-") {
			break
		}
	}
	renew(b)
	renew(b)
	if got := eval[string](b, `document.activeElement.id + " " + document.activeElement.matches(":focus-visible") + " " + document.activeElement.isConnected`); got != "queue-orders true true" {
		t.Errorf("after a refresh the focus is at %s", got)
	}
	b.do(chromedp.KeyEvent("\r"))
	b.until(`location.search === "?key=order&queue=orders"`)
	b.until(has(`[data-of="Ready"]`, "order 2"))

	eval[bool](b, `(() => {
		getSelection().selectAllChildren(document.querySelector('[data-of="Ready"] .text'));
		document.getElementById("live").old = true;
		return true;
	})()`)
	b.until(has("#notice", "Paused while text is selected."))
	if !eval[bool](b, `document.getElementById("live").old === true && getSelection().toString() === "order 1"`) {
		t.Error("the selection was taken away")
	}
	eval[bool](b, `(() => { getSelection().removeAllRanges(); return true })()`)
	b.until(`!document.getElementById("live").old && document.getElementById("notice").innerText === ""`)
}

// A paused page sets no timer.
func TestLive_Pause(t *testing.T) {
	t.Parallel()
	p, q := newPage(t, 0)
	url := serve(t, p)
	b := open(t, 1000, 800, recordTimers())
	b.do(chromedp.Navigate(url + "?queue=orders&refresh=off"))
	b.until(`document.readyState === "complete"`)
	if n := eval[int](b, `timers.length`); n != 0 {
		t.Errorf("a paused page has set %d timers", n)
	}
	q.Add("order 1")
	b.click("nav a") // Resume
	b.until(`location.search === "?queue=orders" && document.readyState === "complete"`)
	if eval[int](b, `timers.length`) == 0 {
		t.Error("a resumed page has set no timer")
	}
	b.until(has(`[data-of="Ready"]`, "order 1"))
}

// The page says when the process does not answer.
func TestLive_NoAnswer(t *testing.T) {
	t.Parallel()
	p, q := newPage(t, 0)
	q.Add("order 1")
	server := httptest.NewServer(p)
	defer server.Close()
	address := server.Listener.Addr().String()
	b := openWithProblems(t, 1000, 800)
	b.do(chromedp.Navigate(server.URL))
	server.CloseClientConnections()
	server.Close()
	b.until(has("#notice", "No answer since"))

	again := httptest.NewUnstartedServer(p) // the process restarts
	must(t, again.Listener.Close())
	l, err := net.Listen("tcp", address)
	must(t, err)
	again.Listener = l
	again.Start()
	defer again.Close()
	b.until(`document.getElementById("notice").innerText === ""`)
}

// hostile are names and keys that are dangerous to show.
var hostile = []string{
	`<script>alert(1)</script>`, `<img src=x onerror=alert(1)>`, `"><svg onload=alert(1)>`, `' onmouseover='alert(1)`,
	`</bdi></td></table></main></script><script>alert(1)</script>`, `</title><script>alert(1)</script>`, `</style><style>*{display:none}</style>`,
	`javascript:alert(1)`, `data:text/html,<script>alert(1)</script>`, `{{.Title}}`, `{{template "queue"}}`, `${alert(1)}`, `<%= 1 %>`, `[[constructor]]`,
	`<!-- `, `-->`, `]]>`, `<![CDATA[`, `&lt;b&gt;`, `&#x3c;b&#x3e;`, `<noscript><p title="</noscript><img src=x onerror=alert(1)>">`,
	`<meta http-equiv="refresh" content="0;url=//example.com">`, `<base href="//example.com">`, `<form action="//example.com"><input name=queue>`,
	`<iframe srcdoc="<script>alert(1)</script>">`, `<template><script>alert(1)</script></template>`, `<math><mtext><script>alert(1)</script>`,
	"nul\x00nul", "esc\x1b[2Jesc", "c1\u009b31m", "back\b\b\bspace", "line\nfeed\r\nand\ttab", "sep\u2028\u2029",
	"rtl\u202egnp.exe", "isolate\u2067abc", "mark\u200f", "zero\u200b\u200cwidth\ufeff", "tag\U000e0041", "bad\xff\xfe\xc3(utf8", "\xed\xa0\x80", "\ufffd",
	"zalgo" + strings.Repeat("\u0301\u0348", 60), strings.Repeat("wide", 1<<18), strings.Repeat("界", 1<<18), strings.Repeat("<b>", 1<<18),
	"", " ", "  two  spaces  ", "עברית وعربي", "id", "live", "notice", "__proto__",
}

// Names and keys are only text: they run no script, and add no elements.
func TestHostile(t *testing.T) {
	t.Parallel()
	p := &page.Page{Stuck: time.Nanosecond, Title: hostile[0]}
	for i, text := range hostile {
		name := text
		if len(name) > 256 || name == "" {
			name = fmt.Sprint("long or empty ", i)
		}
		q := newQueue(t, p, name)
		q.Add(text)
		q.Get()
		q.AddAll(hostile...)
		for _, later := range hostile {
			q.AddAfter(later+" later", time.Hour)
		}
	}
	url := serve(t, p)
	b := open(t, 1000, 800)
	queries := []string{"?limit=1000", "?limit=1000&key=" + "alert"}
	b.do(chromedp.Navigate(url))
	links := eval[[]string](b, `[...document.querySelectorAll("table.queues a")].map(a => a.getAttribute("href"))`)
	if len(links) != len(hostile) {
		t.Fatalf("%d queues are shown of %d", len(links), len(hostile))
	}
	for _, query := range append(queries, links...) {
		b.do(chromedp.Navigate(url + "/" + query))
		b.until(`document.readyState === "complete"`)
		if bad := eval[[]string](b, foreign); len(bad) > 0 {
			t.Errorf("%s: the page has %q", query, bad)
		}
		if strings.Contains(query, "queue=") && eval[bool](b, has("h2", "No such queue")) {
			t.Errorf("%s leads nowhere", query)
		}
	}

	// After a refresh the script has put them into the document.
	b.do(chromedp.Navigate(url + "/" + links[3]))
	renew(b)
	if bad := eval[[]string](b, foreign); len(bad) > 0 {
		t.Errorf("after a refresh the page has %q", bad)
	}
	texts := strings.Join(eval[[]string](b, `[...document.querySelectorAll('[data-of="Ready"] .text')].map(e => e.textContent)`), "\n")
	for _, want := range []string{
		hostile[0], hostile[4], "{{.Title}}", "&lt;b&gt;", `nul\x00nul`, `esc\x1b[2Jesc`, `c1\u009b31m`, `line\nfeed\r\nand\ttab`, `rtl\u202egnp.exe`, `bad\xff\xfe\xc3(utf8`,
		"(empty)", "  two  spaces  ", "wide… 1,048,576 bytes in all", "עברית وعربي",
	} {
		if !strings.Contains(texts, want) {
			t.Errorf("not shown: %q", want)
		}
	}
}

// foreign returns elements, attributes and characters that do not come from the template.
const foreign = `(() => {
	const elements = new Set("HTML HEAD META TITLE NOSCRIPT STYLE BODY HEADER H1 NAV A FORM LABEL INPUT BUTTON P MAIN SECTION H2 H3 SPAN SMALL STRONG TABLE THEAD TBODY TR TH TD BDI I DIV FIGURE FIGCAPTION FOOTER SCRIPT svg rect path".split(" "));
	const bad = [];
	for (const e of document.querySelectorAll("*")) {
		if (!elements.has(e.tagName)) bad.push(e.tagName);
		for (const a of e.attributes) {
			if (a.name.startsWith("on") || a.name === "style" || a.name === "src" || a.name === "srcdoc" || a.name === "action") bad.push(a.name);
			if (a.name === "href" && !/^\?[-\w.%+=&*]*$/.test(a.value)) bad.push("href " + a.value);
		}
		if (e.tagName === "BDI" && e.innerHTML.replace(/<\/?i>/g, "").includes("<")) bad.push(e.innerHTML);
	}
	if (document.scripts.length !== 1) bad.push(document.scripts.length + " scripts");
	if (/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}\p{Cs}]/u.test(document.body.innerText.replaceAll(/[\n\t]/g, ""))) bad.push("invisible characters");
	return bad;
})()`

// With many queues and keys the page stays small.
func TestMany(t *testing.T) {
	t.Parallel()
	p := new(page.Page)
	var queues []*typedqueue.RateLimitingQueue[string]
	for i := range 100 {
		queues = append(queues, newQueue(t, p, fmt.Sprintf("queue %02d", i)))
	}
	for k := range 100_000 {
		queues[42].Add(fmt.Sprintf("key %d", k))
	}
	stop := make(chan struct{})
	var working sync.WaitGroup
	defer working.Wait()
	defer close(stop)
	working.Go(func() {
		for k := 0; ; k++ {
			select {
			case <-stop:
				return
			case <-time.After(time.Millisecond):
			}
			key, _ := queues[42].Get()
			queues[42].Done(key)
			queues[42].Add(key)
		}
	})
	url := serve(t, p)
	b := open(t, 1000, 800)
	b.do(chromedp.Navigate(url))
	if n := eval[int](b, `document.querySelectorAll("table.queues tbody tr").length`); n != 100 {
		t.Errorf("%d queues are shown", n)
	}
	for query, want := range map[string]string{
		"":                            "Queues 100",
		"?queue=queue+42":             "of 100,000",
		"?queue=queue+42&key=99":      "of 100,000",
		"?key=99":                     "of 100,000",
		"?queue=queue+42&limit=1000":  "The first 1,000 of ",
		"?queue=queue+42&key=nowhere": "0 of 100,000",
	} {
		b.do(chromedp.Navigate(url + "/" + query))
		if text := eval[string](b, `document.body.innerText.replaceAll(/\s+/g, " ")`); !strings.Contains(text, want) && !strings.Contains(text, strings.ReplaceAll(want, "100,000", "99,999")) {
			t.Errorf("%s: %.400s", query, text)
		}
		renew(b)
		size := eval[float64](b, `document.documentElement.outerHTML.length`)
		if size > 400_000 {
			t.Errorf("%s: the page has %.0f bytes", query, size)
		}
	}
}

// renew waits until the page has refreshed itself.
func renew(b *tab) {
	b.Helper()
	eval[bool](b, `(() => { document.getElementById("live").old = true; return true })()`)
	b.until(`!document.getElementById("live").old`)
}
