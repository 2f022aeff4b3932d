package e2e

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/etcd"
	clientv3 "go.etcd.io/etcd/client/v3"
)

func text(value []byte) (string, error) {
	if string(value) == "bad" {
		return "", errors.New("not a text")
	}
	return string(value), nil
}

// mirror is an Informer that is running.
type mirror struct {
	store *typedqueue.Store[string, etcd.Object[string]]
	lists atomic.Int64
}

// countingSink counts the calls of Replace in lists.
type countingSink struct {
	typedqueue.Sink[etcd.Object[string]]
	lists *atomic.Int64
}

func (s countingSink) Replace(objs []etcd.Object[string]) {
	s.Sink.Replace(objs)
	s.lists.Add(1)
}

// startMirror mirrors /src/. The test fails if an object goes back to an older revision.
func startMirror(t *testing.T, client *clientv3.Client, decode func([]byte) (string, error)) *mirror {
	t.Helper()
	m := &mirror{}
	source := etcd.Source(client, "/src/", decode)
	i := typedqueue.NewInformer(etcd.KeyOf[string], func(ctx context.Context, to typedqueue.Sink[etcd.Object[string]]) error {
		return source(ctx, countingSink{to, &m.lists})
	})
	i.Handle(typedqueue.Handler[string, etcd.Object[string]]{OnUpdate: func(key string, old, new etcd.Object[string]) {
		if new.Revision < old.Revision {
			t.Errorf("%q goes from revision %d to %d", key, old.Revision, new.Revision)
		}
	}})
	m.store = i.Store()
	background(t, i.Run)
	return m
}

// is reports whether the Store holds exactly want.
func (m *mirror) is(want map[string]string) bool {
	got := map[string]string{}
	for key, obj := range m.store.All() {
		got[key] = obj.Value
	}
	return maps.Equal(got, want)
}

// catchUp waits until the Store has the same content as etcd.
func (m *mirror) catchUp(t *testing.T, client *clientv3.Client) {
	t.Helper()
	want := content(t, client, "/src/")
	eventually(t, "the store equals etcd", func() bool { return m.is(want) })
}

// TestMissedChanges cuts the connection while keys change. If etcd has compacted the changes
// since, the source has to list again. Otherwise it must not.
func TestMissedChanges(t *testing.T) {
	for name, compacted := range map[string]bool{"compacted": true, "not compacted": false} {
		t.Run(name, func(t *testing.T) {
			nodes := startCluster(t, 1)
			client := dial(t, endpoints(nodes)...)
			p := startProxy(t, nodes[0].endpoint())
			for i := range 10 {
				put(t, client, fmt.Sprint("/src/", i), "first")
			}
			put(t, client, "/src0", "beside it")
			m := startMirror(t, dial(t, p.endpoint()), text)
			m.catchUp(t, client)

			p.cut()
			remove(t, client, "/src/3")
			put(t, client, "/src/4", "second")
			remove(t, client, "/src/5")
			put(t, client, "/src/5", "anew")
			if compacted {
				compact(t, client)
			}
			p.mend()
			m.catchUp(t, client)
			if again := m.lists.Load() > 1; again != compacted {
				t.Errorf("listed again: %v", again)
			}
		})
	}
}

// All pages of a list are from the same revision, and no change between the list and the watch is
// missed.
func TestWritesDuringTheList(t *testing.T) {
	nodes := startCluster(t, 1)
	client := dial(t, endpoints(nodes)...)
	for page := range 25 {
		var ops []clientv3.Op
		for i := range 100 {
			ops = append(ops, clientv3.OpPut(fmt.Sprintf("/src/%04d", page*100+i), "first"))
		}
		must(t, func(ctx context.Context) (*clientv3.TxnResponse, error) { return client.Txn(ctx).Then(ops...).Commit() })
	}
	wrote := make(chan struct{})
	afterPage := sync.OnceFunc(func() {
		put(t, client, "/src/2400", "second")
		put(t, client, "/src/2400", "third")
		remove(t, client, "/src/2401")
		put(t, client, "/src/2401", "anew")
		close(wrote)
	})
	held := dial(t, endpoints(nodes)...)
	held.KV = pagedKV{held.KV, afterPage}
	m := startMirror(t, held, text)
	receive(t, "the writes", wrote)
	m.catchUp(t, client)
}

// pagedKV calls afterPage after each Get.
type pagedKV struct {
	clientv3.KV
	afterPage func()
}

func (kv pagedKV) Get(ctx context.Context, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	defer kv.afterPage()
	return kv.KV.Get(ctx, key, opts...)
}

