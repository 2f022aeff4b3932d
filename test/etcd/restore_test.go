package etcd_test

import (
	"maps"
	"os"
	"slices"
	"sync"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// restoreMessage is part of the error for a restore.
const restoreMessage = "revision went backward"

// backUp returns a directory with a copy of the server's data, leases included.
func (c *cluster) backUp() (dir string) {
	c.t.Helper()
	c.stop()
	dir = c.t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(c.dir)); err != nil {
		c.t.Fatal(err)
	}
	c.start()
	return dir
}

// restore restarts the server with the data in dir. An empty one wipes it.
func (c *cluster) restore(dir string) {
	c.t.Helper()
	c.stop()
	if err := os.RemoveAll(c.dir); err != nil {
		c.t.Fatal(err)
	}
	if err := os.CopyFS(c.dir, os.DirFS(dir)); err != nil {
		c.t.Fatal(err)
	}
	c.start()
}

// waitInSync waits until r's cache has the same objects as c.
func (r *replica) waitInSync(c *cluster) {
	c.t.Helper()
	retry(c.t, func() error {
		return compare("cache of "+r.Name, c.list(prefixes.Objects), maps.Collect(r.Objects.Store().All()))
	})
}

// A deployment is a mirror and two replicas, which share a network.
type deployment struct {
	network  *proxy
	mirror   *mirror
	replicas []*replica
}

func startDeployment(c *cluster) *deployment {
	client, network := c.newProxiedClient()
	d := &deployment{network: network, mirror: startMirror(c.t, client)}
	d.mirror.restored.Store(true)
	for _, name := range []string{"a", "b"} {
		r := newReplica(c.t, dial(c.t, network.addr()), name)
		r.TTL = 10 * waitTimeout // the lease must not be what reveals a restore
		r.start(c.t, writeEffect)
		d.replicas = append(d.replicas, r)
	}
	d.waitInSync(c)
	return d
}

func (d *deployment) waitInSync(c *cluster) {
	c.t.Helper()
	d.mirror.waitInSync(c)
	for _, r := range d.replicas {
		r.waitInSync(c)
	}
	waitForGroup(c.t, d.replicas...)
	c.waitReconciled()
}

// checkHealsOnce checks that d reports a restore, and catches up with one list and
// one rejoin.
func (d *deployment) checkHealsOnce(c *cluster) {
	c.t.Helper()
	d.mirror.log.waitFor(restoreMessage)
	for _, r := range d.replicas {
		r.log.waitFor(restoreMessage)
		r.log.waitFor("membership restored")
	}
	d.waitInSync(c)

	c.put(prefixes.Objects+"watched", "x")
	d.waitInSync(c)
	if got := d.mirror.lists.Load(); got != 2 {
		c.t.Errorf("lists = %d, want 2", got)
	}
	for _, r := range d.replicas {
		if got := r.Stats().MembershipsLost; got != 1 {
			c.t.Errorf("MembershipsLost of %s = %d, want 1", r.Name, got)
		}
	}
}

// advance adds n revisions that no watch reports.
func (c *cluster) advance(n int) {
	c.t.Helper()
	for range n {
		c.put("/unrelated", "x")
	}
}

// The subtests spend their time waiting for a probe, so they run together however
// few tests may run in parallel.
func TestProbeTellsRestoreFromLag(t *testing.T) {
	t.Parallel()
	var wg sync.WaitGroup
	wg.Go(func() { t.Run("restore", testRestore) })
	wg.Go(func() { t.Run("wipe", testWipe) })
	wg.Go(func() { t.Run("lagging follower", testLaggingFollower) })
	wg.Wait()
}

func testRestore(t *testing.T) {
	c := startCluster(t)
	c.putObjects(10, "old")
	d := startDeployment(c)

	// An edit triggers no task. The restore brings it back while the object stays
	// the same, so no list reveals it.
	c.put(prefixes.Effects+objectKey(9), "edited")
	backup := c.backUp()

	// This is the first write after both the backup and the restore, so it gets
	// the same revision twice.
	const reused = "reused"
	c.put(prefixes.Objects+reused, "undone")
	c.put(prefixes.Effects+objectKey(9), "old")
	c.advance(300)
	c.putObjects(3, "undone")
	c.put(prefixes.Objects+"created", "undone")
	c.delete(prefixes.Objects + objectKey(5))
	d.waitInSync(c)

	d.network.disconnect()
	c.restore(backup)
	c.put(prefixes.Objects+reused, "new")
	if got := c.list(prefixes.Members); len(got) != 2 {
		t.Fatalf("members after the restore = %v, want both", got)
	}
	d.network.connect(c.addr())
	d.checkHealsOnce(c)
}

func testWipe(t *testing.T) {
	c := startCluster(t)
	c.advance(300)
	c.putObjects(10, "old")
	d := startDeployment(c)

	c.restore(t.TempDir())
	c.putObjects(5, "new")
	d.checkHealsOnce(c)
}

func testLaggingFollower(t *testing.T) {
	nodes := startNodes(t)
	isLeader := func(n *node) bool { return n.server.Server.Leader() == n.server.Server.MemberID() }
	followers := slices.DeleteFunc(slices.Clone(nodes), isLeader)
	lagging, healthy := followers[0], followers[1]
	c := &cluster{t: t, client: dial(t, healthy.addr())}
	c.putObjects(1, "listed")

	network := newProxy(t)
	network.connect(healthy.addr())
	client := dial(t, network.addr())
	reads := make(chan struct{}, 100)
	client.KV = hookedKV{KV: client.KV, afterGet: func() { reads <- struct{}{} }}
	m := startMirror(t, client)
	m.waitInSync(c)

	// While its backend is locked, the follower has a leader but applies nothing.
	backend := lagging.server.Server.Backend().BatchTx()
	backend.Lock()
	catchUp := sync.OnceFunc(backend.Unlock)
	defer catchUp()
	c.advance(10)
	c.putObjects(1, "watched")
	m.waitInSync(c)

	network.disconnect()
	network.connect(lagging.addr())
	waitFor(t, "a probe of the lagging follower", true, func() bool {
		return slices.Contains(lagging.accepted(), "Range")
	})
	catchUp()
	receive(t, "the list to return", reads)
	receive(t, "the probe to return", reads)

	c.putObjects(1, "caught up")
	m.waitInSync(c)
	if got := m.lists.Load(); got != 1 {
		t.Errorf("lists = %d, want 1", got)
	}
	m.log.checkNoWarnings()
}

// A replica that rejoins writes effects, which can take etcd past the old revision
// long before the next probe.
func TestRejoinDoesNotHideRestore(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	c.putObjects(50, "x")
	c.put(prefixes.Objects+"deleted", "x")
	backup := c.backUp()

	// The restore undoes few revisions, but many effects.
	c.advance(10)
	ops := []clientv3.Op{clientv3.OpDelete(prefixes.Objects + "deleted")}
	for i := range 50 {
		ops = append(ops, clientv3.OpPut(prefixes.Effects+objectKey(i), "x"))
	}
	c.do(ops...)

	r := newReplica(t, c.newClient(), "a")
	r.TTL = shortTTL
	r.start(t, writeEffect)
	waitForGroup(t, r)

	c.restore(backup)
	r.waitInSync(c)
	c.waitReconciled()
}
