package etcd_test

import (
	"context"
	"errors"
	"runtime/pprof"
	"strings"
	"sync"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3client"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/etcd"
)

// checkCommitRejected checks that task's commit fails with want and writes
// nothing. It ignores the task's context, so cancellation cannot be the reason.
func checkCommitRejected(c *cluster, task manualTask, want error) {
	c.t.Helper()
	if err := writeEffect(c.t.Context(), task.task); !errors.Is(err, want) {
		c.t.Errorf("Commit = %v, want %v", err, want)
	}
	if got := c.list(prefixes.Effects); len(got) != 0 {
		c.t.Errorf("effects = %v, want none", got)
	}
}

func TestCommitFailsAfterObjectChanges(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1)
	r, nextTask := c.startManualReplica()

	first := nextTask()
	c.putObjects(1, "new")
	checkCommitRejected(c, first, etcd.ErrStale)
	waitFor(t, "cached value", "new", func() string { return r.Objects.Store().List()[0].Value })
	first.result <- etcd.ErrStale

	second := nextTask()
	second.result <- writeEffect(second.ctx, second.task)
	c.waitReconciled()
}

func TestCommitFailsAfterTaskEnds(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1)
	r, nextTask := c.startManualReplica()

	task := nextTask()
	task.result <- nil
	waitFor(t, "completed attempts", 1, func() uint64 { return r.Queue.Stats().Completed })
	checkCommitRejected(c, task, etcd.ErrFenced)
}

func TestCommitFailsAfterLeaseIsLost(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1)
	r, nextTask := c.startManualReplica()

	first := nextTask()
	c.revoke(first.Lease)
	checkCommitRejected(c, first, etcd.ErrFenced)
	receive(t, "the task to be canceled", first.ctx.Done())
	if got := context.Cause(first.ctx); !errors.Is(got, etcd.ErrFenced) {
		t.Errorf("task was canceled with %v, want %v", got, etcd.ErrFenced)
	}

	// Rejoining under the same name does not revive the task.
	waitForGroup(t, r)
	checkCommitRejected(c, first, etcd.ErrFenced)

	// Commit failed without asking etcd. Check that etcd rejects the task too.
	resp, err := c.client.Txn(t.Context()).If(first.Guards()...).Commit()
	if err != nil {
		t.Fatal(err)
	}
	if resp.Succeeded {
		t.Error("the old task's Guards hold after the replica rejoined")
	}
	first.result <- etcd.ErrFenced

	second := nextTask()
	if second.Lease == first.Lease || second.Epoch <= first.Epoch {
		t.Errorf("second task has lease %x and epoch %d, want a new lease and an epoch above %d",
			second.Lease, second.Epoch, first.Epoch)
	}
	second.result <- writeEffect(second.ctx, second.task)
	c.waitReconciled()
}

// A txnHookKV calls beforeTxn with the context of each transaction.
type txnHookKV struct {
	clientv3.KV
	beforeTxn func(context.Context)
}

func (kv txnHookKV) Txn(ctx context.Context) clientv3.Txn {
	kv.beforeTxn(ctx)
	return kv.KV.Txn(ctx)
}

func TestDelayedCommitFailsAfterHandoff(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1)
	key := keyOwnedBy("b", []string{"a", "b"})
	c.put(prefixes.Objects+key, "x")

	// A transaction that uses slowCtx is held up on its way to etcd.
	slowCtx, cancel := context.WithCancel(t.Context())
	defer cancel()
	sent, deliver := make(chan struct{}), make(chan struct{})
	holdUp := sync.OnceFunc(func() {
		close(sent)
		<-deliver
	})
	client := c.newClient()
	client.KV = txnHookKV{KV: client.KV, beforeTxn: func(ctx context.Context) {
		if ctx == slowCtx {
			holdUp()
		}
	}}

	reconcile, nextTask := manualTasks(t)
	newReplica(t, client, "a").start(t, reconcile)
	slow := nextTask()
	commitErr := make(chan error, 1)
	go func() { commitErr <- writeEffect(slowCtx, slow.task) }()
	receive(t, "the commit to be sent", sent)
	slow.result <- typedqueue.Terminal(errors.New("gave up"))

	// The key moves, but a remains a member and the object is unchanged.
	c.startReplica("b", writeEffect)
	c.waitReconciled()
	close(deliver)

	if err := receive(t, "the commit to return", commitErr); !errors.Is(err, etcd.ErrFenced) {
		t.Errorf("Commit = %v, want %v", err, etcd.ErrFenced)
	}
	if got, want := c.effectOf(key).Member, "b"; got != want {
		t.Errorf("effect was written by %q, want %q", got, want)
	}
}

func TestCommitSucceedsAfterConcurrentReport(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1)
	_, nextTask := c.startManualReplica()
	task := nextTask()

	// Simulate a report whose response has not reached the replica yet.
	record := prefixes.Members + task.Member
	c.do(clientv3.OpPut(record, "", clientv3.WithIgnoreValue(), clientv3.WithIgnoreLease()))

	if err := writeEffect(task.ctx, task.task); err != nil {
		t.Fatalf("Commit = %v, want nil", err)
	}
	c.waitReconciled()
}

