package etcd_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"

	"example.com/typedqueue/contrib/etcd"
)

var prefixes = etcd.Prefixes{Objects: "/orders/", Effects: "/shipped/", Members: "/shippers/"}

// A node is an etcd server. Clients and peers reach it through proxies, so it
// keeps its addresses across a restart without having to reclaim a port.
type node struct {
	config  *embed.Config
	etcd    *embed.Etcd // nil while stopped
	clients *proxy
	peers   *proxy
}

func newNode(t *testing.T, name string) *node {
	urls := func(addr string) []url.URL { return []url.URL{{Scheme: "http", Host: addr}} }

	n := &node{config: embed.NewConfig(), clients: newProxy(t), peers: newProxy(t)}
	n.config.Name = name
	n.config.Dir = t.TempDir()
	n.config.UnsafeNoFsync = true
	n.config.EnableGRPCGateway = false
	n.config.ZapLoggerBuilder = embed.NewZapLoggerBuilder(zap.NewNop())
	n.config.ListenClientUrls = urls(anyPort)
	n.config.ListenPeerUrls = urls(anyPort)
	n.config.AdvertiseClientUrls = urls(n.clients.addr())
	n.config.AdvertisePeerUrls = urls(n.peers.addr())
	return n
}

// start starts n, with its previous data if it has run before.
func (n *node) start(t *testing.T) {
	t.Helper()
	server, err := embed.StartEtcd(n.config)
	if err != nil {
		t.Fatal(err)
	}
	n.etcd = server
	n.clients.connect(server.Clients[0].Addr().String())
	n.peers.connect(server.Peers[0].Addr().String())
}

// stop stops n. It disconnects the clients first, so to them it is a crash.
func (n *node) stop() {
	if n.etcd == nil {
		return
	}
	n.clients.disconnect()
	n.etcd.Server.HardStop()
	n.peers.disconnect()
	n.etcd.Close()
	n.etcd = nil
}

// A cluster is an etcd cluster that runs until its test ends. Its methods retry
// their requests, because a node may be down or without a leader.
type cluster struct {
	t      *testing.T
	nodes  []*node
	client *clientv3.Client
}

func startCluster(t *testing.T, size int) *cluster {
	t.Helper()
	c := &cluster{t: t}
	var peers []string
	for i := range size {
		n := newNode(t, fmt.Sprint("node", i))
		c.nodes = append(c.nodes, n)
		peers = append(peers, n.config.InitialClusterFromName(n.config.Name))
	}
	for _, n := range c.nodes {
		n.config.InitialCluster = strings.Join(peers, ",")
		n.start(t)
		t.Cleanup(n.stop)
	}
	for _, n := range c.nodes {
		receive(t, "etcd to be ready", n.etcd.Server.ReadyNotify())
	}
	c.client = c.newClient()
	return c
}

// addr returns the client address of the first node.
func (c *cluster) addr() string {
	return c.nodes[0].clients.addr()
}

func (c *cluster) newClient() *clientv3.Client {
	var endpoints []string
	for _, n := range c.nodes {
		endpoints = append(endpoints, n.clients.addr())
	}
	return dial(c.t, endpoints...)
}

// newProxiedClient returns a client that can be disconnected on its own.
func (c *cluster) newProxiedClient() (*clientv3.Client, *proxy) {
	p := newProxy(c.t)
	p.connect(c.addr())
	return dial(c.t, p.addr()), p
}

func dial(t *testing.T, endpoints ...string) *clientv3.Client {
	t.Helper()
	client, err := clientv3.New(etcd.ClientConfig(endpoints...))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return client
}

// request calls f until it succeeds, with a timeout for each call.
func (c *cluster) request(f func(context.Context) error) {
	c.t.Helper()
	retry(c.t, func() error {
		ctx, cancel := context.WithTimeout(c.t.Context(), 10*time.Second)
		defer cancel()
		return f(ctx)
	})
}

