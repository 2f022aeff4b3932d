package etcd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/time/rate"

	"example.com/typedqueue"
)

const (
	defaultTTL = 15 * time.Second
	minTTL     = 2 * time.Second

	// postponeDelay is how long a key waits after a fenced or stale task, which
	// gives the watches time to deliver the change that invalidated the task.
	postponeDelay = 100 * time.Millisecond

	// blockedDelay is how long a blocked key waits between attempts. The handoff
	// ends the wait early.
	blockedDelay = time.Minute

	// backgroundPriority is for keys that probably need no work.
	backgroundPriority = -1
)

// Prefixes locates a controller's keys in etcd. All replicas must use the same
// Prefixes, and no prefix may begin with another.
type Prefixes struct {
	// Objects holds the objects to reconcile.
	Objects string

	// Effects holds the result for each object, under the same key.
	Effects string

	// Members holds one record per replica. Only the Controller may write to it.
	Members string
}

// check panics if p is invalid.
func (p Prefixes) check() {
	all := []string{p.Objects, p.Effects, p.Members}
	if slices.Contains(all, "") {
		panic("typedqueue: empty prefix")
	}
	for i, a := range all {
		for j, b := range all {
			if i != j && strings.HasPrefix(a, b) {
				panic(fmt.Sprintf("typedqueue: prefix %q begins with prefix %q", a, b))
			}
		}
	}
}

// A ReconcileFunc brings the effect of a task's key up to date with its object.
// It must be idempotent. If the replica loses its membership, ctx is canceled
// with [ErrFenced] as its cause, and the key's next owner may start before the
// function has returned.
//
// The function's result is interpreted like the result of
// [typedqueue.Runner.Process], with one exception. If the result wraps ErrFenced
// or [ErrStale], or membership was lost during the call, the key is postponed as
// if by [typedqueue.RetryAfter]. The attempt counts as neither a success nor a
// failure, and is not logged.
type ReconcileFunc[V any] func(ctx context.Context, task *Task[V]) error

// A Controller is one replica of a sharded controller. It watches all objects
// and reconciles the objects that it owns. Create one with [NewController], and
// set its fields before calling Run.
type Controller[V any] struct {
	// Name identifies the replica, and should stay the same across restarts, as
	// a host name does. If the name is in use, Run waits for the member with that
	// name to leave.
	//
	// If Name is empty, a new name is generated on every join. Each crash then
	// leaves behind an extra member, which owns keys until its lease expires.
	Name string

	// TTL is the lifetime of the replica's lease: about how long its keys go
	// unattended after a crash. It is rounded up to whole seconds, and to at
	// least two. Zero means 15 seconds.
	TTL time.Duration

	// Workers is the maximum number of concurrent tasks. Zero means one.
	Workers int

	// MaxAttempts is the number of consecutive failures after which a key is
	// discarded. Zero means that keys are retried until they succeed.
	MaxAttempts int

	// Timeout is how long a task may run before its context is canceled. Zero
	// or less means no timeout.
	Timeout time.Duration

	// GracePeriod is how long tasks may continue after Run's context is
	// canceled, before their own contexts are canceled too. Zero or less means
	// that the tasks are canceled immediately.
	GracePeriod time.Duration

	// RateLimit, if non-nil, limits the rate at which this replica starts tasks.
	RateLimit *rate.Limiter

	// Informers run alongside the Controller's own informers. The replica joins the
	// group only after all of them have synced. After that, they may lag.
	Informers []typedqueue.Runnable

	// OnFailure, if non-nil, is called after each failed task, as described for
	// [typedqueue.Runner.OnFailure].
	OnFailure func(typedqueue.Failure[string])

	// Logger receives changes of membership, errors from etcd, and the messages
	// described for [typedqueue.Runner.Logger], but at most one postponement per
	// minute. If nil, [slog.Default] is used.
	Logger *slog.Logger

	// Queue holds the keys that await reconciliation. It is paused whenever the
	// replica is not a member. Callers may add keys, but keys that another replica
	// owns are dropped. NewController sets RetryOnAdd, so that a change to a
	// failing object ends its backoff.
	//
	// The queue's GroupBy and Limiter must not call the Controller's methods.
	Queue typedqueue.RateLimitingQueue[string]

	// Objects caches all objects, including those of other replicas. Run starts
	// this informer. If Objects.Logger is nil, Run sets it to the Controller's
	// logger. An object that cannot be decoded is reported as a terminal failure
	// instead of being reconciled.
	//
	// Only a task's own object is checked against etcd. The others may be stale.
	Objects *typedqueue.Informer[string, Object[V]]

	client   *clientv3.Client
	prefixes Prefixes
	effects  *typedqueue.Informer[string, Object[struct{}]] // revisions only
	shard    *shard
	running  atomic.Bool

	postponements rate.Sometimes // limits logIfPostponed
}

