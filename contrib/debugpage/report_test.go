package debugpage_test

import (
	"context"
	"errors"
	"fmt"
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

func TestPage_Queues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := new(page.Page)
		plain := newQueue[int](t, p, "plain")
		plain.AddAll(1, 2, 3)
		plain.Get()
		delaying := newQueue[string](t, p, "delaying")
		delaying.AddAfter("later", time.Hour)
		delaying.AddAfter("much later", 2*time.Hour)
		ageless := newQueue[[2]int](t, p, "ageless")
		ageless.TrackTime = false
		ageless.Add([2]int{1, 2})
		ageless.Get()
		time.Sleep(time.Second)

		wantShown(t, ask(p, ""), "Queues that do not track time: 1.", "ageless unknown 1 0 0", "delaying – 0 0 2", "plain 1.0 s 1 2 0")
		wantShown(t, ask(p, "?queue=plain"), "Adds per second – no data yet Done per second – no data yet", "Processing 1 oldest first 1.0 s 1 Waiting 0", "Ready 2 next first 1 2 2 3")
		wantShown(t, ask(p, "?queue=delaying"), "in 59 m 59 s later", "in 1 h 59 m much later")
		wantShown(t, ask(p, "?queue=ageless"), "Oldest in processing unknown", "[1 2]")
	})
}

func TestPage_FIFOs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := new(page.Page)
		fifo := typedqueue.NewFIFO(func(s string) string { return s })
		fifo.Replace([]string{"a", "b"})
		deltas := typedqueue.NewDeltaFIFO(func(i int) int { return i })
		deltas.Add(7)
		if err := errors.Join(page.WatchFIFO(p, "fifo", fifo), page.WatchFIFO(p, "deltas", deltas)); err != nil {
			t.Fatal(err)
		}
		wantShown(t, ask(p, ""), "deltas – 0 1 0", "fifo – 0 2 0")
		wantShown(t, ask(p, "?queue=deltas"), "Ready 1 next first 1 7")
		err := fifo.Pop(t.Context(), func(string, string, bool) error {
			wantShown(t, ask(p, "?queue=fifo"), "Processing 1 oldest first This queue does not list these keys.", "Ready 1 next first 1 b")
			if body := ask(p, "?queue=fifo&format=json"); !strings.Contains(body, `"processing": null`) {
				t.Errorf("the JSON has keys in processing: %s", body)
			}
			wantShown(t, ask(p, ""), "Nothing is stuck") // since no key was being processed a moment ago
			time.Sleep(time.Minute)
			wantShown(t, ask(p, ""), "It is not known whether a key is stuck")
			return nil
		})
		if err != nil {
			t.Error(err)
		}
		runtime.KeepAlive(deltas)
	})
}

// The page says which keys fail and why, wherever they are, those with the most failures first.
func TestPage_Failing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := new(page.Page)
		q := newQueue[string](t, p, "q")
		q.OnFailure = func(typedqueue.Failure[string]) {}
		q.AddAll("broken", "hopeless", "busy", "busy later", "slow")
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() {
			_ = q.Run(ctx, 2, func(ctx context.Context, key string) error {
				busy := typedqueue.RetryAfter(time.Minute, errors.New("<too many> requests"))
				switch failures := q.NumRequeues(key); {
				case key == "busy", key == "busy later" && failures == 2:
					return busy
				case key == "hopeless":
					return typedqueue.Terminal(errors.New("no such order"))
				case key == "slow" && failures == 1:
					<-ctx.Done()
				}
				return errors.New("no answer\nfrom the server")
			})
		})
		time.Sleep(3500 * time.Millisecond) // there were runs after 0, 1 and 3 s
		const failing = "Failing 3 Failures in a row Key Last error Queue Next try " +
			"3 broken no answer… q in 3.5 s 2 busy later &lt;too many&gt; requests q in 59.5 s 1 slow no answer… q processing Queues 1"
		wantShown(t, ask(p, ""), "Nothing is stuck", failing)
		wantShown(t, ask(p, "?limit=1"), "3 broken no answer… q in 3.5 s The 1 with the most failures of 3. Up to 1,000")
		wantShown(t, ask(p, "?key=later"), "Failing 1 Failures", "2 busy later &lt;too many&gt; requests q in 59.5 s Queues 1")
		wantNotShown(t, ask(p, "?key=hopeless"), "Failing 0")
		wantShown(t, ask(p, "?queue=q"), "Failing 3 Failures in a row Key Last error Next try 3 broken no answer… in 3.5 s 2 busy later",
			"Waiting 3 soonest first in 3.5 s broken no answer… in 56.5 s busy &lt;too many&gt; requests in 59.5 s busy later",
			"Given up keys that Run has given up 1")
		const asJSON = `"failing": {
		"total": 3,
		"matching": 3,
		"items": [
			{
				"queue": "q",
				"key": "broken",
				"inSeconds": 3.5,
				"failures": 3,
				"error": "no answer…"
			},`
		if got := ask(p, "?format=json"); !strings.Contains(got, asJSON) {
			t.Errorf("got %s", got)
		}
		defer q.Pause()()
		time.Sleep(4 * time.Second)
		wantShown(t, ask(p, ""), "3 broken no answer… q ready")
		cancel()
		running.Wait()
	})
}

