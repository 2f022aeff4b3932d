package etcd_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
	"google.golang.org/grpc"

	"example.com/typedqueue/contrib/etcd"
)

// A node without a leader can only hold a request until it times out, so every
// request that it accepts delays a replica by seconds.
func TestIsolatedNodeHoldsNoRequests(t *testing.T) {
	t.Parallel()
	nodes := startNodes(t)
	isolated, healthy := nodes[0], nodes[1:]
	c := &cluster{t: t, client: dial(t, healthy[0].addr())}

	// Start with one endpoint, so that the watches and the lease renewals are on
	// the node that will be isolated.
	client := dial(t, isolated.addr())
	r := newReplica(t, client, "a")
	r.start(t, writeEffect)
	c.putObjects(1, "old")
	c.waitReconciled()
	client.SetEndpoints(isolated.addr(), healthy[0].addr(), healthy[1].addr())

	isolated.isolate()
	before := len(isolated.accepted())
	c.putObjects(20, "new")
	c.waitReconciled()
	waitFor(t, "lease renewals have moved", true, func() bool {
		return slices.Contains(slices.Concat(healthy[0].accepted(), healthy[1].accepted()), "LeaseKeepAlive")
	})
	r.stop()

	if got := isolated.accepted()[before:]; len(got) != 0 {
		t.Errorf("the isolated node accepted %d requests, want none: %v", len(got), got)
	}
	if got := r.Stats().MembershipsLost; got != 0 {
		t.Errorf("MembershipsLost = %d, want 0", got)
	}
}

func TestOnlyRequestsThatNeedLeaderWaitForOne(t *testing.T) {
	t.Parallel()
	n := startNodes(t)[0]
	client := dial(t, n.addr())
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()

	n.isolate()
	put := make(chan error, 1)
	go func() {
		_, err := client.Put(ctx, prefixes.Objects+"key", "value")
		put <- err
	}()

	if _, err := client.Status(ctx, n.addr()); err != nil {
		t.Errorf("Status: %v", err)
	}
	read := clientv3.OpGet("key", clientv3.WithSerializable())
	if _, err := client.Do(ctx, read); err != nil {
		t.Errorf("serializable Get: %v", err)
	}
	if _, err := client.Txn(ctx).Then(read).Commit(); err != nil {
		t.Errorf("serializable Txn: %v", err)
	}
	if _, err := client.Delete(clientv3.WithRequireLeader(ctx), "key"); !errors.Is(err, rpctypes.ErrNoLeader) {
		t.Errorf("Delete with WithRequireLeader = %v, want %v", err, rpctypes.ErrNoLeader)
	}

	r := newReplica(t, client, "a")
	r.start(t, writeEffect)
	r.log.waitFor("node " + n.addr() + " has no leader")
	if slices.Contains(n.accepted(), "Put") {
		t.Error("the isolated node accepted the Put")
	}

	// The node can accept the Put and then lose it in an election, so the Put
	// need not succeed.
	n.connect()
	if err := receive(t, "Put to return", put); errors.Is(err, rpctypes.ErrNoLeader) {
		t.Errorf("Put = %v, want it to wait for a leader", err)
	}
	c := &cluster{t: t, client: client}
	c.putObjects(1, "x")
	c.waitReconciled()
}

// The client sends requests to the nodes in turn, so a list that needed three in a
// row to succeed would never get past one stalled node.
func TestSourceListsDespiteStalledNode(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	c.putObjects(1, "x")

	var requests atomic.Int64
	stallEveryThird := func(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if requests.Add(1)%3 == 0 {
			<-ctx.Done()
		}
		return invoke(ctx, method, req, reply, conn, opts...)
	}
	config := etcd.ClientConfig(c.addr())
	config.DialOptions = append(config.DialOptions, grpc.WithChainUnaryInterceptor(stallEveryThird))
	startMirror(t, dialConfig(t, config)).waitInSync(c)
}

// A node is one of three etcd servers. Clients reach it directly, and its peers
// through a proxy.
type node struct {
	t       *testing.T
	peerURL string // of the proxy
	server  *embed.Etcd

	mu      sync.Mutex
	link    context.Context // done while the node is isolated
	cut     context.CancelFunc
	methods []string
}

// startNodes starts a cluster of three nodes that runs until the test ends.
func startNodes(t *testing.T) []*node {
	t.Helper()
	nodes := make([]*node, 3)
	var members []string
	for i := range nodes {
		n := &node{t: t}
		n.link, n.cut = context.WithCancel(context.Background())
		n.cut() // until the server has started

		proxy := httptest.NewServer(n.peerProxy(nodes))
		t.Cleanup(proxy.Close)
		n.peerURL = proxy.URL
		nodes[i] = n
		members = append(members, fmt.Sprintf("%d=%s", i, n.peerURL))
	}

	for i, n := range nodes {
		n.start(fmt.Sprint(i), strings.Join(members, ","))
		n.connect()
	}
	for _, n := range nodes {
		receive(t, "etcd to be ready", n.server.Server.ReadyNotify())
	}
	return nodes
}

func (n *node) start(name, initialCluster string) {
	n.t.Helper()
	config := newServerConfig(n.t.TempDir())
	config.Name = name
	config.InitialCluster = initialCluster
	config.AdvertisePeerUrls = []url.URL{{Scheme: "http", Host: strings.TrimPrefix(n.peerURL, "http://")}}
	config.TickMs = 50
	config.ElectionMs = 500

	// These run after etcd's own interceptors, which check for a leader.
	config.GRPCAdditionalServerOptions = []grpc.ServerOption{
		grpc.ChainUnaryInterceptor(func(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
			n.record(info.FullMethod)
			return handler(ctx, req)
		}),
		grpc.ChainStreamInterceptor(func(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
			n.record(info.FullMethod)
			return handler(srv, stream)
		}),
	}

	server, err := embed.StartEtcd(config)
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() {
		server.Server.HardStop() // a leader would wait for a successor
		server.Close()
	})
	n.server = server
}

// addr returns the address for clients.
func (n *node) addr() string {
	return n.server.Clients[0].Addr().String()
}

// peerProxy forwards requests to n while neither n nor their sender is isolated.
// A TCP proxy could not tell the sender, and an isolated node would go on
// receiving messages over the connections that it opens itself.
func (n *node) peerProxy(nodes []*node) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithCancel(r.Context())
		defer cancel()

		for _, end := range nodes {
			if end != n && end.peerURL != r.Header.Get("X-PeerURLs") {
				continue
			}
			link := end.currentLink()
			if link.Err() != nil {
				panic(http.ErrAbortHandler)
			}
			stop := context.AfterFunc(link, cancel)
			defer stop()
		}

		proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.server.Peers[0].Addr().String()})
		proxy.ErrorLog = log.New(io.Discard, "", 0)
		proxy.ServeHTTP(w, r.WithContext(ctx))
	})
}

func (n *node) currentLink() context.Context {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.link
}

// connect lets n talk to its peers.
func (n *node) connect() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.link, n.cut = context.WithCancel(context.Background())
}

// isolate cuts n off from its peers, and waits until it has noticed.
func (n *node) isolate() {
	n.t.Helper()
	n.cut()
	waitFor(n.t, "leader of the isolated node", 0, n.server.Server.Lead)
}

func (n *node) record(fullMethod string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.methods = append(n.methods, path.Base(fullMethod))
}

// accepted returns the methods of the client requests that n has begun to serve.
func (n *node) accepted() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Clone(n.methods)
}
