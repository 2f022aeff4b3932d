package etcd

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// sendFailing passes req through avoidLeaderless to nodes that all return
// nodeErr.
func sendFailing(ctx context.Context, req any, nodeErr error) (attempts int, err error) {
	invoke := func(context.Context, string, any, any, *grpc.ClientConn, ...grpc.CallOption) error {
		attempts++
		return nodeErr
	}
	err = avoidLeaderless(ctx, "method", req, nil, nil, invoke)
	return attempts, err
}

func TestRequestThatMayHaveBeenAppliedIsNotRetried(t *testing.T) {
	put := new(etcdserverpb.PutRequest)
	tests := []struct {
		req any
		err error
	}{
		{put, rpctypes.ErrGRPCTimeout},
		{put, rpctypes.ErrGRPCTimeoutDueToLeaderFail},
		{put, rpctypes.ErrGRPCTimeoutDueToConnectionLost},
		{put, rpctypes.ErrGRPCStopped},
		{put, status.Error(codes.Unavailable, "connection reset by peer")},
		{new(etcdserverpb.MemberPromoteRequest), rpctypes.ErrGRPCNoLeader},
	}
	synctest.Test(t, func(t *testing.T) {
		for _, tt := range tests {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			attempts, err := sendFailing(ctx, tt.req, tt.err)
			cancel()
			if attempts != 1 || !errors.Is(err, tt.err) {
				t.Errorf("%T: %v after %d attempts, want %v after 1", tt.req, err, attempts, tt.err)
			}
		}
	})
}

func TestRequestWithoutLeaderBacksOffUntilCanceled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Minute, cancel)

		attempts, err := sendFailing(ctx, new(etcdserverpb.PutRequest), rpctypes.ErrGRPCNoLeader)
		if err := clientv3.ContextError(ctx, err); !errors.Is(err, context.Canceled) {
			t.Errorf("error = %v, want %v", err, context.Canceled)
		}
		if got := time.Since(start); got != time.Minute {
			t.Errorf("returned after %v, want %v", got, time.Minute)
		}
		if attempts < 4*60 || attempts > 5*60 {
			t.Errorf("made %d attempts in a minute, want four or five per second", attempts)
		}
	})
}
