package debugpage_test

import (
	"context"
	"errors"
	"fmt"
	"html"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/debugpage"
)

// Without TrackTime a queue does not know for how long its keys have been processed. Watch sets it, which is
// too late for keys that were handed out before. If there are only such keys, the page does not say that
// nothing is stuck.
func TestWatch_SetsTrackTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := new(page.Page)
		watch := func(name string, q *typedqueue.Queue[string]) {
			if err := page.Watch(p, name, q); err != nil {
				t.Fatal(err)
			}
		}
		var early, late typedqueue.Queue[string]
		early.Add("hangs") // nobody gets it before Watch
		watch("early", &early)
		early.Get()
		time.Sleep(time.Minute)
		wantShown(t, ask(p, ""), "Stuck 1 Processed for Key Queue 1 m hangs early")
		early.Done("hangs")

		late.Add("hangs")
		late.Get()
		watch("late", &late)
		const unknown = "It is not known whether a key is stuck A key is stuck once it has been processed for 1 m. " +
			"Queues that do not track time: 1. Call page.Watch before the first use of a queue."
		wantShown(t, ask(p, ""), unknown, "late unknown 1 0 0")
		if got := ask(p, "?format=json"); !strings.Contains(got, `"stuck": null`) {
			t.Errorf("got %s", got)
		}
		late.Add("other")
		late.Get()
		time.Sleep(time.Minute)
		wantShown(t, ask(p, ""), "Stuck 1 Processed for Key Queue 1 m other late")
		runtime.KeepAlive([]any{&early, &late})
	})
}

func TestWatch_Names(t *testing.T) {
	p := new(page.Page)
	var other typedqueue.Queue[int]
	first := newQueue[int](t, p, "name")
	for _, name := range []string{"name", "", strings.Repeat("n", 257)} {
		if err := page.Watch(p, name, &other); err == nil || !strings.HasPrefix(err.Error(), "typedqueue: ") {
			t.Errorf("Watch with the name %.10q returned %v", name, err)
		}
	}
	first.Add(1)
	first.ShutDown()
	wantShown(t, ask(p, ""), "name shut down – 0 1 0")

	fifo := typedqueue.NewFIFO(func(i int) int { return i })
	if err := page.WatchFIFO(p, "name", fifo); err != nil {
		t.Error("after ShutDown the name is not free:", err)
	}
	wantNotShown(t, ask(p, ""), "shut down")
	if err := page.Watch(p, "name", &other); err == nil {
		t.Error("a FIFO and a Queue have the same name")
	}
	p.Remove("name")
	p.Remove("name")
	wantShown(t, ask(p, ""), "There are no queues.")
	runtime.KeepAlive(fifo)
}

func TestWatch_NilQueue(t *testing.T) {
	defer func() {
		if p := recover(); p != "typedqueue: nil queue" {
			t.Errorf("the panic is %v", p)
		}
	}()
	_ = page.Watch(new(page.Page), "q", (*typedqueue.Queue[int])(nil))
}

// There is a sample for each second while Record runs, and for each request, but never two within
// half a second.
func TestRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := new(page.Page)
		newQueue[int](t, p, "q")
		samples := func() (ago []float64) {
			for _, s := range read(t, ask(p, "?queue=q&format=json")).Queues.Items[0].History {
				ago = append(ago, s.AgoSeconds)
			}
			return ago
		}
		ctx, cancel := context.WithCancel(t.Context())
		var recording sync.WaitGroup
		for range 3 { // they take no more samples than one
			recording.Go(func() { p.Record(ctx) })
		}
		time.Sleep(2400 * time.Millisecond)
		if got, want := fmt.Sprint(samples()), "[2.4 1.4 0.4]"; got != want {
			t.Errorf("samples %s, want %s", got, want)
		}
		time.Sleep(100 * time.Millisecond)
		if got, want := fmt.Sprint(samples()), "[2.5 1.5 0.5 0]"; got != want {
			t.Errorf("samples %s, want %s", got, want)
		}
		cancel()
		recording.Wait()
		time.Sleep(time.Minute)
		if got, want := fmt.Sprint(samples()), "[62.5 61.5 60.5 60 0]"; got != want {
			t.Errorf("samples %s, want %s", got, want)
		}
		time.Sleep(239900 * time.Millisecond)
		if got, want := fmt.Sprint(samples()), "[299.9 239.9 0]"; got != want {
			t.Errorf("samples %s, want %s", got, want)
		}
		p.Record(ctx) // ctx is done already
	})
}

