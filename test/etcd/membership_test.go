package etcd_test

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"example.com/typedqueue/contrib/etcd"
)

func TestEveryKeyHasOneOwner(t *testing.T) {
	t.Parallel()
	const numObjects = 200
	c := startCluster(t, 1)
	reconcile := exclusive(t, writeEffect)

	c.putObjects(numObjects, "first")
	founder := c.startReplica("founder", reconcile)
	leaver := c.startReplica("leaver", reconcile)
	waitForGroup(t, founder, leaver)
	c.waitReconciled()

	joiner := c.startReplica("joiner", reconcile)
	c.putObjects(numObjects, "second")
	waitForGroup(t, founder, leaver, joiner)
	c.waitReconciled()

	c.putObjects(numObjects, "third")
	leaver.stop()
	waitForGroup(t, founder, joiner)
	c.waitReconciled()

	owned := make(map[string]int)
	for key := range c.list(prefixes.Objects) {
		owner := etcd.OwnerOf(key, founder.Members())
		owned[owner]++
		for _, r := range []*replica{founder, leaver, joiner} {
			if got, want := r.Owns(key), r.Name == owner; got != want {
				t.Errorf("%s: Owns(%q) = %t, want %t", r.Name, key, got, want)
			}
		}
	}
	waitFor(t, "founder's Stats", etcd.Stats{Members: 2, Owned: owned["founder"]}, founder.Stats)
	waitFor(t, "joiner's Stats", etcd.Stats{Members: 2, Owned: owned["joiner"]}, joiner.Stats)
	waitFor(t, "leaver's Stats", etcd.Stats{}, leaver.Stats)
}

func TestHandoffWaitsOnlyForRunningTask(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1)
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
	if got, want := c.effectOf(slowKey).Member, "b"; got != want {
		t.Errorf("effect was written by %q, want %q", got, want)
	}
}

func TestRejoiningReplicaReportsRunningTasks(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1)
	r, nextTask := c.startManualReplica()

	task := nextTask()
	c.revoke(task.Lease)
	r.log.waitFor("membership restored")

	var heldAtJoin [][]string
	for _, event := range c.history(prefixes.Members) {
		if event.IsCreate() {
			heldAtJoin = append(heldAtJoin, heldKeys(t, event.Kv.Value))
		}
	}
	if diff := cmp.Diff([][]string{nil, {task.Key}}, heldAtJoin); diff != "" {
		t.Errorf("keys reported at each join (-want +got):\n%s", diff)
	}

	task.result <- nil
	waitFor(t, "reported keys", nil, func() []string {
		return heldKeys(t, []byte(c.list(prefixes.Members)["a"].Value))
	})
}

// heldKeys returns the keys that the value of a member record lists.
func heldKeys(t *testing.T, value []byte) []string {
	t.Helper()
	var report struct{ Holds [][]byte }
	if err := json.Unmarshal(value, &report); err != nil {
		t.Fatal(err)
	}
	var keys []string
	for _, key := range report.Holds {
		keys = append(keys, string(key))
	}
	return keys
}

func TestMembershipChangeCostsOneWritePerMember(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1)
	writes := func() map[string]int {
		counts := make(map[string]int)
		for _, event := range c.history(prefixes.Members) {
			counts[strings.TrimPrefix(string(event.Kv.Key), prefixes.Members)]++
		}
		return counts
	}

	a := c.startReplica("a", writeEffect)
	waitFor(t, "writes after a joins", map[string]int{"a": 1}, writes)

	c.startReplica("b", writeEffect)
	waitFor(t, "writes after b joins", map[string]int{"a": 2, "b": 1}, writes)

	c.startReplica("c", writeEffect)
	waitFor(t, "writes after c joins", map[string]int{"a": 3, "b": 2, "c": 1}, writes)

	a.stop()
	want := map[string]int{"a": 4, "b": 3, "c": 2}
	waitFor(t, "writes after a leaves", want, writes)

	c.putObjects(50, "x")
	c.waitReconciled()
	waitFor(t, "writes after ordinary work", want, writes)
}

func TestDeletionSurvivesLossOfOwner(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1)
	key := keyOwnedBy("a", []string{"a", "b"})
	c.put(prefixes.Objects+key, "x")

	manual, nextTask := manualTasks(t)
	client, network := c.newProxiedClient()
	a := newReplica(t, client, "a")
	a.start(t, func(ctx context.Context, task *task) error {
		if !task.Exists() {
			return manual(ctx, task)
		}
		return writeEffect(ctx, task)
	})
	b := c.startReplica("b", writeEffect)
	waitForGroup(t, a, b)
	c.waitReconciled()

	c.delete(prefixes.Objects + key)
	deletion := nextTask()
	network.disconnect()
	c.revoke(deletion.Lease)
	c.waitReconciled()

	network.connect(c.addr())
	a.log.waitFor("membership restored")
	waitForGroup(t, a, b)
}

func TestReplicaWaitsWhileItsNameIsInUse(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1)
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
	if got := second.Queue.Stats(); !got.Paused {
		t.Errorf("second replica: Stats = %+v, want Paused", got)
	}

	first.stop()
	c.putObjects(10, "new")
	c.waitReconciled()
}

func TestGroupSurvivesRandomChurn(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1)
	reconcile := exclusive(t, writeEffect)
	var replicas []*replica
	networks := make(map[*replica]*proxy)
	running := make(map[*replica]bool)
	for _, name := range []string{"a", "b", "c", "d"} {
		client, network := c.newProxiedClient()
		r := newReplica(t, client, name)
		replicas = append(replicas, r)
		networks[r] = network
	}

	random := newRandom(t)
	for range *rounds {
		r := replicas[random.IntN(len(replicas))]
		networks[r].connect(c.addr())
		switch {
		case !running[r]:
			r.start(t, reconcile)
			running[r] = true
		case random.IntN(2) == 0:
			r.stop()
			running[r] = false
		case random.IntN(2) == 0:
			networks[r].disconnect()
		}

		if random.IntN(8) == 0 {
			c.nodes[0].stop()
			c.nodes[0].start(t)
		}
		c.writeRandomly(random, 20)
		if random.IntN(4) == 0 {
			c.compact()
		}
	}

	for _, r := range replicas {
		networks[r].connect(c.addr())
		if !running[r] {
			r.start(t, reconcile)
		}
	}
	waitForGroup(t, replicas...)
	c.waitReconciled()
}
