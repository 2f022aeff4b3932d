package etcd

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"example.com/typedqueue"
	"example.com/typedqueue/informer"
)

// listRevision is the revision of an emptyKV.
const listRevision = 7

// An emptyKV answers every read with no keys.
type emptyKV struct{ clientv3.KV }

func (emptyKV) Get(context.Context, string, ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	return &clientv3.GetResponse{Header: &etcdserverpb.ResponseHeader{Revision: listRevision}}, nil
}

// A stubWatcher records the revision at which each watch starts. Its watches
// deliver only the responses that the test sends.
type stubWatcher struct {
	clientv3.Watcher
	starts    []int64
	responses chan clientv3.WatchResponse
}

func (w *stubWatcher) Watch(ctx context.Context, key string, opts ...clientv3.OpOption) clientv3.WatchChan {
	responses := make(chan clientv3.WatchResponse)
	context.AfterFunc(ctx, func() { close(responses) })
	w.starts = append(w.starts, clientv3.OpGet(key, opts...).Rev())
	w.responses = responses
	return responses
}

// send delivers resp to the latest watch, as of revision.
func (w *stubWatcher) send(resp clientv3.WatchResponse, revision int64) {
	synctest.Wait()
	resp.Header = &etcdserverpb.ResponseHeader{Revision: revision}
	w.responses <- resp
	synctest.Wait()
}

// startSource calls a Source whose watches are served by w, and returns a channel
// for its result.
func startSource(t *testing.T, w *stubWatcher) <-chan error {
	source := Source(&clientv3.Client{KV: emptyKV{}, Watcher: w}, "/orders/", decodeString)
	result := make(chan error, 1)
	go func() { result <- source(t.Context(), typedqueue.NewStore(KeyOf[string])) }()
	return result
}

func TestOnlySilentWatchIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w stubWatcher
		startSource(t, &w)
		w.send(clientv3.WatchResponse{Created: true}, listRevision)

		const progressRevision = 20
		for range 10 {
			time.Sleep(22 * time.Minute)
			w.send(clientv3.WatchResponse{}, progressRevision)
		}
		time.Sleep(maxSilence + retryInterval)
		synctest.Wait()

		want := []int64{listRevision + 1, progressRevision + 1}
		if diff := cmp.Diff(want, w.starts); diff != "" {
			t.Errorf("first revision of each watch (-want +got):\n%s", diff)
		}
	})
}

func TestSourceFailsIfSilenceContinues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w stubWatcher
		result := startSource(t, &w)
		w.send(clientv3.WatchResponse{Created: true}, listRevision)

		time.Sleep(maxSilence + retryInterval + confirmTimeout)
		synctest.Wait()
		select {
		case err := <-result:
			if !errors.Is(err, errWatchUnconfirmed) {
				t.Errorf("Source = %v, want %v", err, errWatchUnconfirmed)
			}
		default:
			t.Error("Source is still running")
		}
	})
}

// A fakeCluster is an empty etcd cluster that can lose its leader.
type fakeCluster struct {
	leaderless atomic.Bool
	proxyError atomic.Bool // every read gets an error response
	hangNext   atomic.Bool // the next read goes to a node that never answers
	lists      atomic.Int64
}

// serve answers a read in place of the network.
func (c *fakeCluster) serve(ctx context.Context, _ string, req, reply any, _ *grpc.ClientConn, _ grpc.UnaryInvoker, _ ...grpc.CallOption) error {
	if c.leaderless.Load() {
		return rpctypes.ErrGRPCNoLeader
	}
	if c.hangNext.Swap(false) {
		<-ctx.Done()
		return status.FromContextError(ctx.Err()).Err()
	}
	if c.proxyError.Load() {
		return status.Error(codes.Unavailable, "no healthy upstream")
	}
	if !req.(*etcdserverpb.RangeRequest).CountOnly {
		c.lists.Add(1)
	}
	reply.(*etcdserverpb.RangeResponse).Header = &etcdserverpb.ResponseHeader{Revision: listRevision}
	return nil
}

