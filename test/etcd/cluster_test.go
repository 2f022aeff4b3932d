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

// A cluster is a single etcd server that runs until its test ends. Clients reach
// it through a proxy, so it keeps its address across a restart.
type cluster struct {
	t      *testing.T
	dir    string
	server *embed.Etcd // nil while stopped
	proxy  *proxy
	client *clientv3.Client
}

func startCluster(t *testing.T) *cluster {
	t.Helper()
	c := &cluster{t: t, dir: t.TempDir(), proxy: newProxy(t)}
	t.Cleanup(c.stop)
	c.start()
	c.client = c.newClient()
	return c
}

func newServerConfig(dir string) *embed.Config {
	config := embed.NewConfig()
	config.Dir = dir
	config.TickMs = 10
	config.ElectionMs = 100
	config.UnsafeNoFsync = true
	config.AuthTokenTTL = uint(tokenTTL.Seconds())
	config.BcryptCost = 4 // the minimum
	config.EnableGRPCGateway = false
	config.ZapLoggerBuilder = embed.NewZapLoggerBuilder(zap.NewNop())
	config.ListenClientUrls = []url.URL{{Scheme: "http", Host: anyPort}}
	config.ListenPeerUrls = []url.URL{{Scheme: "http", Host: anyPort}}
	return config
}

// start starts the server, with its previous data if it has run before.
func (c *cluster) start() {
	c.t.Helper()
	server, err := embed.StartEtcd(newServerConfig(c.dir))
	if err != nil {
		c.t.Fatal(err)
	}
	c.server = server
	receive(c.t, "etcd to be ready", server.Server.ReadyNotify())
	c.proxy.connect(server.Clients[0].Addr().String())
}

// stop disconnects the clients before it stops the server, so they see a crash.
func (c *cluster) stop() {
	if c.server != nil {
		c.proxy.disconnect()
		c.server.Close()
		c.server = nil
	}
}

func (c *cluster) addr() string {
	return c.proxy.addr()
}

func (c *cluster) newClient() *clientv3.Client {
	return dial(c.t, c.addr())
}

// logIn replaces c.client with one that has the given credentials, if any.
func (c *cluster) logIn(user, password string) {
	config := etcd.ClientConfig(c.client.Endpoints()...)
	config.Username, config.Password = user, password
	c.client = dialConfig(c.t, config)
}

// newProxiedClient returns a client that can be disconnected on its own.
func (c *cluster) newProxiedClient() (*clientv3.Client, *proxy) {
	p := newProxy(c.t)
	p.connect(c.addr())
	return dial(c.t, p.addr()), p
}

func dial(t *testing.T, endpoint string) *clientv3.Client {
	t.Helper()
	return dialConfig(t, etcd.ClientConfig(endpoint))
}

func dialConfig(t *testing.T, config clientv3.Config) *clientv3.Client {
	t.Helper()
	client, err := clientv3.New(config)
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
	c.compactBefore(c.do().Header.Revision)
}

// compactBefore discards the history before revision.
func (c *cluster) compactBefore(revision int64) {
	c.t.Helper()
	c.request(func(ctx context.Context) error {
		if _, err := c.client.Compact(ctx, revision); !errors.Is(err, rpctypes.ErrCompacted) {
			return err
		}
		return nil
	})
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
		var ops []clientv3.Op
		for _, i := range random.Perm(numObjects)[:1+random.IntN(3)] {
			key := prefixes.Objects + objectKey(i)
			if random.IntN(3) == 0 {
				ops = append(ops, clientv3.OpDelete(key))
			} else {
				ops = append(ops, clientv3.OpPut(key, fmt.Sprint(random.Int())))
			}
		}
		c.do(ops...)
	}
}
