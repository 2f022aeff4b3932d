package etcd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"example.com/typedqueue"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// An Object is a key of etcd with its value.
type Object[V any] struct {
	Key      string // without the prefix
	Value    V
	Revision int64 // etcd's ModRevision; 0 if the key does not exist
	Err      error // why the value could not be decoded
}

// KeyOf returns the key of obj.
func KeyOf[V any](obj Object[V]) string { return obj.Key }

// Source returns a typedqueue.Source of the keys that begin with prefix. decode turns their
// values into objects; it must not modify them. A value that it cannot decode becomes an Object
// with an Err.
//
// The Source lists all keys at one revision and watches them from the next one. It survives
// broken connections, and lists again if etcd has compacted changes that it has not seen. The
// objects that it deletes have only a Key, and the Revision of the deletion.
func Source[V any](client *clientv3.Client, prefix string, decode func(value []byte) (V, error)) typedqueue.Source[Object[V]] {
	if client == nil || prefix == "" || decode == nil {
		panic("typedqueue: Source needs a client, a prefix and a decode function")
	}
	object := func(kv *mvccpb.KeyValue) Object[V] {
		obj := Object[V]{Key: strings.TrimPrefix(string(kv.Key), prefix), Revision: kv.ModRevision}
		if kv.Version > 0 { // it has not been deleted
			obj.Value, obj.Err = decode(kv.Value)
		}
		return obj
	}
	return func(ctx context.Context, to typedqueue.Sink[Object[V]]) error {
		for {
			if err := reach(ctx, client, prefix); err != nil {
				return typedqueue.RetryAfter(time.Second, err)
			}
			kvs, revision, err := list(ctx, client, prefix)
			if err == nil {
				objs := make([]Object[V], len(kvs))
				for i, kv := range kvs {
					objs[i] = object(kv)
				}
				to.Replace(objs)
				err = follow(ctx, client, prefix, revision, func(events []*clientv3.Event) error {
					for _, e := range events {
						deliver(e, object(e.Kv), to)
					}
					return nil
				})
			}
			if !errors.Is(err, rpctypes.ErrCompacted) {
				return err
			}
		}
	}
}

func deliver[V any](e *clientv3.Event, obj Object[V], to typedqueue.Sink[Object[V]]) {
	switch {
	case e.IsCreate():
		to.Add(obj)
	case e.IsModify():
		to.Update(obj)
	default:
		to.Delete(obj)
	}
}

// list returns all keys that begin with prefix, as they were at one revision.
func list(ctx context.Context, client *clientv3.Client, prefix string) (kvs []*mvccpb.KeyValue, revision int64, err error) {
	for from, more := prefix, true; more; {
		asking, cancel := context.WithTimeout(ctx, time.Minute)
		page, err := client.Get(asking, from, clientv3.WithRange(clientv3.GetPrefixRangeEnd(prefix)),
			clientv3.WithLimit(1000), clientv3.WithRev(revision)) // 0: the newest
		cancel()
		if err != nil {
			return nil, 0, fmt.Errorf("typedqueue: list %q: %w", prefix, err)
		}
		if revision == 0 {
			revision = page.Header.Revision
		}
		kvs = append(kvs, page.Kvs...)
		if more = page.More; more {
			from = string(kvs[len(kvs)-1].Key) + "\x00"
		}
	}
	return kvs, revision, nil
}

// follow calls handle with the changes after revision of the keys that begin with prefix. It never
// splits a transaction. It returns when handle fails, when ctx is done, or when etcd ends the
// watch. If the reason is that the cluster has no leader, it tries again instead.
func follow(ctx context.Context, client *clientv3.Client, prefix string, revision int64, handle func([]*clientv3.Event) error) error {
	for {
		err := watch(ctx, client, prefix, &revision, handle)
		if !errors.Is(err, rpctypes.ErrNoLeader) {
			return err
		}
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
		}
	}
}

// watch is follow without the retry. It updates revision.
func watch(ctx context.Context, client *clientv3.Client, prefix string, revision *int64, handle func([]*clientv3.Event) error) error {
	ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(ctx))
	defer cancel() // the client keeps the watch until then
	for changed := range client.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithRev(*revision+1), clientv3.WithProgressNotify()) {
		if err := changed.Err(); err != nil {
			return fmt.Errorf("typedqueue: watch %q: %w", prefix, err)
		}
		if changed.IsProgressNotify() {
			*revision = max(*revision, changed.Header.Revision)
		}
		// The client may repeat events after it has reconnected.
		events := slices.DeleteFunc(changed.Events, func(e *clientv3.Event) bool { return e.Kv.ModRevision <= *revision })
		if len(events) == 0 {
			continue
		}
		if err := handle(events); err != nil {
			return err
		}
		*revision = events[len(events)-1].Kv.ModRevision
	}
	return fmt.Errorf("typedqueue: watch %q: the client has ended it", prefix)
}