// A value that cannot be decoded becomes an object with an error, and does not affect others.
func TestUndecodable(t *testing.T) {
	nodes := startCluster(t, 1)
	client := dial(t, endpoints(nodes)...)
	put(t, client, "/src/a", "bad")
	put(t, client, "/src/b", "good")
	m := startMirror(t, client, text)
	eventually(t, "both are in the store", func() bool { return m.is(map[string]string{"a": "", "b": "good"}) })
	for _, step := range []struct{ a, b string }{{"good", "bad"}, {"bad", "good"}} {
		put(t, client, "/src/a", step.a)
		put(t, client, "/src/b", step.b)
		eventually(t, "both changes are in the store", func() bool {
			a, _ := m.store.Get("a")
			b, _ := m.store.Get("b")
			return (a.Err != nil) == (step.a == "bad") && (b.Err != nil) == (step.b == "bad") && a.Revision+1 == b.Revision
		})
	}
	remove(t, client, "/src/a")
	eventually(t, "the deleted object is gone", func() bool { _, ok := m.store.Get("a"); return !ok })
}

// TestRandomWrites writes and deletes keys, compacts, disconnects the client and restarts the
// server at random.
func TestRandomWrites(t *testing.T) {
	nodes := startCluster(t, 1)
	client := dial(t, endpoints(nodes)...)
	p := startProxy(t, nodes[0].endpoint())
	m := startMirror(t, dial(t, p.endpoint()), text)
	random := newRandom(t)
	for round := range scale(t, 15) {
		if random.IntN(2) == 0 {
			p.cut()
		}
		for range random.IntN(40) {
			write(t, client, random)
			if random.IntN(15) == 0 {
				compact(t, client)
			}
		}
		if round%7 == 6 {
			nodes[0].stop()
			nodes[0].start(t)
		}
		p.mend()
		if random.IntN(3) == 0 {
			m.catchUp(t, client)
		}
	}
	m.catchUp(t, client)
	t.Logf("listed %d times", m.lists.Load())
}

func newRandom(t *testing.T) *rand.Rand {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	return rand.New(rand.NewPCG(seed, 0))
}

// write changes one key, or a few in one transaction.
func write(t *testing.T, client *clientv3.Client, random *rand.Rand) {
	t.Helper()
	var ops []clientv3.Op
	for i, first := range random.Perm(12)[:1+random.IntN(3)] {
		key := fmt.Sprint("/src/", first)
		if random.IntN(3) == 0 {
			ops = append(ops, clientv3.OpDelete(key))
		} else {
			ops = append(ops, clientv3.OpPut(key, strconv.Itoa(random.IntN(1000)+i)))
		}
	}
	must(t, func(ctx context.Context) (*clientv3.TxnResponse, error) { return client.Txn(ctx).Then(ops...).Commit() })
}

// TestLeaderChanges moves the leader, and then stops it, while keys change.
func TestLeaderChanges(t *testing.T) {
	nodes := startCluster(t, 3)
	client := dial(t, endpoints(nodes)...)
	m := startMirror(t, dial(t, endpoints(nodes)...), text)
	random := rand.New(rand.NewPCG(1, 1))
	for round := range scale(t, 2) {
		for range 20 {
			write(t, client, random)
		}
		leader := leaderOf(t, nodes)
		if round%2 == 0 {
			to := nodes[(leader+1)%3].server.Server
			must(t, func(ctx context.Context) (struct{}, error) {
				return struct{}{}, nodes[leader].server.Server.MoveLeader(ctx, uint64(nodes[leader].server.Server.MemberID()), uint64(to.MemberID()))
			})
			continue
		}
		nodes[leader].stop()
		for range 20 {
			write(t, client, random)
		}
		compact(t, client)
		nodes[leader].start(t)
	}
	m.catchUp(t, client)
}

// leaderOf returns the number of the leader, and waits until there is one.
func leaderOf(t *testing.T, nodes []*node) (leader int) {
	t.Helper()
	eventually(t, "there is a leader", func() bool {
		leader = slices.IndexFunc(nodes, func(n *node) bool { return n.server.Server.MemberID() == n.server.Server.Leader() })
		return leader >= 0
	})
	return leader
}

// scale returns n multiplied by ETCD_SOAK, if that is set.
func scale(t *testing.T, n int) int {
	if s := os.Getenv("ETCD_SOAK"); s != "" {
		times, err := strconv.Atoi(s)
		if err != nil {
			t.Fatal(err)
		}
		return n * times
	}
	return n
}
