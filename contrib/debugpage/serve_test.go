package debugpage_test

import (
	"context"
	"fmt"
	"html"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/debugpage"
)

// Programs rely on the names of the fields.
func TestPage_JSON(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &page.Page{Title: "Mine", Stuck: 5 * time.Second}
		q := newQueue[string](t, p, "<a>")
		q.AddAll("x", "y", "z", "x")
		ask(p, "")
		q.Get()
		time.Sleep(2500 * time.Millisecond)
		q.AddRateLimited("w")
		q.AddAfter("later", time.Minute)
		q.Done("none")
		time.Sleep(3500 * time.Millisecond) // w is ready meanwhile
		const want = `{
	"title": "Mine",
	"at": "2000-01-01T00:00:06Z",
	"stuckAfterSeconds": 5,
	"failing": {
		"total": 0,
		"matching": 0,
		"items": []
	},
	"queues": {
		"total": 1,
		"matching": 1,
		"items": [
			{
				"name": "\u003ca\u003e",
				"shutDown": false,
				"paused": false,
				"stuck": true,
				"oldestSeconds": 6,
				"unfinishedSeconds": 6,
				"ready": 3,
				"processing": 1,
				"waiting": 1,
				"failing": 0,
				"adds": {
					"total": 4,
					"perSecond": 0.16666666666666666
				},
				"merged": {
					"total": 1,
					"perSecond": 0
				},
				"dones": {
					"total": 0,
					"perSecond": 0
				},
				"succeeded": {
					"total": 0,
					"perSecond": 0
				},
				"retries": {
					"total": 1,
					"perSecond": 0.16666666666666666
				},
				"givenUp": {
					"total": 0,
					"perSecond": 0
				},
				"dropped": {
					"total": 0,
					"perSecond": 0
				},
				"strayDones": {
					"total": 1,
					"perSecond": 0.16666666666666666
				},
				"rateSeconds": 6,
				"keys": {
					"processing": {
						"total": 1,
						"matching": 1,
						"items": [
							{
								"key": "x",
								"forSeconds": 6,
								"stuck": true
							}
						]
					},
					"ready": {
						"total": 3,
						"matching": 3,
						"items": [
							{
								"key": "y",
								"position": 1
							}
						]
					},
					"waiting": {
						"total": 1,
						"matching": 1,
						"items": [
							{
								"key": "later",
								"inSeconds": 56.5
							}
						]
					}
				},
				"history": [
					{
						"agoSeconds": 6,
						"oldestSeconds": null,
						"ready": 3,
						"processing": 0,
						"waiting": 0,
						"failing": 0,
						"adds": 3,
						"dones": 0
					},
					{
						"agoSeconds": 0,
						"oldestSeconds": 6,
						"ready": 3,
						"processing": 1,
						"waiting": 1,
						"failing": 0,
						"adds": 4,
						"dones": 0
					}
				]
			}
		]
	}
}
`
		if got := ask(p, "?queue=%3Ca%3E&limit=1&format=json"); got != want {
			t.Errorf("got %s", got)
		}
		const stuck = `"stuck": {
		"total": 1,
		"matching": 1,
		"items": [
			{
				"queue": "\u003ca\u003e",
				"key": "x",
				"forSeconds": 6,
				"stuck": true
			}
		]
	},`
		if got := ask(p, "?format=json"); !strings.Contains(got, stuck) {
			t.Errorf("got %s", got)
		}
	})
}

