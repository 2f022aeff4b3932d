package etcd_test

import (
	"os"
	"slices"
	"sync"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// restoreMessage is part of the error for a restore.
const restoreMessage = "etcd was restored or wiped"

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

// restore restarts the server with the data in dir.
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

	// A request with a token from after the backup would hang.
	c.logIn(c.client.Username, c.client.Password)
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
	d.checkCost(c, cost{relists: 1, rejoins: 1})
}

// advance adds n revisions that no watch reports.
func (c *cluster) advance(n int) {
	c.t.Helper()
	for range n {
		c.put("/unrelated", "x")
	}
}

func testRestore(t *testing.T, setup setup) {
	c := startCluster(t)
	c.putObjects(10, "old")
	network := newProxy(t)
	network.connect(c.addr())
	d := startDeployment(c, setup(c, network.addr()))
	d.mirror.restored.Store(true)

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

	network.disconnect()
	c.restore(backup)
	c.put(prefixes.Objects+reused, "new")
	if got := c.list(prefixes.Members); len(got) != 2 {
		t.Fatalf("members after the restore = %v, want both", got)
	}
	network.connect(c.addr())
	d.checkHealsOnce(c)
}

// Only the Raft term shows that this is no longer the same cluster.
func testWipePastOldRevision(t *testing.T, setup setup) {
	c := startCluster(t)
	network := newProxy(t)
	network.connect(c.addr())
	config := setup(c, network.addr())
	empty := c.backUp() // it has the users, if any

	// Each start begins a new term.
	c.stop()
	c.start()
	c.putObjects(10, "old")
	d := startDeployment(c, config)
	d.mirror.restored.Store(true)

	network.disconnect()
	c.restore(empty)
	c.putObjects(5, "new")
	c.advance(100)
	network.connect(c.addr())
	d.checkHealsOnce(c)
}

func TestLaggingFollowerIsNoRestore(t *testing.T) {
	t.Parallel()
	nodes := startNodes(t)
	isLeader := func(n *node) bool { return n.server.Server.Leader() == n.server.Server.MemberID() }
	followers := slices.DeleteFunc(slices.Clone(nodes), isLeader)
	lagging, healthy := followers[0], followers[1]
	c := &cluster{t: t, client: dial(t, healthy.addr())}
	c.putObjects(1, "listed")

	network := newProxy(t)
	network.connect(healthy.addr())
	client := dial(t, network.addr())
	counts := &countingKV{KV: client.KV}
	client.KV = counts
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
	before := counts.probes.Load()
	catchUp()
	waitFor(t, "the probe has returned", true, func() bool { return counts.probes.Load() > before })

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
