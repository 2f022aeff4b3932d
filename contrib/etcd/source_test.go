package etcd

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/typedqueue"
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