// NewController returns a Controller for the objects under prefixes.Objects,
// which it parses with decode. The client should be configured with
// [ClientConfig]. NewController panics if client or decode is nil, or if a
// prefix is empty or begins with another.
func NewController[V any](client *clientv3.Client, prefixes Prefixes, decode DecodeFunc[V]) *Controller[V] {
	prefixes.check()
	ignoreValue := func([]byte) (struct{}, error) { return struct{}{}, nil }
	c := &Controller[V]{
		Objects:  newInformer(client, prefixes.Objects, decode),
		client:   client,
		prefixes: prefixes,
		effects:  newInformer(client, prefixes.Effects, ignoreValue),
	}
	c.Queue.RetryOnAdd = true
	c.postponements.Interval = logInterval
	c.shard = newShard(&c.Queue, c.keys, c.priority)

	typedqueue.FeedFunc(c.Objects, &c.Queue, c.objectChanged)
	typedqueue.FeedFunc(c.effects, &c.Queue, c.effectChanged)
	return c
}

func newInformer[V any](client *clientv3.Client, prefix string, decode DecodeFunc[V]) *typedqueue.Informer[string, Object[V]] {
	informer := typedqueue.NewInformer(KeyOf[V], Source(client, prefix, decode))
	informer.Equal = func(old, new Object[V]) bool { return old.Revision == new.Revision }
	return informer
}

var errAlreadyRunning = errors.New("etcd: controller is already running")

// Run joins the group and reconciles this replica's keys. It calls reconcile
// when the replica gains a key, when the key's object changes or is deleted,
// and when an effect is deleted or has no object. If the replica loses its
// membership, Run keeps trying to rejoin.
//
// Run stops and returns as [typedqueue.Runner.Run] does, and leaves the group
// after the last task has ended. Run may then be called again.
//
// Queue.ShutDown alone may not stop Run during an outage: if any keys are ready,
// Run blocks until etcd is back and those keys have been processed. Cancel ctx
// instead.
//
// Run returns an error if the Controller is already running. It panics if
// reconcile is nil, if TTL, Workers or MaxAttempts is negative, or if RateLimit
// has a zero rate or burst.
func (c *Controller[V]) Run(ctx context.Context, reconcile ReconcileFunc[V]) error {
	switch {
	case reconcile == nil:
		panic("typedqueue: nil reconcile function")
	case c.TTL < 0:
		panic("typedqueue: negative Controller.TTL")
	case c.Workers < 0:
		panic("typedqueue: negative Controller.Workers")
	case c.MaxAttempts < 0:
		panic("typedqueue: negative Controller.MaxAttempts")
	}
	if !c.running.CompareAndSwap(false, true) {
		return errAlreadyRunning
	}
	defer c.running.Store(false)

	logger := c.logger()
	c.Objects.Logger = cmp.Or(c.Objects.Logger, logger)
	c.effects.Logger = logger

	informers := append([]typedqueue.Runnable{c.Objects, c.effects}, c.Informers...)
	coord := &coordinator{
		client:    c.client,
		prefix:    c.prefixes.Members,
		name:      c.Name,
		ttl:       max(cmp.Or(c.TTL, defaultTTL), minTTL),
		logger:    logger,
		informers: informers,
		shard:     c.shard,
	}

	runner := typedqueue.Runner[string]{
		Queue:       &c.Queue,
		Workers:     c.Workers,
		MaxAttempts: c.MaxAttempts,
		Timeout:     c.Timeout,
		GracePeriod: c.GracePeriod,
		RateLimit:   c.RateLimit,
		Informers:   append([]typedqueue.Runnable{coord}, informers...),
		OnFailure:   c.OnFailure,
		Logger:      slog.New(quietHandler{logger.Handler()}),
		Process: func(ctx context.Context, key string) error {
			return c.process(ctx, key, reconcile)
		},
	}
	return runner.Run(ctx)
}

