package e2e

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// A replica that loses its lease in an outage is a member at once when that is over, and stays one. It
// neither waits for the end of its old lease, which etcd extends when it starts, nor takes one for which it
// asked so early that it has ended.
func TestOutage(t *testing.T) {
	nodes := startCluster(t, 1)
	client := dial(t, endpoints(nodes)...)
	c := newReplica(client, "a")
	c.TTL = 5 * time.Second
	var waits atomic.Bool
	c.OnError = func(err error) {
		t.Log(err)
		if strings.Contains(err.Error(), "there is a member") {
			waits.Store(true)
		}
	}
	background(t, func(ctx context.Context) error { return c.Run(ctx, 4, writeEffect) })
	eventually(t, "it is a member", func() bool { return c.Stats().Members == 1 })
	nodes[0].stop()
	eventually(t, "it notices that its lease has ended", func() bool { return c.Stats().Lost == 1 })
	time.Sleep(c.TTL + time.Second)
	nodes[0].start(t)
	put(t, client, prefixes.Source+"k", "x")
	waitForEffects(t, client)
	if got := c.Stats(); got.Members != 1 || got.Owned != 1 || got.Lost != 1 {
		t.Errorf("after the outage: %+v", got)
	}
	if waits.Load() {
		t.Error("it had to wait for its old lease")
	}
}
