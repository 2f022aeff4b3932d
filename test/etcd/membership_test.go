package etcd_test

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/typedqueue/contrib/etcd"
)

func TestHandoffWaitsOnlyForRunningTask(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	slowKey := keyOwnedBy("b", []string{"a", "b"})
	manual, nextTask := manualTasks(t)
	reconcile := exclusive(t, func(ctx context.Context, task *task) error {
		if task.Key == slowKey && task.Member == "a" {
			return manual(ctx, task)
		}
		return writeEffect(ctx, task)
	})

	c.put(prefixes.Objects+slowKey, "x")
	a := c.startReplica("a", reconcile)
	slowTask := nextTask()

	b := c.startReplica("b", reconcile)
	waitForGroup(t, a, b)
	waitFor(t, "b's Stats", etcd.Stats{Members: 2, Owned: 1, Blocked: 1}, b.Stats)
	c.putObjects(100, "x")
	c.waitReconciled(slowKey)

	slowTask.result <- errors.New("gave up")
	c.waitReconciled()
}

// A task that outlives its membership still claims its key after the rejoin.
func TestRejoiningReplicaReportsRunningTasks(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	r, nextTask := c.startManualReplica()
	task := nextTask()

	changes := c.client.Watch(t.Context(), prefixes.Members+"a", clientv3.WithFilterDelete())
	c.revoke(task.Lease)
	r.log.waitFor("membership restored")
	record := receive(t, "the new member record", changes).Events[0].Kv.Value

	var report struct{ Holds [][]byte }
	if err := json.Unmarshal(record, &report); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([][]byte{[]byte(task.Key)}, report.Holds); diff != "" {
		t.Errorf("keys reported at the rejoin (-want +got):\n%s", diff)
	}
}

func TestJoinAndLeaveAreLoggedAndCostOneWriteEach(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	a := c.startReplica("a", writeEffect)
	waitForGroup(t, a)
	writes := func() int64 {
		resp := c.do(clientv3.OpGet(prefixes.Members + "a"))
		return resp.Responses[0].GetResponseRange().Kvs[0].Version
	}

	b := c.startReplica("b", writeEffect)
	a.log.waitFor(`peer joined" peer=b members="[a b]"`)
	waitFor(t, "a's writes after b joins", 2, writes)

	b.stop()
	a.log.waitFor(`peer left" peer=b members=[a]`)
	c.putObjects(50, "x")
	c.waitReconciled()
	waitFor(t, "a's writes after b leaves", 3, writes)
}

func TestReplicaWaitsWhileItsNameIsInUse(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	reconcile := exclusive(t, writeEffect)
	first := c.startReplica("a", reconcile)
	waitForGroup(t, first)

	second := c.startReplica("a", reconcile)
	second.log.waitFor("is in use")
	c.putObjects(10, "old")
	c.waitReconciled()
	if got := second.Members(); got != nil {
		t.Errorf("second replica: Members = %q, want nil", got)
	}

	first.stop()
	c.putObjects(10, "new")
	c.waitReconciled()
}

func TestGroupSurvivesRandomChurn(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	reconcile := exclusive(t, writeEffect)
	names := []string{"a", "b", "c", "d"}
	clients := make(map[string]*clientv3.Client)
	networks := make(map[string]*proxy)
	for _, name := range names {
		clients[name], networks[name] = c.newProxiedClient()
	}

	running := make(map[string]*replica)
	start := func(name string) {
		running[name] = newReplica(t, clients[name], name)
		running[name].start(t, reconcile)
	}

	random := newRandom(t)
	for range *rounds {
		name := names[random.IntN(len(names))]
		networks[name].connect(c.addr())
		switch {
		case running[name] == nil:
			start(name)
		case random.IntN(2) == 0:
			running[name].stop()
			delete(running, name)
		case random.IntN(2) == 0:
			networks[name].disconnect()
		}

		if random.IntN(8) == 0 {
			c.stop()
			c.start()
		}
		c.writeRandomly(random, 20)
		if random.IntN(4) == 0 {
			c.compact()
		}
	}

	for _, name := range names {
		networks[name].connect(c.addr())
		if running[name] == nil {
			start(name)
		}
	}
	waitForGroup(t, slices.Collect(maps.Values(running))...)
	c.waitReconciled()
}

// A progressWatcher records the prefix of each watch that is notified of progress.
type progressWatcher struct {
	clientv3.Watcher
	notified *sync.Map
}

func (w progressWatcher) Watch(ctx context.Context, prefix string, opts ...clientv3.OpOption) clientv3.WatchChan {
	out := make(chan clientv3.WatchResponse)
	go func() {
		defer close(out)
		for resp := range w.Watcher.Watch(ctx, prefix, opts...) {
			if resp.IsProgressNotify() {
				w.notified.Store(prefix, true)
			}
			out <- resp
		}
	}()
	return out
}

// The watches of a quiet group would otherwise fall behind compaction, and a
// reconnect would cost a list and the membership.
func TestIdleWatchesOfReplicaAdvance(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	client := c.newClient()
	var notified sync.Map
	client.Watcher = progressWatcher{Watcher: client.Watcher, notified: &notified}
	r := newReplica(t, client, "a")
	r.start(t, writeEffect)
	waitForGroup(t, r)

	c.advance(1)
	for _, prefix := range []string{prefixes.Objects, prefixes.Effects, prefixes.Members} {
		waitFor(t, "progress of "+prefix, true, func() bool {
			_, ok := notified.Load(prefix)
			return ok
		})
	}
}
