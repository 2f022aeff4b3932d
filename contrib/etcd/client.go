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

// ClientConfig returns a configuration for clientv3.New, which you can change, to set TLS for example. The
// client notices within seconds that a connection is dead, and that etcd is back after an outage. With the
// default settings of clientv3, both can take minutes. It logs nothing, since it returns all errors.
func ClientConfig(endpoints ...string) clientv3.Config {
	reconnect := backoff.DefaultConfig
	reconnect.MaxDelay = 2 * time.Second
	return clientv3.Config{
		Endpoints:            endpoints,
		DialTimeout:          10 * time.Second, // otherwise clientv3.New with a password waits forever
		DialKeepAliveTime:    10 * time.Second, // the least that gRPC allows
		DialKeepAliveTimeout: 2 * time.Second,
		DialOptions: []grpc.DialOption{
			grpc.WithConnectParams(grpc.ConnectParams{Backoff: reconnect, MinConnectTimeout: 5 * time.Second}),
		},
		Logger: zap.NewNop(),
	}
}

// reach waits until etcd answers a request for key. If it does not within some seconds, reach returns the
// reason. Other calls of the client would wait forever, or not say why there is no connection.
func reach(ctx context.Context, client *clientv3.Client, key string) error {
	conn := client.ActiveConnection()
	if conn == nil { // an etcd server in this process
		return nil
	}
	asking, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	_, err := etcdserverpb.NewKVClient(conn).Range(asking,
		&etcdserverpb.RangeRequest{Key: []byte(key), CountOnly: true}, grpc.WaitForReady(true))
	if err == nil || asking.Err() == nil { // it has answered; the next call will return that error too
		return nil
	}
	return fmt.Errorf("typedqueue: no answer from etcd at %s: %w", strings.Join(client.Endpoints(), ", "), err)
}