func TestPage_Headers(t *testing.T) {
	p := new(page.Page)
	url := serve(t, p)
	want := map[string]string{
		"X-Frame-Options":        "DENY",
		"X-Content-Type-Options": "nosniff",
		"Referrer-Policy":        "no-referrer",
		"Cache-Control":          "no-store",
	}
	policy := regexp.MustCompile(`^default-src 'none'; script-src 'sha256-[A-Za-z0-9+/]{43}='; style-src 'sha256-[A-Za-z0-9+/]{43}='; ` +
		`connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'$`)
	for _, c := range []struct {
		method, query string
		status        int
		kind          string
	}{
		{"GET", "", 200, "text/html; charset=utf-8"},
		{"HEAD", "", 200, "text/html; charset=utf-8"},
		{"GET", "?format=json", 200, "application/json"},
		{"GET", "?queue=none", 404, "text/html; charset=utf-8"},
		{"GET", "?queue=none&format=json", 404, "application/json"},
		{"GET", "?limit=0", 400, "text/plain; charset=utf-8"},
		{"GET", "?limit=1001", 400, "text/plain; charset=utf-8"},
		{"GET", "?limit=x", 400, "text/plain; charset=utf-8"},
		{"GET", "?refresh=on", 400, "text/plain; charset=utf-8"},
		{"GET", "?format=xml", 400, "text/plain; charset=utf-8"},
		{"GET", "?key=" + strings.Repeat("k", 1025), 400, "text/plain; charset=utf-8"},
		{"GET", "?key=%zz", 400, "text/plain; charset=utf-8"},
		{"GET", "?key=a;b", 400, "text/plain; charset=utf-8"},
		{"POST", "", 405, "text/plain; charset=utf-8"},
		{"DELETE", "?queue=none", 405, "text/plain; charset=utf-8"},
		{"OPTIONS", "", 405, "text/plain; charset=utf-8"},
	} {
		a := get(t, c.method, url+c.query)
		if a.StatusCode != c.status || a.Header.Get("Content-Type") != c.kind {
			t.Errorf("%s %s: %d %s", c.method, c.query, a.StatusCode, a.Header.Get("Content-Type"))
		}
		for name, value := range want {
			if got := a.Header.Values(name); !slices.Equal(got, []string{value}) {
				t.Errorf("%s %s: %s is %q", c.method, c.query, name, got)
			}
		}
		if got := a.Header.Get("Content-Security-Policy"); !policy.MatchString(got) {
			t.Errorf("%s %s: policy %s", c.method, c.query, got)
		}
		if allow := a.Header.Get("Allow"); (allow == "GET, HEAD") != (c.status == 405) {
			t.Errorf("%s %s: allow %q", c.method, c.query, allow)
		}
		if c.method == "HEAD" && (a.body != "" || a.ContentLength <= 0) {
			t.Errorf("HEAD has a body of %d, and a length of %d", len(a.body), a.ContentLength)
		}
	}
}

// A web site can make its own name lead to this machine (DNS rebinding). To the browser of a user, the page
// then belongs to that site, whose scripts may read it.
func TestPage_Rebinding(t *testing.T) {
	p := new(page.Page)
	newQueue[string](t, p, "q").Add("secret")
	server := httptest.NewServer(p)
	defer server.Close()
	port := server.Listener.Addr().(*net.TCPAddr).Port
	browser := &http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) { // every name leads here
			return new(net.Dialer).DialContext(ctx, network, server.Listener.Addr().String())
		},
	}}
	for _, query := range []string{"?queue=q", "?queue=q&format=json"} {
		res, err := browser.Get(fmt.Sprintf("http://attacker.example:%d/%s", port, query))
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(res.Body)
		res.Body.Close()
		if err != nil || res.StatusCode != http.StatusForbidden || strings.Contains(string(body), "secret") {
			t.Errorf("%s: %s, %v: %s", query, res.Status, err, body)
		}
	}
}

func TestPage_Hosts(t *testing.T) {
	p := &page.Page{Hosts: []string{"Queues.example.com", "192.168.1.5", "fd00::5"}}
	for host, want := range map[string]int{
		"localhost": 200, "localhost:8080": 200, "127.0.0.1:8080": 200, "127.1.2.3": 200, "[::1]:8080": 200, "[::1]": 200,
		"queues.example.com": 200, "queues.example.com:8080": 200, "192.168.1.5:80": 200, "[fd00::5]:80": 200,
		"": 403, "example.com": 403, "a.queues.example.com": 403, "192.168.1.6:80": 403, "[fd00::6]:80": 403, "0.0.0.0": 403,
		"127.0.0.1.example.com": 403, "localhost.example.com:80": 403, "example.com:localhost": 403, "127.0.0.1@example.com": 403,
	} {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/", nil)
		r.Host = host
		p.ServeHTTP(w, r)
		if w.Code != want {
			t.Errorf("Host %q: %d, want %d", host, w.Code, want)
		}
		if want == 403 && !strings.Contains(w.Body.String(), "add it to the Hosts of the page.Page") {
			t.Errorf("Host %q: the page does not say what to do: %s", host, w.Body)
		}
	}
}

