//go:build unix

package etcd_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"maps"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/typedqueue/contrib/etcd"
)

// If these environment variables are set, the test binary runs as a replica.
const (
	endpointEnv = "TEST_REPLICA_ENDPOINT"
	nameEnv     = "TEST_REPLICA_NAME"
)

// The replica processes record what they do in etcd.
const (
	runningPrefix = "/running/" // a stamp for each task in progress
	statusPrefix  = "/status/"  // the status of each replica's stalled task

	statusStalled = "stalled"
	statusFenced  = "fenced"
)

// TestGroupSurvivesKillPauseAndJoin runs each replica in a process of its own
// while objects keep changing. It kills one replica in the middle of a task,
// suspends another beyond its lease, and adds a new one. It then audits etcd's
// entire history.
func TestGroupSurvivesKillPauseAndJoin(t *testing.T) {
	t.Parallel()
	const numObjects = 200
	c := startCluster(t, 1)
	c.putObjects(numObjects, "x")
	stopWriter := startWriter(c, numObjects)

	killed := startProcess(c, "killed")
	paused := startProcess(c, "paused")
	startProcess(c, "survivor")
	members := []string{"killed", "paused", "survivor"}
	c.waitForMembers(members...)

	c.stall("killed", keyOwnedBy("killed", members))
	sendSignal(t, killed, syscall.SIGKILL)
	c.waitForMembers("paused", "survivor")

	key := keyOwnedBy("paused", members)
	c.stall("paused", key)
	sendSignal(t, paused, syscall.SIGSTOP)
	c.waitForMembers("survivor")
	waitFor(t, "writer of the stalled key", "survivor", func() string { return c.effectOf(key).Member })

	// On resuming, the replica cannot commit, but rejoins and gets its key back.
	sendSignal(t, paused, syscall.SIGCONT)
	c.waitForValue(statusPrefix+"paused", statusFenced)
	c.updateUntilWrittenBy("paused", key)

	startProcess(c, "joiner")
	members = []string{"joiner", "paused", "survivor"}
	c.waitForMembers(members...)
	c.updateUntilWrittenBy("joiner", keyOwnedBy("joiner", members))

	stopWriter()
	c.waitReconciled()
	if tasks := auditHistory(c); tasks < numObjects {
		t.Errorf("history has %d tasks, want at least %d", tasks, numObjects)
	}
}

// startWriter keeps changing the first n objects until stop is called.
func startWriter(c *cluster, n int) (stop func()) {
	random := newRandom(c.t)
	return runInBackground(c.t, func(ctx context.Context) error {
		for ctx.Err() == nil {
			if _, err := c.client.Txn(ctx).Then(randomOps(random, n)...).Commit(); err != nil {
				c.t.Logf("writer: %v", err)
			}
			time.Sleep(20 * time.Millisecond)
		}
		return ctx.Err()
	})
}

// startProcess starts a replica in a child process.
func startProcess(c *cluster, name string) *exec.Cmd {
	c.t.Helper()
	cmd := exec.CommandContext(c.t.Context(), os.Args[0])
	cmd.Env = append(os.Environ(), endpointEnv+"="+c.addr(), nameEnv+"="+name)
	cmd.Stderr = c.t.Output()
	if _, err := cmd.StdinPipe(); err != nil { // see exitWithParent
		c.t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { cmd.Wait() }) // killed through its context
	return cmd
}

func sendSignal(t *testing.T, cmd *exec.Cmd, sig os.Signal) {
	t.Helper()
	if err := cmd.Process.Signal(sig); err != nil {
		t.Fatal(err)
	}
}

func (c *cluster) waitForMembers(sortedNames ...string) {
	c.t.Helper()
	waitFor(c.t, "members", sortedNames, func() []string {
		return slices.Sorted(maps.Keys(c.list(prefixes.Members)))
	})
}

// stall returns once the named replica is stalled in a task for key.
func (c *cluster) stall(name, key string) {
	c.t.Helper()
	c.put(prefixes.Objects+key, name)
	c.waitForValue(statusPrefix+name, statusStalled)
}

// updateUntilWrittenBy updates key until the named replica reconciles it. The
// first updates may still go to the previous owner.
func (c *cluster) updateUntilWrittenBy(name, key string) {
	c.t.Helper()
	waitFor(c.t, "writer of "+key, name, func() string {
		revision := c.put(prefixes.Objects+key, "x")
		waitFor(c.t, "revision of "+key, revision, func() int64 { return c.effectOf(key).Revision })
		return c.effectOf(key).Member
	})
}

func TestMain(m *testing.M) {
	if endpoint := os.Getenv(endpointEnv); endpoint != "" {
		go exitWithParent()
		log.Fatal(runChild(endpoint, os.Getenv(nameEnv)))
	}
	m.Run()
}

// exitWithParent exits when standard input is closed, which happens even if the
// parent crashes.
func exitWithParent() {
	io.Copy(io.Discard, os.Stdin)
	os.Exit(1)
}

func runChild(endpoint, name string) error {
	client, err := clientv3.New(etcd.ClientConfig(endpoint))
	if err != nil {
		return err
	}
	controller := etcd.NewController(client, prefixes, decode)
	controller.Name = name
	controller.TTL = shortTTL
	controller.Workers = numWorkers

	c := child{client: client}
	return controller.Run(context.Background(), c.reconcile)
}

// A child is the state of a replica process.
type child struct {
	client     *clientv3.Client
	hasStalled atomic.Bool
}