// do executes ops in one transaction.
func (c *cluster) do(ops ...clientv3.Op) (resp *clientv3.TxnResponse) {
	c.t.Helper()
	c.request(func(ctx context.Context) (err error) {
		resp, err = c.client.Txn(ctx).Then(ops...).Commit()
		return err
	})
	return resp
}

// put sets key and returns its new revision.
func (c *cluster) put(key, value string) int64 {
	c.t.Helper()
	return c.do(clientv3.OpPut(key, value)).Header.Revision
}

func (c *cluster) delete(key string) {
	c.t.Helper()
	c.do(clientv3.OpDelete(key))
}

// list returns everything under prefix.
func (c *cluster) list(prefix string) map[string]etcd.Object[string] {
	c.t.Helper()
	resp := c.do(clientv3.OpGet(prefix, clientv3.WithPrefix()))
	objs := make(map[string]etcd.Object[string])
	for _, kv := range resp.Responses[0].GetResponseRange().Kvs {
		key := strings.TrimPrefix(string(kv.Key), prefix)
		objs[key] = etcd.Object[string]{Key: key, Value: string(kv.Value), Revision: kv.ModRevision}
	}
	return objs
}

// waitForValue waits until key has the given value, where "" means absent.
func (c *cluster) waitForValue(key, want string) {
	c.t.Helper()
	waitFor(c.t, key, want, func() string { return c.list(key)[""].Value })
}

func (c *cluster) revoke(lease clientv3.LeaseID) {
	c.t.Helper()
	if _, err := c.client.Revoke(c.t.Context(), lease); err != nil {
		c.t.Fatal(err)
	}
}

// compact discards the history before the current revision.
func (c *cluster) compact() {
	c.t.Helper()
	revision := c.do().Header.Revision
	c.request(func(ctx context.Context) error {
		if _, err := c.client.Compact(ctx, revision); !errors.Is(err, rpctypes.ErrCompacted) {
			return err
		}
		return nil
	})
}

// history returns every change so far to the keys under prefix.
func (c *cluster) history(prefix string) []*clientv3.Event {
	c.t.Helper()
	end := c.put("/end-of-history", "")
	ctx, cancel := context.WithCancel(c.t.Context())
	defer cancel()

	var events []*clientv3.Event
	for resp := range c.client.Watch(ctx, "/", clientv3.WithPrefix(), clientv3.WithRev(1)) {
		for _, event := range resp.Events {
			if event.Kv.ModRevision == end {
				return events
			}
			if strings.HasPrefix(string(event.Kv.Key), prefix) {
				events = append(events, event)
			}
		}
	}
	c.t.Fatalf("watch ended before revision %d", end)
	return nil
}

func objectKey(i int) string {
	return fmt.Sprintf("key-%04d", i)
}

// putObjects sets the first n objects to value.
func (c *cluster) putObjects(n int, value string) {
	c.t.Helper()
	var ops []clientv3.Op
	for i := range n {
		ops = append(ops, clientv3.OpPut(prefixes.Objects+objectKey(i), value))
	}
	for chunk := range slices.Chunk(ops, int(embed.DefaultMaxTxnOps)) {
		c.do(chunk...)
	}
}

// writeRandomly executes n random transactions on a small set of objects.
func (c *cluster) writeRandomly(random *rand.Rand, n int) {
	c.t.Helper()
	const numObjects = 12
	for range n {
		c.do(randomOps(random, numObjects)...)
	}
}

// randomOps returns puts and deletions for up to three of the first n objects.
func randomOps(random *rand.Rand, n int) []clientv3.Op {
	var ops []clientv3.Op
	for _, i := range random.Perm(n)[:1+random.IntN(3)] {
		key := prefixes.Objects + objectKey(i)
		if random.IntN(3) == 0 {
			ops = append(ops, clientv3.OpDelete(key))
		} else {
			ops = append(ops, clientv3.OpPut(key, fmt.Sprint(random.Int())))
		}
	}
	return ops
}