// All links lead back to the handler, whatever its path.
func TestPage_AnyPrefix(t *testing.T) {
	p := new(page.Page)
	const name = "a/b?c=d&e#f%g:h"
	q := newQueue[string](t, p, name)
	q.Add("key")
	mux := http.NewServeMux()
	mux.Handle("/debug/queues", p)
	mux.Handle("/stripped/", http.StripPrefix("/stripped/", p))
	mux.Handle("/{$}", p)
	base := serve(t, mux)
	links := regexp.MustCompile(`(?:href|src|action)="([^"]*)"`)
	for _, prefix := range []string{"", "debug/queues", "stripped/", "stripped/deeper"} {
		at := parse(t, base+prefix)
		seen := map[string]bool{at.String(): true}
		for todo := []string{at.String()}; len(todo) > 0; todo = todo[1:] {
			a := get(t, http.MethodGet, todo[0])
			if a.StatusCode != http.StatusOK {
				t.Fatalf("%s: %s", todo[0], a.Status)
			}
			for _, link := range links.FindAllStringSubmatch(a.body, -1) {
				target := parse(t, todo[0]).ResolveReference(parse(t, html.UnescapeString(link[1])))
				if target.Path != at.Path || target.Host != at.Host {
					t.Errorf("at %s a link leads to %s", todo[0], target)
				}
				if !seen[target.String()] {
					seen[target.String()] = true
					todo = append(todo, target.String())
				}
			}
		}
		if len(seen) < 6 { // two pages, each also paused and as JSON
			t.Errorf("under %q there are only %v", prefix, seen)
		}
	}
	if r := read(t, get(t, http.MethodGet, base+"?queue="+url.QueryEscape(name)+"&format=json").body); r.Queues.Items[0].Keys.Ready.keys() != "key" {
		t.Error("a name is not found by its link")
	}
}

// The keys are copied only if the page shows them, since that locks the queue for long.
func TestPage_ReadsOnlyWhatItShows(t *testing.T) {
	p := new(page.Page)
	copies := make(map[string]int)
	for name, oldest := range map[string]time.Duration{"calm": time.Second, "stuck": time.Minute} {
		f := &fake{
			stats:        func() typedqueue.Stats { return typedqueue.Stats{LongestProcessing: oldest} },
			shuttingDown: func() bool { return false },
			keys:         func() []string { copies[name]++; return nil },
		}
		defer runtime.KeepAlive(f)
		if err := page.WatchFIFO(p, name, f); err != nil {
			t.Fatal(err)
		}
	}
	for query, want := range map[string]map[string]int{
		"":            {"stuck": 1},
		"?name=calm":  {},
		"?queue=calm": {"calm": 1},
		"?key=x":      {"calm": 1, "stuck": 1},
	} {
		clear(copies)
		ask(p, query)
		if !maps.Equal(copies, want) {
			t.Errorf("%q copied %v, want %v", query, copies, want)
		}
	}
}

// stalled is a client that reads nothing until it is released.
type stalled struct {
	*httptest.ResponseRecorder
	writing, release chan struct{}
}

func (s stalled) Write(b []byte) (int, error) {
	close(s.writing)
	<-s.release
	return s.ResponseRecorder.Write(b)
}

// A slow client holds no lock, and keeps no queue alive.
func TestPage_SlowReader(t *testing.T) {
	p := new(page.Page)
	q := new(typedqueue.Queue[string])
	if err := page.Watch(p, "q", q); err != nil {
		t.Fatal(err)
	}
	q.AddAll("a", "b")
	s := stalled{httptest.NewRecorder(), make(chan struct{}), make(chan struct{})}
	var serving sync.WaitGroup
	serving.Go(func() { p.ServeHTTP(s, httptest.NewRequest(http.MethodGet, "http://localhost/?queue=q", nil)) })
	<-s.writing

	q.Add("c")
	q.Get()
	wantShown(t, ask(p, "?queue=q"), "Ready 2 next first 1 b 2 c")
	p.Remove("q")
	collected := make(chan struct{})
	runtime.AddCleanup(q, func(c chan struct{}) { close(c) }, collected)
	q = nil
	waitCollected(t, collected)

	close(s.release)
	serving.Wait()
	wantShown(t, s.Body.String(), "Ready 2 next first 1 a 2 b")
}
