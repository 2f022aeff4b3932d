package etcd

import (
	"context"
	"fmt"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
)

const (
	// requestTimeout bounds requests that a healthy etcd answers immediately.
	requestTimeout = 5 * time.Second

	// retryInterval is the time between attempts at a request that has failed.
	retryInterval = time.Second
)

// ClientConfig returns a configuration for [clientv3.New] under which the
// client detects a dead connection, and reconnects after an outage, within
// seconds. With clientv3's defaults, detecting the failure and reconnecting can
// each take minutes. The client's own logging is turned off.
//
// The caller may modify the result, for example to set up TLS.
func ClientConfig(endpoints ...string) clientv3.Config {
	connect := grpc.ConnectParams{Backoff: backoff.DefaultConfig, MinConnectTimeout: requestTimeout}
	connect.Backoff.MaxDelay = 2 * time.Second

	return clientv3.Config{
		Endpoints:            endpoints,
		DialTimeout:          10 * time.Second, // bounds authentication in clientv3.New
		DialKeepAliveTime:    10 * time.Second, // gRPC's minimum
		DialKeepAliveTimeout: 2 * time.Second,
		DialOptions:          []grpc.DialOption{grpc.WithConnectParams(connect)},
		Logger:               zap.NewNop(),
	}
}

// ping waits up to timeout for etcd to respond to a request for key. Any
// response will do, even an error.
//
// It uses gRPC directly because clientv3 reduces every connection problem to
// "context deadline exceeded", which does not tell an operator what to fix.
func ping(ctx context.Context, client *clientv3.Client, key string, timeout time.Duration) error {
	conn := client.ActiveConnection()
	if conn == nil {
		return nil // the server is embedded in this process
	}

	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	req := &etcdserverpb.RangeRequest{Key: []byte(key), CountOnly: true}
	_, err := etcdserverpb.NewKVClient(conn).Range(ctx, req, grpc.WaitForReady(true))
	if err != nil && ctx.Err() != nil {
		endpoints := strings.Join(client.Endpoints(), ", ")
		return fmt.Errorf("etcd: no response from %s: %w", endpoints, err)
	}
	return nil
}
