package e2e

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// gate delays the events of a prefix for one client while it is shut.
type gate struct {
	prefix string
	shut   atomic.Pointer[chan struct{}] // nil while it is open; closed by open
}

func (g *gate) close() {
	c := make(chan struct{})
	g.shut.Store(&c)
}

func (g *gate) open() { close(*g.shut.Swap(nil)) }

// wait returns once the gate is open or ctx is done.
func (g *gate) wait(ctx context.Context) {
	if c := g.shut.Load(); c != nil {
		select {
		case <-*c:
		case <-ctx.Done():
		}
	}
}

// gatedWatcher is a Watcher whose events of a prefix pass through a gate.
type gatedWatcher struct {
	clientv3.Watcher
	gate   *gate
	passed *atomic.Int64 // how many events have come through
}

func (w gatedWatcher) Watch(ctx context.Context, key string, opts ...clientv3.OpOption) clientv3.WatchChan {
	in := w.Watcher.Watch(ctx, key, opts...)
	if !strings.HasPrefix(key, w.gate.prefix) {
		return in
	}
	out := make(chan clientv3.WatchResponse)
	go func() {
		defer close(out)
		for r := range in {
			w.gate.wait(ctx)
			select {
			case out <- r:
				w.passed.Add(int64(len(r.Events)))
			case <-ctx.Done():
				return
			}
		}
	}()
	return out
}

// An object changes from x to y and back, and the replica sees the effect of y only after that.
// With the old effect of x, it believes that there is nothing to do. So it must get another task.
func TestOldEffect(t *testing.T) {
	nodes := startCluster(t, 1)
	client, held := dial(t, endpoints(nodes)...), dial(t, endpoints(nodes)...)
	g, passed := &gate{prefix: prefixes.Effects}, new(atomic.Int64)
	held.Watcher = gatedWatcher{held.Watcher, g, passed}
	var tasks atomic.Int64
	startReplica(t, held, "a", func(ctx context.Context, task *task) error {
		defer tasks.Add(1)
		want := fmt.Sprintf("f(%s)", task.Object.Value)
		if string(task.Effect.Value) == want {
			return nil
		}
		_, err := task.Commit(ctx, clientv3.OpPut(task.EffectKey(), want))
		return err
	})
	effect := func(want string) {
		t.Helper()
		eventually(t, want, func() bool { return content(t, client, prefixes.Effects)["k"] == want })
	}
	put(t, client, prefixes.Source+"k", "x")
	effect("f(x)")
	eventually(t, "the replica sees its effect", func() bool { return passed.Load() > 0 })
	g.close()
	put(t, client, prefixes.Source+"k", "y")
	effect("f(y)")
	before := tasks.Load()
	put(t, client, prefixes.Source+"k", "x")
	eventually(t, "the replica works on it", func() bool { return tasks.Load() > before })
	g.open()
	effect("f(x)")
}
