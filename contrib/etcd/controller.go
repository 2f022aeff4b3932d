package etcd

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"example.com/typedqueue"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// Prefixes says where the keys of a Controller are in etcd. None may begin with another.
type Prefixes struct {
	Source  string // the objects
	Effects string // the results, under the same keys; the controller watches them too
	Members string // the replicas of this controller, and nothing else
}

// A Controller reconciles the objects below a prefix, together with its other replicas. Each
// replica watches all objects, and works on those that belong to it. Make it with NewController,
// and set the fields before Run.
type Controller[V any] struct {
	// Name identifies the replica. A replica that joins again under the same name gets its keys
	// back. If another member has this name, Run waits until that has left. If Name is empty, the
	// replica gets a new name whenever it joins.
	Name string

	// TTL is how long the lease of the replica lasts if it dies. Then the others take over its
	// keys. 0 means 15 seconds. TTL is rounded up to whole seconds, and etcd has a minimum of about
	// 2.
	TTL time.Duration

	// OnError is called with errors from which Run recovers by itself, such as a lost connection. If it
	// is nil, they are logged with log/slog: while they go on, fewer and fewer, down to one per minute.
	OnError func(error)

	// Queue holds the keys of this replica. You can set its fields, such as MaxAttempts, Grace and
	// OnFailure. RetryOnAdd is set already, so an object that has failed is tried again when it
	// changes. OnFailure is set too: it logs the first failure of each key, and when a key is given up.
	// Of the other failures it logs one per minute, with the number of keys that are failing. If you add
	// a key that belongs to this replica, it is reconciled.
	Queue typedqueue.RateLimitingQueue[string]

	// Objects holds all objects, including those of other replicas. Run runs it. An object that
	// could not be decoded has an Err. It is not reconciled, but reported to Queue.OnFailure.
	Objects *typedqueue.Informer[string, Object[V]]

	prefixes Prefixes
	effects  *typedqueue.Informer[string, Object[[]byte]]
	replica  *replica
	retries  series // the failures of keys that had failed before
}

// NewController returns a Controller. Make the client with ClientConfig. decode turns the values below
// prefixes.Source into objects.
func NewController[V any](client *clientv3.Client, prefixes Prefixes, decode func(value []byte) (V, error)) *Controller[V] {
	all := []string{prefixes.Source, prefixes.Effects, prefixes.Members}
	for i, a := range all {
		for j, b := range all {
			if i != j && strings.HasPrefix(a, b) {
				panic(fmt.Sprintf("typedqueue: prefix %q begins with prefix %q", a, b))
			}
		}
	}
	same := func(value []byte) ([]byte, error) { return value, nil }
	c := &Controller[V]{
		Objects:  typedqueue.NewInformer(KeyOf[V], Source(client, prefixes.Source, decode)),
		prefixes: prefixes,
		effects:  typedqueue.NewInformer(KeyOf[[]byte], Source(client, prefixes.Effects, same)),
	}
	c.Objects.Equal = func(old, new Object[V]) bool { return old.Revision == new.Revision }
	c.effects.Equal = func(old, new Object[[]byte]) bool { return old.Revision == new.Revision }
	c.Queue.RetryOnAdd, c.Queue.OnFailure = true, c.logFailure
	typedqueue.FeedFunc(c.Objects, &c.Queue, c.objectChanged)
	typedqueue.FeedFunc(c.effects, &c.Queue, c.effectChanged)
	c.replica = &replica{
		client: client, prefix: prefixes.Members, queue: &c.Queue, keys: c.keys, priority: c.priority, held: map[string]bool{},
	}
	return c
}

// keys returns the keys of all objects and effects. Most keys are there twice.
func (c *Controller[V]) keys() []string {
	return append(c.Objects.Store().Keys(), c.effects.Store().Keys()...)
}

// priority returns the priority of a key that this replica takes over. Most have an effect that is up to
// date. What has changed does not wait for them.
func (c *Controller[V]) priority(key string) int {
	if c.upToDate(key) {
		return -1
	}
	return 0
}

// upToDate reports whether the effect of key is not older than its object, or neither exists.
func (c *Controller[V]) upToDate(key string) bool {
	object, exists := c.Objects.Store().Get(key)
	effect, done := c.effects.Store().Get(key)
	return exists == done && effect.Revision >= object.Revision
}

