package etcd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"example.com/typedqueue"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

var errLost = errors.New("typedqueue: the lease of this replica has ended")

// A replica knows which keys it owns, and on which of them it may start to work. It adds keys to
// queue when that changes.
type replica struct {
	client *clientv3.Client
	prefix string // of the members' keys
	name   string // if it is empty, the ID of the lease is the name
	ttl    time.Duration
	queue  *typedqueue.RateLimitingQueue[string]
	jobs   typedqueue.RateLimitingQueue[job]

	lease clientv3.LeaseID // the last one, unless it is known to have ended; only beMember and leave use it

	onError  func(error)
	keys     func() []string      // returns all keys, including those of other replicas
	priority func(key string) int // of a key that the replica takes over

	mu         sync.Mutex      // guards everything below, and the fields of membership that say so
	membership *membership     // nil while it is not a member
	held       map[string]bool // the keys that it is working on
	blocked    map[string]bool // keys that it owns, but that have to wait for another member

	lost   atomic.Uint64 // memberships that ended before run did
	errors series        // that onError has logged
}

// A job is what a replica does besides working on keys.
type job string

const (
	beMember    job = "be a member"
	writeReport job = "report to the other members"
)

// A membership lasts from joining until the lease ends.
type membership struct {
	name    string
	lease   clientv3.LeaseID
	created int64 // the revision at which its key was created
	ctx     context.Context
	end     context.CancelCauseFunc

	view     *view     // guarded by replica.mu
	deadline time.Time // guarded by replica.mu; the lease lasts at least until then
	reported report    // guarded by replica.mu; the last one that was written
	revision int64     // that of the last report; only writeReport uses it
}

// run keeps the replica a member until ctx is done. If its lease ends, it joins again.
func (r *replica) run(ctx context.Context) {
	r.jobs.Limiter = typedqueue.NewItemExponentialFailureRateLimiter[job](50*time.Millisecond, time.Second)
	r.jobs.OnFailure = func(f typedqueue.Failure[job]) { r.onError(f.Err) }
	r.jobs.Add(beMember)
	_ = r.jobs.Run(ctx, 2, func(ctx context.Context, j job) error {
		if j == beMember {
			return r.beMember(ctx)
		}
		return r.writeReport()
	})
	_ = r.leave(context.WithoutCancel(ctx)) // after an error, the lease ends by itself
}

// leave ends the last lease, which also deletes the key of the member.
func (r *replica) leave(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	if r.lease != 0 {
		if _, err := r.client.Revoke(ctx, r.lease); err != nil && !errors.Is(err, rpctypes.ErrLeaseNotFound) {
			return fmt.Errorf("typedqueue: end the last lease: %w", err)
		}
	}
	r.lease = 0
	return nil
}

