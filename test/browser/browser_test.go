package browser

import (
	"context"
	_ "embed"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"

	"example.com/typedqueue/test/internal/tools"
)

const (
	pollInterval = 25 * time.Millisecond

	// hangTimeout turns a hang into a failure that says what was expected.
	hangTimeout = 2 * time.Minute
)

// helperScript defines the functions that tests call inside a page.
//
//go:embed testdata/helpers.js
var helperScript string

// The tests share one browser, which the first call to newTab starts.
var browser struct {
	once sync.Once
	ctx  context.Context
	stop context.CancelFunc
	err  error
}

func TestMain(m *testing.M) {
	m.Run()
	if browser.stop != nil {
		browser.stop()
	}
}

func startBrowser(path string) {
	// The sandbox is unavailable to root and on many CI hosts, and the browser
	// loads only our own pages.
	options := append(chromedp.DefaultExecAllocatorOptions[:],
		chromedp.ExecPath(path),
		chromedp.NoSandbox,
		chromedp.DisableGPU,
		chromedp.WSURLReadTimeout(hangTimeout),
	)
	allocator, stopAllocator := chromedp.NewExecAllocator(context.Background(), options...)
	ctx, cancel := chromedp.NewContext(allocator)

	browser.ctx = ctx
	browser.stop = func() {
		cancel()
		stopAllocator()
	}
	browser.err = chromedp.Do(ctx)
}

// A tab is a browser tab that belongs to one test.
type tab struct {
	t   *testing.T
	ctx context.Context

	mu       sync.Mutex
	problems []string
}

// newTab opens a tab until the test ends. Any uncaught exception, dialog or
// Content-Security-Policy violation in it fails the test.
func newTab(t *testing.T) *tab {
	t.Helper()
	// Chrome comes first because on Ubuntu, chromium may be a confined snap.
	path := tools.Require(t, "google-chrome", "chromium", "chromium-browser")
	browser.once.Do(func() { startBrowser(path) })
	if browser.err != nil {
		t.Fatalf("starting %s: %v", path, browser.err)
	}

	ctx, cancel := chromedp.NewContext(browser.ctx)
	tab := &tab{t: t, ctx: ctx}
	t.Cleanup(func() {
		cancel()
		for _, problem := range tab.takeProblems() {
			t.Errorf("browser reported: %s", problem)
		}
	})

	must(t, chromedp.Listen(ctx, tab.recordProblem))
	tab.resize(1000, 800)
	call(tab, page.AddScriptToEvaluateOnNewDocument,
		page.AddScriptToEvaluateOnNewDocumentParams{Source: helperScript})
	return tab
}

func (tab *tab) recordProblem(event any) {
	tab.mu.Lock()
	defer tab.mu.Unlock()

	switch e := event.(type) {
	case *log.EventEntryAdded:
		// Tests cause network errors on purpose.
		severe := e.Entry.Level == log.EntryLevelError || e.Entry.Level == log.EntryLevelWarning
		if severe && e.Entry.Source != log.EntrySourceNetwork {
			tab.problems = append(tab.problems, e.Entry.Text)
		}
	case *runtime.EventExceptionThrown:
		tab.problems = append(tab.problems, e.ExceptionDetails.Text)
	case *page.EventJavascriptDialogOpening:
		tab.problems = append(tab.problems, "dialog: "+e.Message)
	}
}

// takeProblems returns the problems recorded since the previous call.
func (tab *tab) takeProblems() []string {
	tab.mu.Lock()
	defer tab.mu.Unlock()

	problems := tab.problems
	tab.problems = nil
	return problems
}

// run performs an action in the tab and returns its result.
func run[T any](tab *tab, action chromedp.Action[T]) T {
	tab.t.Helper()
	result, err := chromedp.Run(tab.ctx, action)
	must(tab.t, err)
	return result
}

// call sends a DevTools protocol command to the tab.
func call[P, R any](tab *tab, command cdp.Command[P, R], params P) {
	tab.t.Helper()
	_, err := chromedp.Call(tab.ctx, command, params)
	must(tab.t, err)
}

// eval returns the value of a JavaScript expression.
func eval[T any](tab *tab, expression string) T {
	tab.t.Helper()
	return run(tab, chromedp.Evaluate[T](expression))
}