// objectChanged returns the key to add when an object has changed: its own, if it belongs to this
// replica.
func (c *Controller[V]) objectChanged(key string, _ Object[V]) []string {
	if !c.Owns(key) {
		return nil
	}
	return []string{key}
}

// effectChanged is objectChanged for an effect. An effect written by Commit is newer than its object,
// so it causes no other task. One that is not up to date does, because a task may have read an effect
// that was out of date.
func (c *Controller[V]) effectChanged(key string, _ Object[[]byte]) []string {
	if c.upToDate(key) || !c.Owns(key) {
		return nil
	}
	return []string{key}
}

// Members returns the names of all replicas in order, or nil if this one is not a member.
func (c *Controller[V]) Members() []string { return c.replica.members() }

// Owns reports whether key belongs to this replica.
func (c *Controller[V]) Owns(key string) bool { return c.replica.owns(key) }

// Stats are the gauges and counters of a replica at one moment. Controller.Queue has its own.
type Stats struct {
	Members int    // replicas, or 0 if this one is not a member now
	Owned   int    // objects that belong to this replica
	Lost    uint64 // how often this replica has ceased to be a member before Run ended
}

// Stats returns the Stats of this replica. It looks at all keys.
func (c *Controller[V]) Stats() Stats {
	s := Stats{Members: len(c.Members()), Lost: c.replica.lost.Load()}
	for _, key := range c.Objects.Store().Keys() {
		if c.Owns(key) {
			s.Owned++
		}
	}
	return s
}

// Run calls reconcile for each object that belongs to this replica: once at the beginning, whenever
// it has changed or been deleted, and whenever its effect has been deleted or is older than the
// object. Up to workers calls run at a time. What reconcile returns has the same meaning as for
// typedqueue.RateLimitingQueue.Run, but ErrFenced and ErrStale do not count as failures. When the
// lease of the replica ends, the context of reconcile is canceled, with ErrFenced as its cause.
//
// Run returns context.Cause(ctx) when ctx is done, and nil when Queue is shut down and empty.
// Before that it waits for the running calls, and leaves the members. After that it can be called
// again, unless Queue is shut down.
func (c *Controller[V]) Run(ctx context.Context, workers int, reconcile func(ctx context.Context, task *Task[V]) error) error {
	if workers < 1 || reconcile == nil {
		panic("typedqueue: Run needs at least one worker and a reconcile function")
	}
	c.replica.name, c.replica.ttl, c.replica.onError = c.Name, c.TTL, c.OnError
	if c.OnError == nil {
		c.replica.onError = c.logError
	}
	c.Objects.OnError, c.effects.OnError = c.replica.onError, c.replica.onError
	if c.TTL == 0 {
		c.replica.ttl = 15 * time.Second
	}
	var member sync.WaitGroup
	defer member.Wait()
	joined, leave := context.WithCancel(context.WithoutCancel(ctx)) // the running calls need the lease
	defer leave()
	member.Go(func() {
		if c.Objects.WaitSynced(joined) == nil && c.effects.WaitSynced(joined) == nil {
			c.replica.run(joined)
		}
	})
	return c.Queue.RunController(ctx, workers, func(ctx context.Context, key string) error {
		return c.reconcile(ctx, key, reconcile)
	}, c.Objects, c.effects)
}

// reconcile calls f for key if the replica may work on it.
func (c *Controller[V]) reconcile(ctx context.Context, key string, f func(context.Context, *Task[V]) error) error {
	m, epoch, ok := c.replica.take(key)
	if !ok {
		return nil
	}
	defer c.replica.release(key)
	t := &Task[V]{
		Key: key, Member: m.name, Lease: m.lease, Epoch: epoch,
		client: c.replica.client, memberKey: c.prefixes.Members + m.name, joined: m.created,
		source: c.prefixes.Source + key, effectKey: c.prefixes.Effects + key,
	}
	defer t.over.Store(true)
	t.Object, _ = c.Objects.Store().Get(key)
	t.Effect, _ = c.effects.Store().Get(key)
	if t.Object.Err != nil {
		return typedqueue.Terminal(fmt.Errorf("typedqueue: decode %q: %w", key, t.Object.Err))
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(m.ctx, func() { cancel(ErrFenced) })()
	err := f(ctx, t)
	if errors.Is(err, ErrFenced) || errors.Is(err, ErrStale) || m.ctx.Err() != nil {
		return nil // there will be another task for the key, here or in another replica
	}
	return err
}
