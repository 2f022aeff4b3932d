package etcd

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// ErrFenced is returned by Task.Commit if the task is over or the lease of the replica has ended,
// so that another replica may be working on the key. Nothing was written.
var ErrFenced = errors.New("typedqueue: fenced")

// ErrStale is returned by Task.Commit if the object has changed since the task began. Nothing was
// written, and there will be another task.
var ErrStale = errors.New("typedqueue: the object has changed")

// A Task is a key to reconcile. It is over when the reconcile function returns. Its methods are
// safe for concurrent use.
type Task[V any] struct {
	Key string

	// Object is the object below Prefixes.Source, and Effect the result below Prefixes.Effects, as
	// this replica last saw them. If one does not exist, it is zero.
	Object Object[V]
	Effect Object[[]byte]

	Member string           // the name of this replica
	Lease  clientv3.LeaseID // the lease of this replica

	// Epoch increases whenever the key moves to another replica. Use it as a fencing token for
	// effects outside etcd.
	Epoch int64

	client            *clientv3.Client
	memberKey         string
	joined            int64 // the revision at which memberKey was created
	source, effectKey string
	over              atomic.Bool
}

// Exists reports whether the object exists. If it does not, its effect should not exist either.
func (t *Task[V]) Exists() bool { return t.Object.Revision != 0 }

// EffectKey returns the key of etcd for the effect: Prefixes.Effects followed by Key.
func (t *Task[V]) EffectKey() string { return t.effectKey }

// Guards returns the conditions under which Commit writes: the replica still has its lease, and
// the object has not changed. Use them if you need a transaction that Commit cannot express.
func (t *Task[V]) Guards() []clientv3.Cmp {
	return []clientv3.Cmp{
		clientv3.Compare(clientv3.CreateRevision(t.memberKey), "=", t.joined),
		clientv3.Compare(clientv3.ModRevision(t.source), "=", t.Object.Revision),
	}
}

// Commit executes ops in one transaction if Guards allow it. Otherwise it returns ErrFenced or
// ErrStale, wrapped. After any other error, etcd may or may not have executed ops.
func (t *Task[V]) Commit(ctx context.Context, ops ...clientv3.Op) (*clientv3.TxnResponse, error) {
	if t.over.Load() {
		return nil, fmt.Errorf("%w: the task of %q is over", ErrFenced, t.Key)
	}
	done, err := t.client.Txn(ctx).If(t.Guards()...).Then(ops...).
		Else(clientv3.OpGet(t.memberKey, clientv3.WithKeysOnly())).Commit()
	if err != nil {
		return nil, fmt.Errorf("typedqueue: commit %q: %w", t.Key, err)
	}
	if done.Succeeded {
		return done, nil
	}
	kvs := done.Responses[0].GetResponseRange().Kvs
	if len(kvs) == 0 || kvs[0].CreateRevision != t.joined {
		return nil, fmt.Errorf("%w: %q was not written, because the lease of %q has ended", ErrFenced, t.Key, t.Member)
	}
	return nil, fmt.Errorf("%w: %q is no longer at revision %d", ErrStale, t.Key, t.Object.Revision)
}
