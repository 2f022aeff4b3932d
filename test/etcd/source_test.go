package etcd_test

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/etcd"
)

type object = etcd.Object[string]

// malformed is the only value that decode rejects.
const malformed = "malformed"

var errMalformed = errors.New("malformed value")

func decode(value []byte) (string, error) {
	if string(value) == malformed {
		return "", errMalformed
	}
	return string(value), nil
}

// A mirror is a running informer for prefixes.Objects.
type mirror struct {
	store *typedqueue.Store[string, object]
	lists atomic.Int64
}

// startMirror starts a mirror, which fails the test if an object ever goes back
// to an older revision.
func startMirror(t *testing.T, client *clientv3.Client) *mirror {
	m := new(mirror)
	source := etcd.Source(client, prefixes.Objects, decode)
	counted := func(ctx context.Context, sink typedqueue.Sink[object]) error {
		return source(ctx, countingSink{Sink: sink, lists: &m.lists})
	}

	informer := typedqueue.NewInformer(etcd.KeyOf[string], counted)
	informer.Logger = slog.New(slog.NewTextHandler(t.Output(), nil))
	informer.AddHandler(typedqueue.Handler[string, object]{
		OnUpdate: func(key string, old, new object) {
			if new.Revision < old.Revision {
				t.Errorf("%q went back from revision %d to %d", key, old.Revision, new.Revision)
			}
		},
	})
	m.store = informer.Store()
	runInBackground(t, informer.Run)
	return m
}

// waitInSync waits until m has the same objects as c.
func (m *mirror) waitInSync(c *cluster) {
	c.t.Helper()
	retry(c.t, func() error {
		return compare("store", c.list(prefixes.Objects), maps.Collect(m.store.All()))
	})
}

// A countingSink counts the calls to Replace.
type countingSink struct {
	typedqueue.Sink[object]
	lists *atomic.Int64
}

func (s countingSink) Replace(objs []object) {
	s.lists.Add(1)
	s.Sink.Replace(objs)
}

func TestSourceRelistsOnlyAfterCompaction(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1)
	c.putObjects(10, "old")
	c.put(clientv3.GetPrefixRangeEnd(prefixes.Objects), "just outside the prefix")
	client, network := c.newProxiedClient()
	m := startMirror(t, client)
	m.waitInSync(c)

	network.disconnect()
	c.delete(prefixes.Objects + objectKey(1))
	c.put(prefixes.Objects+objectKey(2), "new")
	network.connect(c.addr())
	m.waitInSync(c)
	if got := m.lists.Load(); got != 1 {
		t.Errorf("lists after a reconnect = %d, want 1", got)
	}

	network.disconnect()
	c.delete(prefixes.Objects + objectKey(3))
	c.delete(prefixes.Objects + objectKey(4))
	c.put(prefixes.Objects+objectKey(4), "recreated")
	c.compact()
	network.connect(c.addr())
	m.waitInSync(c)
	if got := m.lists.Load(); got != 2 {
		t.Errorf("lists after a compaction = %d, want 2", got)
	}
}

// A hookedKV calls afterGet after each Get.
type hookedKV struct {
	clientv3.KV
	afterGet func()
}

func (kv hookedKV) Get(ctx context.Context, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	defer kv.afterGet()
	return kv.KV.Get(ctx, key, opts...)
}

func TestSourceMissesNoWriteDuringList(t *testing.T) {
	t.Parallel()
	const numObjects = 2500 // three pages
	c := startCluster(t, 1)
	c.putObjects(numObjects, "old")

	firstPage := make(chan struct{})
	written, resume := context.WithCancel(t.Context())
	client := c.newClient()
	client.KV = hookedKV{KV: client.KV, afterGet: sync.OnceFunc(func() {
		close(firstPage)
		<-written.Done()
	})}
	m := startMirror(t, client)

	receive(t, "the first page", firstPage)
	listed := prefixes.Objects + objectKey(0)
	notYetListed := prefixes.Objects + objectKey(numObjects-1)
	c.put(listed, "new")
	c.put(notYetListed, "new")
	c.delete(notYetListed)
	c.put(notYetListed, "recreated")
	resume()
	m.waitInSync(c)
}

func TestSourceReportsDecodeErrorsPerObject(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1)
	c.put(prefixes.Objects+"a", malformed)
	c.put(prefixes.Objects+"b", "valid")
	m := startMirror(t, c.client)
	isMalformed := func() map[string]bool {
		result := make(map[string]bool)
		for key, obj := range m.store.All() {
			result[key] = errors.Is(obj.Err, errMalformed)
		}
		return result
	}
	waitFor(t, "after the list", map[string]bool{"a": true, "b": false}, isMalformed)

	c.put(prefixes.Objects+"a", "valid")
	c.put(prefixes.Objects+"b", malformed)
	waitFor(t, "after updates", map[string]bool{"a": false, "b": true}, isMalformed)

	c.delete(prefixes.Objects + "b")
	m.waitInSync(c)
}

func TestSourceSurvivesRandomFailures(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1)
	client, network := c.newProxiedClient()
	m := startMirror(t, client)

	const roundsPerRestart = 7
	random := newRandom(t)
	for round := 1; round <= *rounds; round++ {
		if random.IntN(2) == 0 {
			network.disconnect()
		}
		c.writeRandomly(random, random.IntN(20))
		if random.IntN(2) == 0 {
			c.compact()
		}
		c.writeRandomly(random, random.IntN(20))
		if round%roundsPerRestart == 0 {
			c.nodes[0].stop()
			c.nodes[0].start(t)
		}

		network.connect(c.addr())
		if random.IntN(3) == 0 {
			m.waitInSync(c)
		}
	}
	m.waitInSync(c)
}

func TestSourceSurvivesLeaderChanges(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3)
	m := startMirror(t, c.newClient())
	random := newRandom(t)

	c.writeRandomly(random, 20)
	c.request(func(ctx context.Context) error {
		leader, follower := c.waitForLeader()
		from, to := leader.etcd.Server, follower.etcd.Server
		return from.MoveLeader(ctx, uint64(from.MemberID()), uint64(to.MemberID()))
	})
	c.writeRandomly(random, 20)

	leader, _ := c.waitForLeader()
	leader.stop()
	c.waitForLeader()
	c.writeRandomly(random, 20)
	c.compact()
	leader.start(t)
	m.waitInSync(c)
}

// waitForLeader waits for a leader, and returns it and another node.
func (c *cluster) waitForLeader() (leader, follower *node) {
	c.t.Helper()
	var i int
	waitFor(c.t, "cluster has a leader", true, func() bool {
		i = slices.IndexFunc(c.nodes, func(n *node) bool {
			return n.etcd != nil && n.etcd.Server.MemberID() == n.etcd.Server.Leader()
		})
		return i >= 0
	})
	return c.nodes[i], c.nodes[(i+1)%len(c.nodes)]
}