// beMember joins the members and returns when the membership has ended.
func (r *replica) beMember(ctx context.Context) error {
	if err := reach(ctx, r.client, r.prefix); err != nil {
		return err
	}
	if err := r.leave(ctx); err != nil { // after an outage, etcd renews all leases
		return err
	}
	asked := time.Now() // the lease may have begun then, so do not join if there is little left of it
	joining, cancel := context.WithTimeout(ctx, r.ttl/2)
	defer cancel()
	lease, err := r.client.Grant(joining, int64(math.Ceil(r.ttl.Seconds())))
	if err != nil {
		return fmt.Errorf("typedqueue: get a lease: %w", err)
	}
	r.lease = lease.ID
	ttl := time.Duration(lease.TTL) * time.Second
	m := &membership{name: cmp.Or(r.name, fmt.Sprintf("%016x", int64(lease.ID))), lease: lease.ID, deadline: asked.Add(ttl)}
	m.ctx, m.end = context.WithCancelCause(ctx)
	defer m.end(nil)
	alive, err := r.client.KeepAlive(m.ctx, lease.ID)
	if err != nil {
		return fmt.Errorf("typedqueue: keep the lease alive: %w", err)
	}
	if err := r.join(joining, m); err != nil {
		return err
	}
	r.jobs.Forget(beMember)
	var watching sync.WaitGroup
	watching.Go(func() { m.end(r.followMembers(m)) })
	m.end(r.watchLease(m, alive, ttl))
	watching.Wait()
	if ctx.Err() == nil {
		r.lost.Add(1)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.membership = nil
	return context.Cause(m.ctx)
}

// join creates the key of m. The same transaction reads the keys of all members, so that the
// view begins at the revision at which m joins.
func (r *replica) join(ctx context.Context, m *membership) error {
	r.mu.Lock()
	m.reported = newReport(0, r.held) // calls of an earlier membership may still be running
	r.mu.Unlock()
	key := r.prefix + m.name
	joined, err := r.client.Txn(ctx).
		If(clientv3.Compare(clientv3.CreateRevision(key), "=", 0)).
		Then(clientv3.OpPut(key, m.reported.encode(), clientv3.WithLease(m.lease)), clientv3.OpGet(r.prefix, clientv3.WithPrefix())).
		Commit()
	if err != nil {
		return fmt.Errorf("typedqueue: join the members: %w", err)
	}
	if !joined.Succeeded {
		return fmt.Errorf("typedqueue: join the members: there is a member %q already", m.name)
	}
	m.created, m.revision = joined.Header.Revision, joined.Header.Revision
	r.begin(m, joined.Responses[1].GetResponseRange().Kvs)
	return nil
}

// begin makes m the membership. kvs are the keys of all members.
func (r *replica) begin(m *membership, kvs []*mvccpb.KeyValue) {
	members := map[string]member{}
	for _, kv := range kvs {
		members[strings.TrimPrefix(string(kv.Key), r.prefix)] = newMember(kv.CreateRevision, kv.Value)
	}
	m.view = newView(m.name, m.created, members, placementOf)
	r.mu.Lock()
	r.membership, r.blocked = m, map[string]bool{}
	r.mu.Unlock()
	r.jobs.Add(writeReport) // a key that m reported at first may have been released
	r.addGained(m.name, epoch{owner: func(string) string { return "" }}, m.view.now())
}

// addGained adds the keys that belong to the member name now, and did not before.
func (r *replica) addGained(name string, before, now epoch) {
	for _, key := range r.keys() {
		if now.owner(key) == name && before.owner(key) != name {
			r.queue.AddWithPriority(key, r.priority(key))
		}
	}
}

// followMembers keeps the view up to date. It must not miss a change, so when it returns, the
// membership has to end.
func (r *replica) followMembers(m *membership) error {
	return follow(m.ctx, r.client, r.prefix, m.created, func(events []*clientv3.Event) error {
		return r.apply(m, events)
	})
}

// apply updates the view after changes of the members' keys. It adds the keys that m gains, and
// those that may no longer be blocked.
func (r *replica) apply(m *membership, events []*clientv3.Event) error {
	r.mu.Lock()
	before := m.view.now()
	for _, e := range events {
		name := strings.TrimPrefix(string(e.Kv.Key), r.prefix)
		if e.Type == clientv3.EventTypePut {
			m.view.put(e.Kv.ModRevision, name, newMember(e.Kv.CreateRevision, e.Kv.Value))
		} else {
			m.view.deleted(e.Kv.ModRevision, name)
		}
	}
	now := m.view.now()
	lost := m.view.members[m.name].created != m.created
	blocked := slices.Collect(maps.Keys(r.blocked))
	clear(r.blocked)
	r.mu.Unlock()
	if lost {
		return errLost
	}
	for _, key := range blocked {
		r.queue.AddWithPriority(key, r.priority(key))
	}
	if now.from != before.from {
		r.jobs.Add(writeReport)
		r.addGained(m.name, before, now)
	}
	return nil
}

// watchLease keeps the deadline of m up to date. It ends m when the deadline has passed or the
// lease has ended, which closes alive.
func (r *replica) watchLease(m *membership, alive <-chan *clientv3.LeaseKeepAliveResponse, ttl time.Duration) error {
	end := time.AfterFunc(time.Until(m.deadline), func() { m.end(errLost) })
	defer end.Stop()
	look := time.NewTicker(ttl / 6)
	defer look.Stop()
	for {
		select {
		case _, ok := <-alive:
			if !ok {
				return errLost
			}
		case <-look.C:
			r.lookAtLease(m, ttl/6)
			end.Reset(time.Until(m.deadline))
		}
	}
}

// lookAtLease asks etcd how long the lease of m will last. It counts that time from before the
// request, since the process may be paused before it reads the answer.
func (r *replica) lookAtLease(m *membership, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(m.ctx, timeout)
	defer cancel()
	asked := time.Now()
	lease, err := r.client.TimeToLive(ctx, m.lease)
	if err != nil {
		return
	}
	r.errors.end()
	left := time.Duration(min(lease.TTL, lease.GrantedTTL)) * time.Second // a new leader may grant more once
	r.mu.Lock()
	if deadline := asked.Add(left); deadline.After(m.deadline) {
		m.deadline = deadline
	}
	r.mu.Unlock()
	// This tells the watches the current revision. Otherwise a watch without events for a long time
	// could not resume after a lost connection, because etcd has compacted the last revision it
	// knows.
	_ = r.client.RequestProgress(clientv3.WithRequireLeader(ctx))
}

// writeReport writes a report if the other members need a new one.
func (r *replica) writeReport() error {
	r.mu.Lock()
	m := r.membership
	if m == nil {
		r.mu.Unlock()
		return nil
	}
	next := m.view.report(r.held)
	news := m.view.isNews(m.reported, next)
	r.mu.Unlock()
	if !news {
		return nil
	}
	key := r.prefix + m.name
	written, err := r.client.Txn(m.ctx).
		If(clientv3.Compare(clientv3.ModRevision(key), "=", m.revision)). // so that an older report cannot overwrite this one
		Then(clientv3.OpPut(key, next.encode(), clientv3.WithLease(m.lease))).
		Else(clientv3.OpGet(key)).
		Commit()
	switch {
	case m.ctx.Err() != nil:
		return nil
	case err != nil:
		return fmt.Errorf("typedqueue: report to the members: %w", err)
	case written.Succeeded:
		r.mu.Lock()
		defer r.mu.Unlock()
		m.reported, m.revision = next, written.Header.Revision
		return nil
	}
	if kvs := written.Responses[0].GetResponseRange().Kvs; len(kvs) > 0 && kvs[0].CreateRevision == m.created {
		m.revision = kvs[0].ModRevision // an earlier attempt that returned an error did succeed
		return typedqueue.RequeueAfter(0)
	}
	m.end(errLost)
	return nil
}

// take makes the replica hold key until release, if it may work on it. If it must wait for another
// member, the key is added to the queue again later.
func (r *replica) take(key string) (m *membership, epoch int64, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	m = r.membership
	switch {
	case m == nil || m.ctx.Err() != nil || !m.view.owns(key):
		return nil, 0, false
	case m.expired():
		m.end(errLost)
		return nil, 0, false
	case m.view.blocked(key):
		r.blocked[key] = true
		return nil, 0, false
	}
	r.held[key] = true
	return m, m.view.now().from, true
}

// expired reports whether the lease may have ended. It also asks the wall clock, because the
// monotonic clock stops while a machine is suspended.
func (m *membership) expired() bool {
	now := time.Now()
	return !now.Before(m.deadline) || !now.Round(0).Before(m.deadline.Round(0))
}

func (r *replica) release(key string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.held, key)
	if m := r.membership; m != nil && (!m.view.owns(key) || len(m.reported.Holds) > 0) {
		r.jobs.Add(writeReport)
	}
}

// members returns the names of the members, or nil if the replica is not one.
func (r *replica) members() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.membership == nil {
		return nil
	}
	return slices.Clone(r.membership.view.now().members)
}

// owns reports whether the replica owns key.
func (r *replica) owns(key string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.membership != nil && r.membership.view.owns(key)
}