// Record does not keep queues alive.
func TestRecord_Collected(t *testing.T) {
	p := new(page.Page)
	ctx, cancel := context.WithCancel(t.Context())
	var recording sync.WaitGroup
	recording.Go(func() { p.Record(ctx) })
	collected := make(chan struct{})
	func() {
		q := new(typedqueue.Queue[int])
		if err := page.Watch(p, "q", q); err != nil {
			t.Fatal(err)
		}
		ask(p, "")
		runtime.AddCleanup(q, func(c chan struct{}) { close(c) }, collected)
	}()
	waitCollected(t, collected)
	cancel()
	recording.Wait()
}

// These keys are dangerous to print.
type (
	panics  int
	nested  int
	mutable struct{ n int }
	shy     struct{ p *mutable }
	selfish struct{ f func() }
)

func (panics) String() string { panic("boom") }

// String panics with a value that panics when fmt prints it.
func (nested) String() string { panic(panics(0)) }

func (s *selfish) String() string { s.f(); return "selfish" }

func TestPage_TextOfKeys(t *testing.T) {
	p := new(page.Page)
	q := newQueue[any](t, p, "q")
	pointer := &mutable{}
	calls := func() {
		q.Len()                    // the queue's lock is free
		q.Cancel("none")           // also for a change
		ask(p, "?queue=q&key=zzz") // and so is the page's
		p.Remove("other")
	}
	var called atomic.Bool
	q.AddAll(panics(1), nested(2), pointer, shy{pointer}, nil, "", 3.5, struct{ A, B string }{"x", "y"},
		&selfish{func() {
			if called.CompareAndSwap(false, true) {
				calls()
			}
		}}, errors.New("an error"), (*selfish)(nil), time.Second)

	stop := make(chan struct{})
	var changing sync.WaitGroup
	changing.Go(func() {
		for {
			select {
			case <-stop:
				return
			default:
				pointer.n++ // a race, if the page read it
				runtime.Gosched()
			}
		}
	})
	body := ask(p, "?queue=q")
	close(stop)
	changing.Wait()
	wantShown(t, body,
		"1 %!v(PANIC=String method: boom)", "2 (the text of a page_test.nested panics)",
		"3 *page_test.mutable(0x", "4 {0x", "5 &lt;nil&gt;", "6 (empty)", "7 3.5", "8 {x y}", "9 selfish", "10 an error", "11 &lt;nil&gt;", "12 1s")
	wantShown(t, ask(p, "?queue=q&key=selfish"), "9 selfish")
}

// hostile are names and keys that are dangerous to show. The tests in a browser have more.
var hostile = []string{
	`<script>alert(1)</script>`, `"><img src=x onerror=alert(1)>`, `' onfocus='alert(1)' autofocus='`,
	"</title></style></script><script>alert(1)</script>", "{{.Title}}${alert(1)}", "javascript:alert(1)", "a\x00b\x1b[31mc\u009bd",
	"\u202egnp.exe", "\xff\xfe", "line\nbreak\ttab", "]]>", "<!--", "&lt;&#x27;", "\u2028", "data:text/html,<b>",
	strings.Repeat("k", 1<<20), strings.Repeat("ü", 1<<19),
}

func TestPage_HostileText(t *testing.T) {
	p := &page.Page{Title: hostile[3], Stuck: time.Nanosecond}
	for i, text := range hostile {
		if len(text) > 256 {
			text = text[:256]
		}
		q := newQueue[string](t, p, text)
		q.AddAll(hostile[i:]...)
		q.Get()
		q.AddAfter(hostile[i]+"later", time.Hour)
	}
	plain := new(page.Page)
	tags := strings.Count(ask(plain, "?queue=none"), "<script")
	values := regexp.MustCompile(` value="[^"]*"`) // the form keeps what was typed
	for _, text := range append([]string{""}, hostile[:len(hostile)-2]...) {
		for _, parameter := range []string{"queue", "key", "name"} {
			w := httptest.NewRecorder()
			r := httptest.NewRequest(http.MethodGet, "http://localhost/", nil)
			r.URL.RawQuery = url.Values{parameter: {text}}.Encode()
			p.ServeHTTP(w, r)
			body := values.ReplaceAllString(w.Body.String(), "")
			if w.Code != http.StatusOK {
				t.Errorf("%s=%q: %d", parameter, text, w.Code)
			}
			if n := strings.Count(body, "<script"); n != tags {
				t.Errorf("%s=%q: %d scripts, want %d", parameter, text, n, tags)
			}
			for _, never := range []string{"<img", "\x00", "\x1b", "\u009b", "\u202e", "\xff", "\u2028", "<b>", `href="javascript`, `href="data`, "autofocus='"} {
				if strings.Contains(body, never) {
					t.Errorf("%s=%q: the page has %q", parameter, text, never)
				}
			}
			if len(body) > 1<<20 {
				t.Errorf("%s=%q: %d bytes", parameter, text, len(body))
			}
		}
	}
	// Long keys are searched to their ends.
	if r := read(t, ask(p, "?key=kklater&format=json")); r.Queues.Items[0].Keys.Waiting.Total == 0 {
		t.Error("nothing waits")
	} else if !strings.Contains(ask(p, "?key=kklater"), "1,048,581 bytes in all") {
		t.Error("a long key is not found by its end, or is shown without its length")
	}
	for _, link := range regexp.MustCompile(`id="queue-[^"]*" href="([^"]*)"`).FindAllStringSubmatch(ask(p, ""), -1) {
		wantNotShown(t, ask(p, html.UnescapeString(link[1])), "No such queue")
	}
}