func TestPage_Paused(t *testing.T) {
	p := new(page.Page)
	q := newQueue[string](t, p, "q")
	wantNotShown(t, ask(p, ""), "paused")
	defer q.Pause()()
	wantShown(t, ask(p, ""), "q paused")
	wantShown(t, ask(p, "?queue=q"), "q paused")
}

// Stuck keys of all queues come first, the oldest at the top.
func TestPage_Stuck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := new(page.Page)
		newQueue[string](t, p, "0 calm")
		a, b := newQueue[string](t, p, "a"), newQueue[string](t, p, "b")
		for i, q := range []*typedqueue.RateLimitingQueue[string]{b, a, b, a} {
			q.Add(fmt.Sprint("key", i))
			q.Get()
			time.Sleep(10 * time.Second)
		}
		time.Sleep(20*time.Second - time.Nanosecond)
		wantShown(t, ask(p, ""), "Nothing is stuck A key is stuck once it has been processed for 1 m.", "Ready, five minutes 0 calm –")
		time.Sleep(time.Nanosecond)
		wantShown(t, ask(p, ""), "Stuck 1 Processed for Key Queue 1 m key0 b")
		time.Sleep(11 * time.Second)
		body := ask(p, "")
		wantShown(t, body, "Stuck 2 Processed for Key Queue 1 m 11 s key0 b 1 m 01 s key1 a", "Queues 3")
		if !strings.Contains(body, "<title>2 stuck – Queues</title>") {
			t.Error("the title does not say that keys are stuck")
		}
		if s, q := strings.Index(shown(body), "Stuck 2"), strings.Index(shown(body), "Queues 3"); s > q {
			t.Error("what is stuck comes after the queues")
		}
		want := []string{`id="queue-b"`, `id="queue-a"`, `id="queue-0 calm"`}
		if got := regexp.MustCompile(`id="queue-[^"]*"`).FindAllString(body, -1); !slices.Equal(got, want) {
			t.Errorf("the queues are %q, want %q", got, want)
		}
		if n := strings.Count(body, `<tr class="late">`); n != 4 { // two keys, two queues
			t.Errorf("%d rows are marked", n)
		}
		time.Sleep(20 * time.Second)
		wantShown(t, ask(p, ""), "1 m 31 s key0 b 1 m 21 s key1 a 1 m 11 s key2 b 1 m 01 s key3 a")
		wantShown(t, ask(p, "?key=y2"), "Stuck 1 Processed for Key Queue 1 m 11 s key2 b")
		wantShown(t, ask(p, "?name=a"), "Stuck 2 Processed for Key Queue 1 m 21 s key1 a 1 m 01 s key3 a")
		wantShown(t, ask(p, "?limit=3"), "1 m 11 s key2 b The 3 oldest of 4. Up to 1,000")
		wantShown(t, ask(p, "?queue=a"), "a stuck Oldest in processing 1 m 21 s", "1 m 21 s key1 1 m 01 s key3")
		b.Done("key0")
		wantNotShown(t, ask(p, ""), "key0")
	})
}

func TestPage_Filters(t *testing.T) {
	p := new(page.Page)
	newQueue[int](t, p, "second")
	first := newQueue[string](t, p, "first")
	first.AddAll("apple", "banana", "apricot")
	first.AddAfter("apex", time.Hour)
	names := func(query string) string {
		var all []string
		for _, q := range read(t, ask(p, query+"&format=json")).Queues.Items {
			all = append(all, q.Name)
		}
		return strings.Join(all, " ")
	}
	for query, want := range map[string]string{
		"?": "first second", "?name=ir": "first", "?name=s": "first second", "?name=none": "", "?queue=second": "second", "?limit=1": "first",
	} {
		if got := names(query); got != want {
			t.Errorf("%s: %q, want %q", query, got, want)
		}
	}

	r := read(t, ask(p, "?key=ap&format=json"))
	keys := r.Queues.Items[0].Keys
	if got := keys.Ready.keys() + "|" + keys.Waiting.keys(); got != "apple apricot|apex" || keys.Ready.Matching != 2 || keys.Ready.Total != 3 {
		t.Errorf("found %s, %+v", got, keys)
	}
	if got := keys.Ready.Items[1].Position; got != 3 {
		t.Errorf("apricot is in place %d", got)
	}
	wantShown(t, ask(p, "?key=ap"), "Ready 2 of 3 next first 1 apple 3 apricot")
	wantNotShown(t, ask(p, "?key=ap"), "banana")
	if body := ask(p, "?name=none&format=json"); !strings.Contains(body, `"items": []`) || strings.Contains(body, `"items": null`) {
		t.Errorf("no queues: %s", body)
	}
	wantShown(t, ask(p, "?name=none"), "Queues 0 of 2 No queue matches.")
}