func TestCommitSucceedsDuringGracePeriod(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1)
	c.putObjects(1, "x")
	r := newReplica(t, c.client, "a")
	r.GracePeriod = waitTimeout

	runCtx, stop := context.WithTimeout(t.Context(), waitTimeout)
	defer stop()
	err := r.Run(runCtx, func(ctx context.Context, task *task) error {
		stop()
		return writeEffect(ctx, task)
	})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("Run = %v, want %v", err, context.Canceled)
	}
	if got := r.Queue.Stats().Succeeded; got != 1 {
		t.Errorf("Succeeded = %d, want 1", got)
	}
}

func TestOrphanedAndMissingEffectsAreRepaired(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1)
	c.putObjects(1, "x")
	c.put(prefixes.Effects+"early-orphan", "x")
	c.startReplica("a", writeEffect)
	c.waitReconciled()

	c.put(prefixes.Effects+"late-orphan", "x")
	c.waitReconciled()

	c.delete(prefixes.Effects + objectKey(0))
	c.waitReconciled()
}

// A delayedWatcher starts watching the effects only once start is closed.
type delayedWatcher struct {
	clientv3.Watcher
	start <-chan struct{}
}

func (w delayedWatcher) Watch(ctx context.Context, key string, opts ...clientv3.OpOption) clientv3.WatchChan {
	if key == prefixes.Effects {
		select {
		case <-w.start:
		case <-ctx.Done():
		}
	}
	return w.Watcher.Watch(ctx, key, opts...)
}

func TestLateEffectTriggersAnotherTask(t *testing.T) {
	t.Parallel()
	orderKey, effectKey := prefixes.Objects+"key", prefixes.Effects+"key"
	c := startCluster(t, 1)
	c.put(effectKey, "x")
	c.put(orderKey, "y")

	watchEffects := make(chan struct{})
	client := c.newClient()
	client.Watcher = delayedWatcher{Watcher: client.Watcher, start: watchEffects}
	skipped := make(chan struct{})
	markSkipped := sync.OnceFunc(func() { close(skipped) })
	newReplica(t, client, "a").start(t, func(ctx context.Context, task *task) error {
		if string(task.Effect.Value) == task.Object.Value {
			markSkipped()
			return nil
		}
		_, err := task.Commit(ctx, clientv3.OpPut(effectKey, task.Object.Value))
		return err
	})
	c.waitForValue(effectKey, "y")

	// The replica's cached effect is still x, so it finds nothing to do.
	c.put(orderKey, "x")
	receive(t, "a task that writes nothing", skipped)

	close(watchEffects)
	c.waitForValue(effectKey, "x")
}

func TestMalformedObjectIsDiscardedUntilItChanges(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1)
	c.putObjects(1, malformed)
	failures := make(chan typedqueue.Failure[string], 10)
	r := newReplica(t, c.client, "a")
	r.OnFailure = func(f typedqueue.Failure[string]) { failures <- f }
	r.start(t, writeEffect)

	if got := receive(t, "a failure", failures); !got.Discarded || !errors.Is(got.Err, errMalformed) {
		t.Errorf("failure = %+v, want a discard because of %v", got, errMalformed)
	}

	c.putObjects(1, "valid")
	c.waitReconciled()
}

// An in-process client has no gRPC connection.
func TestControllerWorksWithInProcessClient(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1)
	c.putObjects(1, "x")
	client := v3client.New(c.nodes[0].etcd.Server)
	t.Cleanup(func() { client.Close() })

	newReplica(t, client, "a").start(t, writeEffect)
	c.waitReconciled()
}

// This test is not parallel, because it inspects all goroutines.
func TestRunCleansUpAndCanBeCalledAgain(t *testing.T) {
	c := startCluster(t, 1)
	r := newReplica(t, c.client, "a")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	runs := []struct {
		name string
		ctx  context.Context
		stop func()
		want error
	}{
		{name: "cancel", ctx: ctx, stop: cancel, want: context.Canceled},
		{name: "ShutDown", ctx: t.Context(), stop: r.Queue.ShutDown, want: nil},
	}
	for _, run := range runs {
		c.putObjects(10, run.name)
		result := make(chan error, 1)
		go func() { result <- r.Run(run.ctx, writeEffect) }()
		c.waitReconciled()

		run.stop()
		if err := receive(t, "Run to return", result); !errors.Is(err, run.want) {
			t.Errorf("after %s: Run = %v, want %v", run.name, err, run.want)
		}
		if got := c.list(prefixes.Members); len(got) != 0 {
			t.Errorf("after %s: members = %v, want none", run.name, got)
		}
		retry(t, findLeakedGoroutines)
	}
}

// findLeakedGoroutines returns an error if a goroutine is running in contrib/etcd.
func findLeakedGoroutines() error {
	var stacks strings.Builder
	if err := pprof.Lookup("goroutine").WriteTo(&stacks, 1); err != nil {
		return err
	}
	if strings.Contains(stacks.String(), "contrib/etcd.") {
		return errors.New("leaked goroutine:\n" + stacks.String())
	}
	return nil
}
