package etcd

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	clientv3 "go.etcd.io/etcd/client/v3"
)

var (
	// ErrFenced reports that another replica may own the key, because this one
	// has lost its membership or the task has ended.
	ErrFenced = errors.New("typedqueue: task is fenced")

	// ErrStale reports that the object has changed since the task began.
	ErrStale = errors.New("typedqueue: object has changed")
)

// A Task is one attempt to reconcile a key. It ends when the reconcile function
// returns. Its methods are safe for concurrent use.
type Task[V any] struct {
	// Key identifies the object and its effect, without their prefixes.
	Key string

	// Object is the replica's cached copy of the object, or the zero Object if
	// there is none.
	Object Object[V]

	// Effect is the replica's cached copy of the effect, or the zero Object if
	// there is none. It may lag behind a recent Commit.
	Effect Object[[]byte]

	// Member is the name of this replica.
	Member string

	// Lease is the lease that this replica's membership depends on.
	Lease clientv3.LeaseID

	// Epoch increases whenever the key changes owner, so it can serve as a
	// fencing token for writes to systems other than etcd.
	Epoch int64

	client   *clientv3.Client
	prefixes Prefixes
	joinedAt int64 // the revision at which the member key was created
	ended    atomic.Bool
}

// Exists reports whether the object exists. If it does not, the reconcile
// function should delete the effect.
func (t *Task[V]) Exists() bool {
	return t.Object.Revision != 0
}

// EffectKey returns the etcd key of the effect: Prefixes.Effects plus t.Key.
func (t *Task[V]) EffectKey() string {
	return t.prefixes.Effects + t.Key
}

func (t *Task[V]) objectKey() string { return t.prefixes.Source + t.Key }
func (t *Task[V]) memberKey() string { return t.prefixes.Members + t.Member }

// Commit executes ops in one transaction, provided that the replica is still a
// member, the task has not ended and the object is unchanged. Otherwise it
// writes nothing and returns an error that wraps [ErrFenced] or [ErrStale].
// After any other error, the transaction may or may not have been executed.
func (t *Task[V]) Commit(ctx context.Context, ops ...clientv3.Op) (*clientv3.TxnResponse, error) {
	if t.ended.Load() {
		return nil, fmt.Errorf("%w: the task for %q has ended", ErrFenced, t.Key)
	}

	resp, err := t.client.Txn(ctx).
		If(t.Guards()...).
		Then(ops...).
		Else(clientv3.OpGet(t.memberKey(), clientv3.WithKeysOnly())).
		Commit()
	if err != nil {
		return nil, fmt.Errorf("typedqueue: commit %q: %w", t.Key, err)
	}
	if resp.Succeeded {
		return resp, nil
	}

	// The member key tells us which of the two guards has failed.
	kvs := resp.Responses[0].GetResponseRange().Kvs
	if len(kvs) == 0 || kvs[0].CreateRevision != t.joinedAt {
		return nil, fmt.Errorf("%w: %q has lost its lease", ErrFenced, t.Member)
	}
	return nil, fmt.Errorf("%w: %q is no longer at revision %d", ErrStale, t.Key, t.Object.Revision)
}

// Guards returns the conditions that the replica is still a member and that the
// object is unchanged, for use in transactions that Commit cannot express.
func (t *Task[V]) Guards() []clientv3.Cmp {
	return []clientv3.Cmp{
		clientv3.Compare(clientv3.CreateRevision(t.memberKey()), "=", t.joinedAt),
		clientv3.Compare(clientv3.ModRevision(t.objectKey()), "=", t.Object.Revision),
	}
}
