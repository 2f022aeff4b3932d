package etcd

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"example.com/typedqueue"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// joinAlone returns a replica that has joined as "me" at revision 10, alone. There are 100 keys.
func joinAlone(t *testing.T) (*replica, *membership) {
	r := &replica{
		prefix: "/m/", held: map[string]bool{}, queue: new(typedqueue.RateLimitingQueue[string]),
		keys: func() []string { return keys(100) }, priority: func(string) int { return -1 },
	}
	return r, joinAgain(t, r, 10)
}

func joinAgain(t *testing.T, r *replica, revision int64) *membership {
	m := &membership{name: "me", created: revision, deadline: time.Now().Add(time.Hour)}
	m.ctx, m.end = context.WithCancelCause(t.Context())
	r.begin(m, []*mvccpb.KeyValue{{Key: []byte("/m/me"), CreateRevision: revision, Value: []byte("{}")}})
	return m
}

// written returns the event in which a member writes a report.
func written(name string, created, revision int64, r report) *clientv3.Event {
	return &clientv3.Event{Type: clientv3.EventTypePut, Kv: &mvccpb.KeyValue{
		Key: []byte("/m/" + name), CreateRevision: created, ModRevision: revision, Value: []byte(r.encode()),
	}}
}

// left returns the event in which a member leaves.
func left(name string, revision int64) *clientv3.Event {
	return &clientv3.Event{Type: clientv3.EventTypeDelete, Kv: &mvccpb.KeyValue{Key: []byte("/m/" + name), ModRevision: revision}}
}

func apply(t *testing.T, r *replica, events ...*clientv3.Event) {
	t.Helper()
	if err := r.apply(r.membership, events); err != nil {
		t.Fatal(err)
	}
}

// ready empties the queue of r and returns what was in it, sorted.
func ready(r *replica) (ready []string) {
	for {
		key, ok := r.queue.TryGet()
		if !ok {
			slices.Sort(ready)
			return ready
		}
		r.queue.Done(key)
		ready = append(ready, key)
	}
}

// keysOf returns the keys, out of 100, that owner has if these are the members.
func keysOf(owner string, members ...string) []string {
	own := slices.DeleteFunc(keys(100), func(key string) bool { return OwnerOf(key, members) != owner })
	slices.Sort(own)
	return own
}

func TestGainedKeysAreAdded(t *testing.T) {
	r, _ := joinAlone(t)
	for _, step := range []struct {
		what string
		do   func()
		want []string
	}{
		{"joins alone", func() {}, keysOf("me", "me")},
		{"another joins", func() { apply(t, r, written("other", 11, 11, report{})) }, nil},
		{"the other leaves", func() { apply(t, r, left("other", 12)) }, keysOf("other", "me", "other")},
		{"joins again", func() { joinAgain(t, r, 13) }, keysOf("me", "me")},
	} {
		step.do()
		if got := ready(r); !slices.Equal(got, step.want) {
			t.Errorf("%s: added %q, want %q", step.what, got, step.want)
		}
	}
}

func TestBlockedKeysComeBack(t *testing.T) {
	r, _ := joinAlone(t)
	key := keysOf("me", "me", "other")[0]
	apply(t, r, written("other", 11, 11, report{Holds: [][]byte{[]byte(key)}}))
	ready(r)
	if _, _, ok := r.take(key); ok {
		t.Fatal("took a key that another member holds")
	}
	apply(t, r, written("other", 11, 12, report{Seen: 11}))
	if got := ready(r); !slices.Equal(got, []string{key}) {
		t.Errorf("added %q, want %q", got, key)
	}
	if _, epoch, ok := r.take(key); !ok || epoch != 11 {
		t.Errorf("take of a released key = epoch %d, %v", epoch, ok)
	}
}

// A change does not wait for the keys that a replica takes over, whether they were blocked or not.
func TestChangesOvertakeGainedKeys(t *testing.T) {
	r, _ := joinAlone(t)
	key := keysOf("me", "me", "other")[0]
	apply(t, r, written("other", 11, 11, report{Holds: [][]byte{[]byte(key)}}))
	r.take(key)
	apply(t, r, written("other", 11, 12, report{Seen: 11}))
	r.queue.Add("changed")
	if first, _ := r.queue.TryGet(); first != "changed" {
		t.Errorf("the first of %d keys is %q", r.queue.Len()+1, first)
	}
}

