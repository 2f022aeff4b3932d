package etcd

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
)

const (
	// requestTimeout bounds requests that a healthy etcd answers immediately.
	requestTimeout = 5 * time.Second

	// retryInterval is the time between attempts at a request that has failed.
	retryInterval = time.Second

	// maxLeaderBackoff is the longest pause between attempts to find a node that
	// has a leader.
	maxLeaderBackoff = 250 * time.Millisecond
)

// ClientConfig returns a configuration for [clientv3.New]. Pass it every node of
// the cluster. The client detects a dead connection, and reconnects after an
// outage, within seconds instead of minutes. Its own logging is turned off.
//
// The client also avoids nodes that have no leader: it offers each read, write,
// lease request and login to one node after another, until a node with a leader
// accepts it or the context is done.
//
// The caller may modify the result, for example to set up TLS, but should append
// to DialOptions instead of replacing them.
func ClientConfig(endpoints ...string) clientv3.Config {
	connect := grpc.ConnectParams{Backoff: backoff.DefaultConfig, MinConnectTimeout: requestTimeout}
	connect.Backoff.MaxDelay = 2 * time.Second
	options := []grpc.DialOption{
		grpc.WithConnectParams(connect),
		grpc.WithChainUnaryInterceptor(avoidLeaderless),
	}

	return clientv3.Config{
		Endpoints:            endpoints,
		DialTimeout:          10 * time.Second, // bounds authentication in clientv3.New
		DialKeepAliveTime:    10 * time.Second, // gRPC's minimum
		DialKeepAliveTimeout: 2 * time.Second,
		DialOptions:          options,
		Logger:               zap.NewNop(),
	}
}

// avoidLeaderless is a [grpc.UnaryClientInterceptor] that steers requests away
// from nodes without a leader. The client sends requests to all nodes in turn,
// and such a node would hold each one for several seconds and then fail it.
//
// This package's streams need no interceptor: clientv3 requires a leader for lease
// renewals, as watcher does for watches, and both reconnect if they are refused.
func avoidLeaderless(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	// A caller that requires a leader wants to see ErrNoLeader.
	md, _ := metadata.FromOutgoingContext(ctx)
	if !needsLeader(req) || md.Get(rpctypes.MetadataRequireLeaderKey) != nil {
		return invoke(ctx, method, req, reply, conn, opts...)
	}

	ctx = clientv3.WithRequireLeader(ctx)
	var node peer.Peer
	opts = append(slices.Clip(opts), grpc.Peer(&node))
	for delay := time.Millisecond; ; delay = min(2*delay, maxLeaderBackoff) {
		// Retrying cannot apply a write twice. For the writes that needsLeader
		// lists, ErrNoLeader comes only from the server's own interceptor, which
		// returns it instead of calling the handler. A node that loses its leader
		// after that check reports a timeout, with the same gRPC code. That write
		// may yet be applied, so it must not be retried.
		err := invoke(ctx, method, req, reply, conn, opts...)
		if !errors.Is(err, rpctypes.ErrGRPCNoLeader) {
			return err
		}

		select {
		case <-time.After(delay):
		case <-ctx.Done():
			code := status.FromContextError(ctx.Err()).Code()
			return status.Errorf(code, "node %v has no leader", node.Addr)
		}
	}
}

// needsLeader reports whether req is a read, write, lease request or login that
// a node cannot serve without a leader.
//
// Administrative requests are left out. Some, such as Status, must work without
// a leader, and MemberPromote can return ErrNoLeader after it has taken effect.
func needsLeader(req any) bool {
	switch req := req.(type) {
	case *etcdserverpb.RangeRequest:
		return !req.Serializable
	case *etcdserverpb.TxnRequest:
		return slices.ContainsFunc(slices.Concat(req.Success, req.Failure), func(op *etcdserverpb.RequestOp) bool {
			return !op.GetRequestRange().GetSerializable()
		})
	case *etcdserverpb.PutRequest,
		*etcdserverpb.DeleteRangeRequest,
		*etcdserverpb.LeaseGrantRequest,
		*etcdserverpb.LeaseRevokeRequest,
		*etcdserverpb.LeaseTimeToLiveRequest,
		*etcdserverpb.AuthenticateRequest:
		return true
	default:
		return false
	}
}

// isUnavailable reports whether etcd could not serve a request for the moment, as
// when it has no leader or a login times out in an election.
func isUnavailable(err error) bool {
	etcdErr, ok := errors.AsType[rpctypes.EtcdError](err)
	return ok && etcdErr.Code() == codes.Unavailable
}

// needsLogin reports whether etcd refused a watch because of its stream's token.
// etcd sends the reason for a refusal only as text.
func needsLogin(err error) bool {
	reasons := []error{rpctypes.ErrInvalidAuthToken, rpctypes.ErrAuthOldRevision, rpctypes.ErrUserEmpty}
	return slices.ContainsFunc(reasons, func(reason error) bool {
		return strings.HasSuffix(err.Error(), reason.Error())
	})
}

// A streamID selects the gRPC stream of a watch. clientv3 puts watches with equal
// metadata on one stream, and logs in only when it opens that stream.
//
// A watch that requests progress needs a private stream. The answer goes to every
// watch on the stream, even one that started after the request. If that watch
// reconnected before it had caught up, it would resume past the changes that it lacks.
type streamID string

// sharedStream is the streamID of every Source. Nothing may request progress on it.
const sharedStream streamID = ""

// newPrivateStream returns a unique streamID. Reuse it for each attempt to watch,
// or an outage would leak a stream per attempt: clientv3 closes a stream when its
// last watch ends, but not if that watch is canceled while the stream is opening
// or reconnecting.
func newPrivateStream() streamID {
	return streamID(rand.Text())
}

// withStream returns a context whose watch uses the given stream.
func withStream(ctx context.Context, id streamID) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "typedqueue-stream", string(id))
}

// withNewLogin returns a context whose watch gets a new stream, and so a new token.
// Logins are costly, so watches with the same streamID share one per second.
func withNewLogin(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "typedqueue-login", fmt.Sprint(time.Now().Unix()))
}

// connected reports whether client has a connection to any node.
func connected(client *clientv3.Client) bool {
	conn := client.ActiveConnection()
	if conn == nil {
		return true // the server is embedded in this process
	}
	return conn.GetState() == connectivity.Ready
}

// ping waits up to requestTimeout for etcd to respond to a request for key. Any
// response will do, even an error, unless it says that etcd is unavailable.
//
// It uses gRPC directly because clientv3 reduces every connection problem to
// "context deadline exceeded", which does not tell an operator what to fix.
func ping(ctx context.Context, client *clientv3.Client, key string) error {
	conn := client.ActiveConnection()
	if conn == nil {
		return nil // the server is embedded in this process
	}

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	req := &etcdserverpb.RangeRequest{Key: []byte(key), CountOnly: true}
	_, err := etcdserverpb.NewKVClient(conn).Range(ctx, req, grpc.WaitForReady(true))
	if (err != nil && ctx.Err() != nil) || status.Code(err) == codes.Unavailable {
		endpoints := strings.Join(client.Endpoints(), ", ")
		return fmt.Errorf("etcd: no response from %s: %w", endpoints, err)
	}
	return nil
}
