package debugpage_test

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"runtime"
	"strings"
	"testing"
	"time"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/debugpage"
)

// answer is a response with its body.
type answer struct {
	*http.Response
	body string
}

func get(t *testing.T, method, url string) answer {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	res, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err != nil {
		t.Fatal(err)
	}
	return answer{res, string(body)}
}

func serve(t *testing.T, h http.Handler) string {
	t.Helper()
	s := httptest.NewServer(h)
	t.Cleanup(s.Close)
	return s.URL + "/"
}

// ask returns the answer to a query. It uses no network, since that would not work in a bubble.
func ask(p *page.Page, query string) string {
	w := httptest.NewRecorder()
	p.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "http://localhost/"+query, nil))
	return w.Body.String()
}

// These are the parts of the JSON that the tests read.
type (
	report struct {
		Stuck  list
		Queues struct {
			Total, Matching int
			Items           []queue
		}
	}
	queue struct {
		Name                       string
		ShutDown, Stuck            bool
		OldestSeconds              *float64
		Ready, Processing, Waiting int
		Adds                       struct {
			Total     int
			PerSecond *float64
		}
		Keys    struct{ Processing, Ready, Waiting list }
		History []struct{ AgoSeconds float64 }
	}
	list struct {
		Total, Matching int
		Items           []item
	}
	item struct {
		Queue, Key         string
		KeyBytes, Position int
		ForSeconds         *float64
		InSeconds          *float64
		Stuck              bool
	}
)

func read(t *testing.T, body string) (r report) {
	t.Helper()
	if err := json.Unmarshal([]byte(body), &r); err != nil {
		t.Fatalf("%v in %s", err, body)
	}
	return r
}

func (l list) keys() string {
	var all []string
	for _, it := range l.Items {
		all = append(all, it.Key)
	}
	return strings.Join(all, " ")
}

// newQueue returns a queue that p shows under name until the test ends.
func newQueue[T comparable](t testing.TB, p *page.Page, name string) *typedqueue.RateLimitingQueue[T] {
	t.Helper()
	var q typedqueue.RateLimitingQueue[T]
	if err := page.Watch(p, name, &q.Queue); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { runtime.KeepAlive(&q) })
	return &q
}

// shown returns the text of an HTML page, without its tags, script and style.
func shown(body string) string {
	body = regexp.MustCompile(`(?s)<(script|style)>.*?</(script|style)>`).ReplaceAllString(body, "")
	body = regexp.MustCompile(`<[^>]*>`).ReplaceAllString(body, " ")
	return strings.Join(strings.Fields(body), " ")
}

func wantShown(t *testing.T, body string, texts ...string) {
	t.Helper()
	text := shown(body)
	for _, want := range texts {
		if !strings.Contains(text, want) {
			t.Errorf("not there: %q\n%.1000s", want, text)
		}
	}
}

func wantNotShown(t *testing.T, body string, texts ...string) {
	t.Helper()
	text := shown(body)
	for _, not := range texts {
		if strings.Contains(text, not) {
			t.Errorf("there: %q\n%.1000s", not, text)
		}
	}
}

func parse(t *testing.T, raw string) *url.URL {
	t.Helper()
	u, err := url.Parse(raw)
	if err != nil {
		t.Fatal(err)
	}
	return u
}

// fake is a queue of another type.
type fake struct {
	stats        func() typedqueue.Stats
	shuttingDown func() bool
	keys         func() []string
}

func (f *fake) Stats() typedqueue.Stats { return f.stats() }
func (f *fake) ShuttingDown() bool      { return f.shuttingDown() }
func (f *fake) Keys() []string          { return f.keys() }

func waitCollected(t *testing.T, collected chan struct{}) {
	t.Helper()
	for {
		runtime.GC()
		select {
		case <-collected:
			return
		case <-t.Context().Done():
			t.Fatal("the queue is kept alive")
		case <-time.After(time.Millisecond):
		}
	}
}