// Errors are as dangerous to show as keys, and can be as long.
func TestPage_HostileErrors(t *testing.T) {
	p := new(page.Page)
	q := newQueue[int](t, p, "q")
	ctx, cancel := context.WithCancel(t.Context())
	q.OnFailure = func(f typedqueue.Failure[int]) {
		if f.Item == len(hostile)-1 {
			cancel()
		}
	}
	for i := range hostile {
		q.Add(i)
	}
	_ = q.Run(ctx, 1, func(_ context.Context, i int) error { return errors.New(hostile[i]) })
	for _, query := range []string{"?limit=1000", "?queue=q"} {
		body := ask(p, query)
		wantShown(t, body, html.EscapeString(hostile[0]), `a \x00 b \x1b [31mc \u009b d`, `\u202e gnp.exe`, "line…", strings.Repeat("k", 256)+"…")
		for _, never := range []string{"<script>alert", "<img", "\x00", "\x1b", "\u009b", "\u202e", "\xff", "\u2028", "<b>", "kkk" + strings.Repeat("k", 256)} {
			if strings.Contains(body, never) {
				t.Errorf("%s: the page has %.20q", query, never)
			}
		}
	}
}

// If a queue does not answer, the page can still be used.
func TestPage_LockedQueue(t *testing.T) {
	p := new(page.Page)
	asked, release := make(chan struct{}), make(chan struct{})
	f := &fake{
		stats:        func() typedqueue.Stats { close(asked); <-release; return typedqueue.Stats{} },
		shuttingDown: func() bool { return false },
	}
	if err := page.WatchFIFO(p, "locked", f); err != nil {
		t.Fatal(err)
	}
	var asking sync.WaitGroup
	asking.Go(func() { ask(p, "") })
	<-asked
	newQueue[int](t, p, "other")
	p.Remove("other")
	close(release)
	asking.Wait()
	runtime.KeepAlive(f)
}

func TestPage_Concurrent(t *testing.T) {
	p := &page.Page{Stuck: time.Microsecond}
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { p.Record(ctx) })
	q := newQueue[int](t, p, "q")
	q.OnFailure = func(typedqueue.Failure[int]) {}
	running.Go(func() {
		_ = q.Run(ctx, 2, func(context.Context, int) error { return errors.New("again") })
	})
	var looking sync.WaitGroup
	for i := range 4 {
		looking.Go(func() {
			for k := range 15 {
				q.Add(k)
				name := fmt.Sprint(i, k%3)
				p.Remove(name)
				newQueue[int](t, p, name)
				for _, query := range []string{"", "?queue=q", "?key=1&format=json"} {
					if body := ask(p, query); body == "" {
						t.Error("no answer")
					}
				}
			}
		})
	}
	looking.Wait()
	cancel()
	running.Wait()
}

func TestPage_Collected(t *testing.T) {
	p := new(page.Page)
	newQueue[int](t, p, "stays")
	collected := make(chan struct{})
	func() {
		q := new(typedqueue.DelayingQueue[int])
		if err := page.Watch(p, "goes", &q.Queue); err != nil {
			t.Fatal(err)
		}
		q.AddAfter(1, time.Hour)
		wantShown(t, ask(p, "?queue=goes"), "goes")
		runtime.AddCleanup(q, func(c chan struct{}) { close(c) }, collected)
	}()
	waitCollected(t, collected)
	wantNotShown(t, ask(p, ""), "goes")
	wantShown(t, ask(p, ""), "Queues 1 Queue", "stays")
	wantShown(t, ask(p, "?queue=goes"), "No such queue")
	if got, want := ask(p, "?queue=goes&format=json"), `"error": "there is no queue with this name`; !strings.Contains(got, want) {
		t.Errorf("got %s", got)
	}
	newQueue[int](t, p, "goes")
}
