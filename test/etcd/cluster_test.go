package e2e

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"example.com/typedqueue/contrib/etcd"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"
)

// node is an etcd server in this process, on loopback.
type node struct {
	config *embed.Config
	server *embed.Etcd // nil while it is stopped
}

// startCluster starts a cluster of n nodes, which runs until the test ends.
func startCluster(t *testing.T, n int) []*node {
	t.Helper()
	var nodes []*node
	var initial []string
	for i := range n {
		config := embed.NewConfig()
		config.Name = fmt.Sprintf("node%d", i)
		config.Dir = t.TempDir()
		config.TickMs, config.ElectionMs = 50, 500
		config.UnsafeNoFsync = true
		config.ZapLoggerBuilder = embed.NewZapLoggerBuilder(zap.NewNop())
		config.ListenClientUrls = []url.URL{freeURL(t)}
		config.AdvertiseClientUrls = config.ListenClientUrls
		config.ListenPeerUrls = []url.URL{freeURL(t)}
		config.AdvertisePeerUrls = config.ListenPeerUrls
		initial = append(initial, config.Name+"="+config.ListenPeerUrls[0].String())
		nodes = append(nodes, &node{config: config})
	}
	for _, n := range nodes {
		n.config.InitialCluster = strings.Join(initial, ",")
		n.start(t)
		t.Cleanup(n.stop)
	}
	for _, n := range nodes {
		receive(t, "the node is ready", n.server.Server.ReadyNotify())
	}
	return nodes
}

// freeURL returns a URL with a port that is free now.
func freeURL(t *testing.T) url.URL {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return url.URL{Scheme: "http", Host: l.Addr().String()}
}

// start starts a node, or restarts it with its data.
func (n *node) start(t *testing.T) {
	t.Helper()
	server, err := embed.StartEtcd(n.config)
	if err != nil {
		t.Fatal(err)
	}
	n.server = server
}

func (n *node) stop() {
	if n.server != nil {
		n.server.Close()
		n.server = nil
	}
}

func (n *node) endpoint() string { return n.config.ListenClientUrls[0].Host }

func endpoints(nodes []*node) (all []string) {
	for _, n := range nodes {
		all = append(all, n.endpoint())
	}
	return all
}

// dial returns a client that is closed when the test ends.
func dial(t *testing.T, endpoints ...string) *clientv3.Client {
	t.Helper()
	client, err := clientv3.New(etcd.ClientConfig(endpoints...))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return client
}

// proxy forwards connections to a node, and can be cut off.
type proxy struct {
	to       string
	listener net.Listener
	serving  sync.WaitGroup

	mu    sync.Mutex // guards everything below
	open  bool
	conns map[net.Conn]bool
}

func startProxy(t *testing.T, to string) *proxy {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	p := &proxy{to: to, listener: l, open: true, conns: map[net.Conn]bool{}}
	p.serving.Go(p.serve)
	t.Cleanup(func() {
		l.Close()
		p.cut()
		p.serving.Wait()
	})
	return p
}

func (p *proxy) endpoint() string { return p.listener.Addr().String() }

func (p *proxy) serve() {
	for {
		from, err := p.listener.Accept()
		if err != nil {
			return
		}
		to, err := net.Dial("tcp", p.to)
		if err != nil {
			from.Close()
			continue
		}
		if !p.keep(from, to) {
			continue
		}
		for _, pipe := range [][2]net.Conn{{from, to}, {to, from}} {
			p.serving.Go(func() {
				io.Copy(pipe[0], pipe[1])
				pipe[0].Close()
				pipe[1].Close()
			})
		}
	}
}

// keep remembers connections for cut. If the proxy is cut off already, it closes them.
func (p *proxy) keep(conns ...net.Conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range conns {
		if !p.open {
			c.Close()
		}
		p.conns[c] = true
	}
	return p.open
}

// cut closes all connections, and allows no new ones until mend.
func (p *proxy) cut() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.open = false
	for c := range p.conns {
		c.Close()
	}
	clear(p.conns)
}

func (p *proxy) mend() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.open = true
}

// eventually waits until ok returns true.
func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for end := time.Now().Add(time.Minute); !ok(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("this did not happen within a minute: %s", what)
		}
	}
}

// receive returns the next value from c.
func receive[T any](t *testing.T, what string, c <-chan T) (v T) {
	t.Helper()
	select {
	case v = <-c:
	case <-time.After(time.Minute):
		t.Fatalf("this did not happen within a minute: %s", what)
	}
	return v
}

// hold waits until c is closed, or until the test is over, so that a test that fails does not hang.
func hold(t *testing.T, c <-chan struct{}) {
	select {
	case <-c:
	case <-t.Context().Done():
	}
}

// background runs f until the test ends or stop is called, and then waits until f has returned.
func background(t *testing.T, f func(ctx context.Context) error) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- f(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; !errors.Is(err, context.Canceled) {
			t.Errorf("Run returned %v", err)
		}
	})
	t.Cleanup(stop)
	return stop
}

// must retries f until it succeeds, because a server may be down or without a leader for a while.
// ErrCompacted counts as success: then an earlier attempt that returned an error has compacted.
func must[R any](t *testing.T, f func(ctx context.Context) (R, error)) (r R) {
	t.Helper()
	eventually(t, "a request", func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		var err error
		r, err = f(ctx)
		if errors.Is(err, rpctypes.ErrCompacted) {
			return true
		}
		return err == nil
	})
	return r
}

func put(t *testing.T, client *clientv3.Client, key, value string) int64 {
	t.Helper()
	return must(t, func(ctx context.Context) (*clientv3.PutResponse, error) { return client.Put(ctx, key, value) }).Header.Revision
}

func remove(t *testing.T, client *clientv3.Client, key string) {
	t.Helper()
	must(t, func(ctx context.Context) (*clientv3.DeleteResponse, error) { return client.Delete(ctx, key) })
}

// content returns the keys and values below a prefix.
func content(t *testing.T, client *clientv3.Client, prefix string) map[string]string {
	t.Helper()
	got := must(t, func(ctx context.Context) (*clientv3.GetResponse, error) {
		return client.Get(ctx, prefix, clientv3.WithPrefix())
	})
	all := map[string]string{}
	for _, kv := range got.Kvs {
		all[strings.TrimPrefix(string(kv.Key), prefix)] = string(kv.Value)
	}
	return all
}

// compact compacts all but the latest revision.
func compact(t *testing.T, client *clientv3.Client) {
	t.Helper()
	now := must(t, func(ctx context.Context) (*clientv3.GetResponse, error) { return client.Get(ctx, "none") })
	must(t, func(ctx context.Context) (*clientv3.CompactResponse, error) {
		return client.Compact(ctx, now.Header.Revision)
	})
}