// process makes one attempt on key. The queue records a success only if
// reconcile ran and succeeded while the replica was a member.
func (c *Controller[V]) process(ctx context.Context, key string, reconcile ReconcileFunc[V]) error {
	m, epochStart, err := c.shard.acquire(key)
	if errors.Is(err, errBlocked) {
		return typedqueue.RetryAfter(blockedDelay, err)
	}
	if err != nil {
		// The queue ignores this result if acquire has canceled the key.
		return typedqueue.RetryAfter(postponeDelay, err)
	}
	defer c.shard.release(key)

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stop := context.AfterFunc(m.ctx, func() { cancel(ErrFenced) })
	defer stop()

	err = c.runTask(ctx, c.newTask(key, m, epochStart), reconcile)
	switch {
	case errors.Is(err, ErrFenced), errors.Is(err, ErrStale):
		return typedqueue.RetryAfter(postponeDelay, err)
	case m.ctx.Err() != nil:
		// Even a nil result may only mean that reconcile was cut short.
		return typedqueue.RetryAfter(postponeDelay, errNotMember)
	}
	c.logIfPostponed(ctx, key, err)
	return err
}

// runTask calls reconcile if the task's object is current and well formed.
func (c *Controller[V]) runTask(ctx context.Context, task *Task[V], reconcile ReconcileFunc[V]) error {
	// Commit relies on the task ending before the key is released.
	defer task.ended.Store(true)

	switch err := task.begin(ctx); {
	case errors.Is(err, ErrFenced), errors.Is(err, ErrStale), errors.Is(err, context.Canceled):
		return err
	case err != nil:
		// Trouble with etcd must not use up the key's MaxAttempts.
		return typedqueue.RetryAfter(retryInterval, err)
	case !c.shard.alive(task.membership):
		// The response may predate a suspension of the process.
		return ErrFenced
	}
	if err := task.Object.Err; err != nil {
		return typedqueue.Terminal(fmt.Errorf("etcd: decode %q: %w", task.Key, err))
	}
	return reconcile(ctx, task)
}

func (c *Controller[V]) newTask(key string, m *membership, epochStart int64) *Task[V] {
	object, _ := c.Objects.Store().Get(key)
	return &Task[V]{
		Key:        key,
		Object:     object,
		Member:     m.name,
		Lease:      m.lease,
		Epoch:      epochStart,
		client:     c.client,
		prefixes:   c.prefixes,
		membership: m,
	}
}

// Members returns the sorted names of all members, or nil if this replica is
// not a member.
func (c *Controller[V]) Members() []string {
	return c.shard.members()
}

// Owns reports whether this replica is a member and owns key.
func (c *Controller[V]) Owns(key string) bool {
	return c.shard.owns(key)
}

// Stats describes a replica's place in the group at one point in time. For the
// work itself, see the Stats of [Controller.Queue].
type Stats struct {
	// Members is the size of the group, or zero if the replica is not a member.
	Members int

	// Owned is the number of objects that the replica owns.
	Owned int

	// Blocked is the number of keys that wait for another member to hand them
	// off. The queue counts them as delayed, and its Snapshot lists them with an
	// error that names the member.
	Blocked int

	// MembershipsLost counts the times that the replica has lost its
	// membership. Leaving at the end of Run does not count.
	MembershipsLost uint64
}

// Stats returns the replica's gauges and counters. It takes time proportional
// to the number of objects.
func (c *Controller[V]) Stats() Stats {
	s := Stats{
		Members:         len(c.Members()),
		Blocked:         c.shard.numBlocked(),
		MembershipsLost: c.shard.membershipsLost.Load(),
	}
	for _, key := range c.Objects.Store().Keys() {
		if c.Owns(key) {
			s.Owned++
		}
	}
	return s
}

// objectChanged returns the keys to enqueue after a change to key's object.
func (c *Controller[V]) objectChanged(key string, _ Object[V]) []string {
	if !c.Owns(key) {
		return nil
	}
	return []string{key}
}

// effectChanged returns the keys to enqueue after a change to key's effect. A
// task is needed only if the effect is now missing or orphaned.
func (c *Controller[V]) effectChanged(key string, _ Object[struct{}]) []string {
	_, hasObject := c.Objects.Store().Get(key)
	_, hasEffect := c.effects.Store().Get(key)
	if !c.Owns(key) || hasObject == hasEffect {
		return nil
	}
	return []string{key}
}

// keys returns every key that has an object or an effect. An effect without an
// object is how a new owner learns of a deletion that was never reconciled.
func (c *Controller[V]) keys() typedqueue.Set[string] {
	return typedqueue.SetOf(slices.Concat(c.Objects.Store().Keys(), c.effects.Store().Keys())...)
}

// priority returns the priority of a key that the replica has gained. Most such
// keys are up to date, and real changes should not wait behind them.
func (c *Controller[V]) priority(key string) int {
	object, hasObject := c.Objects.Store().Get(key)
	effect, hasEffect := c.effects.Store().Get(key)
	if hasObject == hasEffect && effect.Revision >= object.Revision {
		return backgroundPriority
	}
	return 0
}