// newClient returns a client of c whose watches are served by w.
func (c *fakeCluster) newClient(t *testing.T, w *stubWatcher) *clientv3.Client {
	neverConnect := func(ctx context.Context, _ string) (net.Conn, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	config := ClientConfig("etcd:2379")
	config.DialTimeout = 0
	config.DialOptions = append(config.DialOptions,
		grpc.WithChainUnaryInterceptor(c.serve),
		grpc.WithContextDialer(neverConnect))

	client, err := clientv3.New(config)
	if err != nil {
		t.Fatal(err)
	}
	w.Watcher = client.Watcher // for Close
	client.Watcher = w
	t.Cleanup(func() { client.Close() })
	return client
}

// loseLeader leaves c without a leader for d.
func (c *fakeCluster) loseLeader(d time.Duration) {
	c.leaderless.Store(true)
	time.Sleep(d)
	synctest.Wait()
	c.leaderless.Store(false)
}

type stringInformer = informer.Informer[string, Object[string]]

func standaloneInformer(client *clientv3.Client) *stringInformer {
	return informer.New(KeyOf[string], Source(client, "/orders/", decodeString))
}

func controllerInformer(client *clientv3.Client) *stringInformer {
	return newTestController(client).Objects
}

// startInformer runs an informer of c until the test ends. It returns once the
// informer is watching, with a channel for the errors that OnError receives.
func (c *fakeCluster) startInformer(t *testing.T, create func(*clientv3.Client) *stringInformer) <-chan error {
	var w stubWatcher
	failures := make(chan error, 100)
	inf := create(c.newClient(t, &w))
	inf.Logger = slog.New(slog.DiscardHandler)
	inf.OnError = func(err error) { failures <- err }

	var wg sync.WaitGroup
	wg.Go(func() { inf.Run(t.Context()) })
	t.Cleanup(wg.Wait)
	w.send(clientv3.WatchResponse{Created: true}, listRevision)
	return failures
}

// forEachOutageStart runs f in a bubble for outages that begin at every second
// between two probes.
func forEachOutageStart(t *testing.T, f func(t *testing.T, start time.Duration)) {
	for start := time.Duration(0); start <= probeInterval; start += time.Second {
		synctest.Test(t, func(t *testing.T) { f(t, start) })
	}
}

func TestSourceReportsOutageWithinAMinute(t *testing.T) {
	forEachOutageStart(t, func(t *testing.T, start time.Duration) {
		var c fakeCluster
		failures := c.startInformer(t, standaloneInformer)
		time.Sleep(start)
		c.loseLeader(time.Minute)

		if len(failures) != 1 {
			t.Fatalf("outage from %v: %d failures, want 1", start, len(failures))
		}
		if err, want := <-failures, "has no leader"; !strings.Contains(err.Error(), want) {
			t.Errorf("outage from %v: error = %q, want it to contain %q", start, err, want)
		}
	})
}

func TestErrorResponsesAreAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c fakeCluster
		failures := c.startInformer(t, standaloneInformer)
		failFor := func(d time.Duration) {
			c.proxyError.Store(true)
			time.Sleep(d)
			c.proxyError.Store(false)
		}

		failFor(30 * time.Second)
		time.Sleep(time.Minute)
		if len(failures) != 0 {
			t.Fatalf("failure after a brief outage = %v, want none", <-failures)
		}

		failFor(time.Minute)
		if len(failures) != 1 {
			t.Fatalf("%d failures after a minute, want 1", len(failures))
		}
		if err, want := <-failures, "no healthy upstream"; !strings.Contains(err.Error(), want) {
			t.Errorf("error = %q, want it to contain %q", err, want)
		}
	})
}

func TestOneHungNodeIsNoOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c fakeCluster
		failures := c.startInformer(t, standaloneInformer)
		c.hangNext.Store(true)
		time.Sleep(5 * time.Minute)

		if lists := c.lists.Load(); lists != 1 || len(failures) != 0 {
			t.Errorf("%d lists and %d failures, want 1 and 0", lists, len(failures))
		}
	})
}

func TestBriefOutageCostsNoList(t *testing.T) {
	forEachOutageStart(t, func(t *testing.T, start time.Duration) {
		var c fakeCluster
		failures := c.startInformer(t, standaloneInformer)
		time.Sleep(start)
		c.loseLeader(30 * time.Second)
		time.Sleep(5 * time.Minute)

		if lists := c.lists.Load(); lists != 1 || len(failures) != 0 {
			t.Errorf("outage from %v: %d lists and %d failures, want 1 and 0", start, lists, len(failures))
		}
	})
}

func TestListsAfterOutageAreSpreadOut(t *testing.T) {
	outages := map[string]func(*fakeCluster) *atomic.Bool{
		"no leader":       func(c *fakeCluster) *atomic.Bool { return &c.leaderless },
		"error responses": func(c *fakeCluster) *atomic.Bool { return &c.proxyError },
	}
	for name, outage := range outages {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const replicas = 100
				var c fakeCluster
				for range replicas {
					c.startInformer(t, standaloneInformer)
				}
				outage(&c).Store(true)
				time.Sleep(80 * time.Second)
				c.lists.Store(0)
				outage(&c).Store(false)

				var total int64
				for second := range 21 {
					time.Sleep(time.Second)
					lists := c.lists.Swap(0)
					if lists > replicas/4 { // five are expected
						t.Errorf("%d lists in second %d, want at most %d", lists, second, replicas/4)
					}
					total += lists
				}
				if total != replicas {
					t.Errorf("%d lists in all, want %d", total, replicas)
				}
			})
		})
	}
}

func TestControllerWatchOutlastsOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c fakeCluster
		failures := c.startInformer(t, controllerInformer)
		c.loseLeader(10 * time.Minute)
		time.Sleep(time.Minute)

		if lists := c.lists.Load(); lists != 1 || len(failures) != 0 {
			t.Errorf("%d lists and %d failures, want 1 and 0", lists, len(failures))
		}
	})
}

func TestControllerListsAsSoonAsEtcdIsBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c fakeCluster
		inf := controllerInformer(c.newClient(t, new(stubWatcher)))
		inf.Logger = slog.New(slog.DiscardHandler)
		c.leaderless.Store(true)
		go inf.Run(t.Context())
		c.loseLeader(30 * time.Second)

		time.Sleep(maxLeaderBackoff)
		synctest.Wait()
		if got := c.lists.Load(); got != 1 {
			t.Errorf("lists = %d, want 1", got)
		}
	})
}