// checkValue checks the value of a JavaScript expression.
func checkValue[T comparable](tab *tab, expression string, want T) {
	tab.t.Helper()
	if got := eval[T](tab, expression); got != want {
		tab.t.Errorf("%s = %v, want %v", expression, got, want)
	}
}

// exec runs a JavaScript statement.
func (tab *tab) exec(statement string) {
	tab.t.Helper()
	eval[bool](tab, statement+"; true") // Evaluate needs a value
}

// audit fails the test for each defect that a function in helperScript finds.
func (tab *tab) audit(function string) {
	tab.t.Helper()
	for _, defect := range eval[[]string](tab, function+"()") {
		url := eval[string](tab, "location.href")
		tab.t.Errorf("%.80s at %dpx: %s", url, eval[int](tab, "innerWidth"), defect)
	}
}

func (tab *tab) navigate(url string) {
	tab.t.Helper()
	run(tab, chromedp.Navigate(url))
}

func (tab *tab) resize(width, height int64) {
	tab.t.Helper()
	run(tab, chromedp.EmulateViewport(width, height))
}

// setColorScheme selects "light" or "dark". It also turns animations off, so
// that the page can be measured and captured.
func (tab *tab) setColorScheme(scheme string) {
	tab.t.Helper()
	call(tab, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
		Features: []*emulation.MediaFeature{
			{Name: "prefers-color-scheme", Value: scheme},
			{Name: "prefers-reduced-motion", Value: "reduce"},
		},
	})
}

// click clicks an element. Unlike chromedp.Click, it cannot fail because a
// refresh replaces the element.
func (tab *tab) click(selector string) {
	tab.t.Helper()
	tab.exec(fmt.Sprintf("document.querySelector(%q).click()", selector))
}

// sendKeys focuses an element and types keys.
func (tab *tab) sendKeys(selector, keys string) {
	tab.t.Helper()
	tab.exec(fmt.Sprintf("document.querySelector(%q).focus()", selector))
	run(tab, chromedp.KeyEvent(keys))
}

// waitFor waits until the page has loaded and a JavaScript condition holds.
// Unlike chromedp.Poll, it survives navigation.
func (tab *tab) waitFor(condition string) {
	tab.t.Helper()
	action := chromedp.Evaluate[bool](`document.readyState === "complete" && !!(` + condition + `)`)
	deadline := time.Now().Add(hangTimeout)
	for {
		ok, err := chromedp.Run(tab.ctx, action)
		if ok {
			return
		}
		if time.Now().After(deadline) {
			text := eval[string](tab, "document.body.innerText")
			tab.t.Fatalf("timed out waiting for %s (error: %v); the page shows:\n%s", condition, err, text)
		}
		time.Sleep(pollInterval)
	}
}

// waitForText waits until an element contains text.
func (tab *tab) waitForText(selector, text string) {
	tab.t.Helper()
	tab.waitFor(fmt.Sprintf("document.querySelector(%q)?.innerText.includes(%q)", selector, text))
}

// serve serves h until the test ends and returns its URL.
func serve(t *testing.T, h http.Handler) string {
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	return server.URL
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// The other tests are only as good as the harness's ability to find defects.
func TestHarnessDetectsDefects(t *testing.T) {
	tab := newTab(t)
	tab.navigate(serve(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Security-Policy", "script-src 'none'")
		io.WriteString(w, `<!DOCTYPE html>
			<body style="background: white; color: silver; width: 5000px">
			<script>alert(1)</script>
			<marquee>Pale text</marquee>`)
	})))

	defects := eval[string](tab, "[...findVisualDefects(), ...findInjectedMarkup()].join()")
	for _, want := range []string{"scrolls horizontally", "contrast", "marquee"} {
		if !strings.Contains(defects, want) {
			t.Errorf("defects = %q, want them to include %q", defects, want)
		}
	}

	deadline := time.Now().Add(hangTimeout)
	for len(tab.takeProblems()) == 0 {
		if time.Now().After(deadline) {
			t.Fatal("the blocked script was not reported")
		}
		time.Sleep(pollInterval)
	}
}