func TestPage_Limits(t *testing.T) {
	p := new(page.Page)
	newQueue[int](t, p, "first")
	second := newQueue[int](t, p, "second")
	for i := range 2500 {
		second.Add(i)
	}
	for query, want := range map[string]list{
		"?queue=second":                  {Total: 2500, Matching: 2500, Items: make([]item, 100)},
		"?queue=second&limit=7":          {Total: 2500, Matching: 2500, Items: make([]item, 7)},
		"?queue=second&limit=1000":       {Total: 2500, Matching: 2500, Items: make([]item, 1000)},
		"?queue=second&key=9&limit=1000": {Total: 2500, Matching: 637, Items: make([]item, 637)},
		"?queue=second&key=9":            {Total: 2500, Matching: 637, Items: make([]item, 100)},
		"?queue=second&key=none":         {Total: 2500},
	} {
		got := read(t, ask(p, query+"&format=json")).Queues.Items[0].Keys.Ready
		if got.Total != want.Total || got.Matching != want.Matching || len(got.Items) != len(want.Items) {
			t.Errorf("%s: %d of %d of %d", query, len(got.Items), got.Matching, got.Total)
		}
	}
	wantShown(t, ask(p, "?queue=second"), "Ready 2,500 next first", "The first 100 of 2,500. Up to 1,000")
	wantShown(t, ask(p, "?queue=second&key=9"), "Ready 637 of 2,500 next first", "The first 100 of 637. Up to 1,000")
	wantShown(t, ask(p, "?queue=second&limit=1000"), "The first 1,000 of 2,500. Counters")
	wantShown(t, ask(p, "?limit=1"), "1 of 2 queues. Up to 1,000")
	wantShown(t, ask(p, "?limit=1&key=a"), "1 of 2 queues; only these were searched.")
}

// A page with several queues has at most 1000 keys.
func TestPage_ManyMatches(t *testing.T) {
	p := new(page.Page)
	for i := range 20 {
		q := newQueue[int](t, p, fmt.Sprint(i))
		for k := range 90 {
			q.Add(k)
		}
	}
	for part, want := range map[string]int{"": 0, "8": 20 * 18, "0": 20 * 9, "-": 0} {
		if got := countKeys(t, p, part); got != want {
			t.Errorf("%d keys contain %q, want %d", got, part, want)
		}
	}
	q := newQueue[int](t, p, "full")
	for k := range 900 {
		q.Add(8000 + k)
	}
	if got := countKeys(t, p, "8&limit=1000"); got != 1000 {
		t.Errorf("there are %d keys, want 1000", got)
	}
	newQueue[int](t, p, "last").Add(8)
	wantShown(t, ask(p, "?key=8&limit=1000"), "last Processing 0 oldest first Waiting 0 soonest first Ready 1 next first There are too many keys to show these.")
}

// countKeys returns how many ready keys p shows that contain part.
func countKeys(t *testing.T, p *page.Page, part string) (n int) {
	for _, q := range read(t, ask(p, "?format=json&key="+part)).Queues.Items {
		n += len(q.Keys.Ready.Items)
	}
	return n
}

// On the page of one queue, the limit counts for each of the three lists.
func TestPage_RoomOfOneQueue(t *testing.T) {
	p := new(page.Page)
	q := newQueue[int](t, p, "q")
	for i := range 1200 {
		q.Add(i)
		q.Get()
		q.Add(2000 + i)
		q.AddAfter(4000+i, time.Hour)
	}
	for limit, want := range map[int]int{7: 7, 900: 900, 1000: 1000} {
		keys := read(t, ask(p, fmt.Sprintf("?queue=q&limit=%d&format=json", limit))).Queues.Items[0].Keys
		if a, b, c := len(keys.Processing.Items), len(keys.Ready.Items), len(keys.Waiting.Items); a != want || b != want || c != want {
			t.Errorf("limit %d: %d, %d and %d keys", limit, a, b, c)
		}
	}
	wantNotShown(t, ask(p, "?queue=q&limit=1000"), "There are too many keys")
}

// If two names look the same, both queues are shown. The form contains a name that a browser can
// send.
func TestPage_NamesThatLookAlike(t *testing.T) {
	p := new(page.Page)
	newQueue[int](t, p, "\x00")
	newQueue[int](t, p, `\x00`)
	if got := read(t, ask(p, "?queue=%5Cx00&limit=1&format=json")).Queues.Items; len(got) != 2 {
		t.Errorf("%d queues are shown, want 2", len(got))
	}
	if got := read(t, ask(p, "?name=%5Cx00&format=json")).Queues.Items; len(got) != 2 {
		t.Errorf("%d queues are found by what is shown of their names, want 2", len(got))
	}
	if body := ask(p, "?queue=%00"); !strings.Contains(body, `name="queue" value="\x00"`) {
		t.Errorf("the form's name of the queue cannot be sent: %s", body)
	}
}