// reconcile calls writeEffect, but stalls on the first object whose value is the
// replica's name. It ignores cancellation, so only etcd can stop it from writing.
func (c *child) reconcile(ctx context.Context, task *task) error {
	ctx = context.WithoutCancel(ctx)

	// The record lasts as long as the task's claim to the key: until the task or
	// the lease ends.
	record := fmt.Sprintf("%s%s/%x", runningPrefix, task.Key, task.Lease)
	defer c.client.Delete(ctx, record)
	_, err := c.client.Put(ctx, record, encodeStamp(task), clientv3.WithLease(task.Lease))
	if err != nil {
		return err
	}

	if task.Object.Value == task.Member && !c.hasStalled.Swap(true) {
		return c.commitAfterStall(ctx, task)
	}
	return writeEffect(ctx, task)
}

// commitAfterStall waits for SIGCONT, tries to commit and publishes the result.
func (c *child) commitAfterStall(ctx context.Context, task *task) error {
	resumed := make(chan os.Signal, 1)
	signal.Notify(resumed, syscall.SIGCONT)
	if _, err := c.client.Put(ctx, statusPrefix+task.Member, statusStalled); err != nil {
		return err
	}
	<-resumed

	// The connection may have timed out meanwhile. A read is retried on a new
	// one, whereas the commit would fail without reaching etcd.
	if _, err := c.client.Get(ctx, task.EffectKey()); err != nil {
		return err
	}

	_, commitErr := task.Commit(ctx, clientv3.OpPut(task.EffectKey(), encodeStamp(task)))
	status := statusFenced
	if !errors.Is(commitErr, etcd.ErrFenced) {
		status = fmt.Sprint("Commit returned ", commitErr)
	}
	_, err := c.client.Put(ctx, statusPrefix+task.Member, status)
	return errors.Join(commitErr, err)
}

// An auditor holds the state of the group at one point in etcd's history.
type auditor struct {
	t         *testing.T
	revisions map[string]int64            // of each object
	leases    map[string]clientv3.LeaseID // of each member
	epochs    map[int64][]string          // the members in each epoch
	holders   map[string]stamp            // the task in progress for each key
	lastEpoch map[string]int64            // of the latest task for each key
	numTasks  int
}

// auditHistory checks every task and effect in c's history against the state at
// the time, and returns the number of tasks.
func auditHistory(c *cluster) int {
	a := auditor{
		t:         c.t,
		revisions: make(map[string]int64),
		leases:    make(map[string]clientv3.LeaseID),
		epochs:    make(map[int64][]string),
		holders:   make(map[string]stamp),
		lastEpoch: make(map[string]int64),
	}
	handlers := map[string]func(key string, event *clientv3.Event){
		prefixes.Objects: a.objectChanged,
		prefixes.Members: a.memberChanged,
		prefixes.Effects: a.effectChanged,
		runningPrefix:    a.taskChanged,
	}
	for _, event := range c.history("/") {
		for prefix, handle := range handlers {
			if key, ok := strings.CutPrefix(string(event.Kv.Key), prefix); ok {
				handle(key, event)
			}
		}
	}
	c.t.Logf("audited %d tasks in %d epochs", a.numTasks, len(a.epochs))
	return a.numTasks
}

func (a *auditor) objectChanged(key string, event *clientv3.Event) {
	if event.Type == clientv3.EventTypeDelete {
		delete(a.revisions, key)
		return
	}
	a.revisions[key] = event.Kv.ModRevision
}

func (a *auditor) memberChanged(name string, event *clientv3.Event) {
	switch {
	case event.IsModify():
		return
	case event.IsCreate():
		a.leases[name] = clientv3.LeaseID(event.Kv.Lease)
	default:
		delete(a.leases, name)
	}
	a.epochs[event.Kv.ModRevision] = slices.Collect(maps.Keys(a.leases))
}

// effectChanged checks that an effect is current and comes from a member.
func (a *auditor) effectChanged(key string, event *clientv3.Event) {
	s := decodeStamp(event.Kv.Value) // zero for a deletion
	if want := a.revisions[key]; s.Revision != want {
		a.t.Errorf("effect of %q is for revision %d, want %d", key, s.Revision, want)
	}
	if _, ok := a.holders[key]; !ok {
		a.t.Errorf("effect of %q changed at revision %d without a task", key, event.Kv.ModRevision)
	}
	if event.Type == clientv3.EventTypePut && s.Lease != a.leases[s.Member] {
		a.t.Errorf("effect %+v was written after its lease had ended", s)
	}
}

// taskChanged checks that a task runs on the key's owner, and nowhere else.
func (a *auditor) taskChanged(record string, event *clientv3.Event) {
	key, _, _ := strings.Cut(record, "/")
	if event.Type == clientv3.EventTypeDelete {
		delete(a.holders, key)
		return
	}

	s := decodeStamp(event.Kv.Value)
	if other, ok := a.holders[key]; ok {
		a.t.Errorf("task %+v started during task %+v", s, other)
	}
	if want := etcd.OwnerOf(key, a.epochs[s.Epoch]); s.Member != want {
		a.t.Errorf("task %+v ran on the wrong member, want %q", s, want)
	}
	if s.Epoch < a.lastEpoch[key] {
		a.t.Errorf("task %+v started after one of epoch %d", s, a.lastEpoch[key])
	}
	a.holders[key] = s
	a.lastEpoch[key] = s.Epoch
	a.numTasks++
}