func TestUpToDate(t *testing.T) {
	for _, test := range []struct {
		object, effect int64 // revisions; 0: it does not exist
		want           bool
	}{{5, 6, true}, {5, 4, false}, {5, 0, false}, {0, 6, false}, {0, 0, true}} {
		c := NewController(&clientv3.Client{}, Prefixes{"/s/", "/e/", "/m/"}, func([]byte) (int, error) { return 0, nil })
		if test.object > 0 {
			c.Objects.Store().Add(Object[int]{Key: "k", Revision: test.object})
		}
		if test.effect > 0 {
			c.effects.Store().Add(Object[[]byte]{Key: "k", Revision: test.effect})
		}
		if got := c.upToDate("k"); got != test.want {
			t.Errorf("object %d, effect %d: up to date = %v", test.object, test.effect, got)
		}
	}
}

func TestUnreadableReportBlocks(t *testing.T) {
	r, _ := joinAlone(t)
	e := written("other", 11, 11, report{})
	e.Kv.Value = []byte("what?")
	apply(t, r, e)
	if _, _, ok := r.take(keysOf("me", "me", "other")[0]); ok {
		t.Error("took a key that another member may hold")
	}
}

func TestExpiredLease(t *testing.T) {
	for name, deadline := range map[string]time.Time{
		"by both clocks":    time.Now().Add(-time.Second),
		"by the wall clock": time.Now().Round(0).Add(-time.Second),
	} {
		t.Run(name, func(t *testing.T) {
			r, m := joinAlone(t)
			m.deadline = deadline
			if _, _, ok := r.take("k"); ok {
				t.Error("took a key")
			}
			if err := context.Cause(m.ctx); !errors.Is(err, errLost) {
				t.Errorf("the membership has ended with %v", err)
			}
			m.deadline = time.Now().Add(time.Hour) // a late answer
			if _, _, ok := r.take("k"); ok {
				t.Error("took a key after the end")
			}
		})
	}
}

func TestOwnKeyDeleted(t *testing.T) {
	r, m := joinAlone(t)
	if err := r.apply(m, []*clientv3.Event{left("me", 11), written("me", 12, 12, report{})}); !errors.Is(err, errLost) {
		t.Errorf("apply = %v", err)
	}
}

// TestReports checks what a replica reports, and that it does so in a new epoch, and when it has
// released a key that belongs to another.
func TestReports(t *testing.T) {
	r, m := joinAlone(t)
	next := func() (report, bool) {
		next := m.view.report(r.held)
		return next, m.view.isNews(m.reported, next)
	}
	key := keysOf("other", "me", "other")[0]
	r.take(key)
	if got, news := next(); news {
		t.Errorf("report %+v about an own key", got)
	}
	apply(t, r, written("other", 11, 11, report{}))
	got, news := next()
	if !news || got.Seen != 11 || len(got.Holds) != 1 || string(got.Holds[0]) != key {
		t.Errorf("report %+v, news %v", got, news)
	}
	m.reported = got
	if got, news := next(); news {
		t.Errorf("report %+v again", got)
	}
	r.jobs.Cancel(writeReport)
	r.release(key)
	if got, news := next(); !news || len(got.Holds) != 0 || r.jobs.Len() != 1 {
		t.Errorf("after the release: report %+v, news %v, %d jobs", got, news, r.jobs.Len())
	}
}

func TestBadInputPanics(t *testing.T) {
	client := &clientv3.Client{}
	decode := func([]byte) (int, error) { return 0, nil }
	for name, f := range map[string]func(){
		"no client":          func() { Source(nil, "/s/", decode) },
		"no prefix":          func() { Source(client, "", decode) },
		"no decode":          func() { Source[int](client, "/s/", nil) },
		"prefix of a prefix": func() { NewController(client, Prefixes{"/s/", "/e/", "/s/m/"}, decode) },
		"equal prefixes":     func() { NewController(client, Prefixes{"/s/", "/s/", "/m/"}, decode) },
		"empty prefix":       func() { NewController(client, Prefixes{Source: "/s/", Members: "/m/"}, decode) },
		"no workers": func() {
			_ = NewController(client, Prefixes{"/s/", "/e/", "/m/"}, decode).Run(t.Context(), 0, func(context.Context, *Task[int]) error { return nil })
		},
	} {
		t.Run(name, func(t *testing.T) {
			defer func() {
				if text, ok := recover().(string); !ok || !strings.HasPrefix(text, "typedqueue: ") {
					t.Errorf("panicked with %q", text)
				}
			}()
			f()
		})
	}
}
