package etcd

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/typedqueue"
)

// Reasons why a membership ends.
var (
	errLeaseExpired  = errors.New("typedqueue: etcd lease was not renewed in time")
	errRecordDeleted = errors.New("typedqueue: member record was deleted")
)

// Reasons why a key cannot be acquired.
var (
	errNotMember = errors.New("typedqueue: replica is not a member")
	errNotOwner  = errors.New("typedqueue: key is owned by another replica")
	errBlocked   = errors.New("typedqueue: key has not been handed off yet")
)

// A membership lasts from joining the group until leaving it or losing the lease.
type membership struct {
	name    string
	lease   clientv3.LeaseID
	joinRev int64 // the revision at which the member record was created

	// ctx is done when the membership has ended; see replica.end.
	ctx    context.Context
	cancel context.CancelCauseFunc

	// reportDue signals that a new report may be needed. Its capacity is one.
	reportDue chan struct{}

	// lastReport is the latest report that etcd has confirmed. After the join,
	// only coordinator.writeReport uses it.
	lastReport report

	// reportRev is the latest known revision of the member record. Reports and
	// commits are conditional on it.
	reportRev atomic.Int64

	// These are guarded by replica.mu.
	view     *view
	deadline time.Time // the lease is known to last until then
}

func (m *membership) requestReport() {
	select {
	case m.reportDue <- struct{}{}:
	default:
	}
}

// A replica applies the handoff protocol to a queue: it enqueues the keys that
// it gains, decides whether a worker may start on a key, and pauses the queue
// while it is not a member. It does no I/O; a coordinator connects it to etcd.
type replica struct {
	queue    *typedqueue.RateLimitingQueue[string]
	keys     func() typedqueue.Set[string] // all keys, whoever owns them
	priority func(key string) int          // for a key that has been gained

	membershipsLost atomic.Uint64 // Stats.Lost

	// mu guards the fields below. It is locked before the queue's own mutex.
	mu      sync.Mutex
	current *membership            // nil while not a member
	resume  func()                 // ends the pause that lasts while current is nil
	held    typedqueue.Set[string] // keys with a task, even of an earlier membership
	blocked typedqueue.Set[string] // keys removed from the queue until their handoff
}

func newReplica(
	queue *typedqueue.RateLimitingQueue[string],
	keys func() typedqueue.Set[string],
	priority func(key string) int,
) *replica {
	return &replica{
		queue:    queue,
		keys:     keys,
		priority: priority,
		resume:   queue.Pause(),
		held:     typedqueue.SetOf[string](),
		blocked:  typedqueue.SetOf[string](),
	}
}

// acquire marks key, which a worker has dequeued, as held until release. It
// returns the membership and the epoch under which the task runs.
//
// If key is blocked or not owned, acquire cancels it in the queue, so that the
// attempt counts as neither a success nor a failure. Doing so under r.mu ensures
// that it cannot cancel the Add that follows a later change to the view.
func (r *replica) acquire(key string) (m *membership, epoch int64, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	m = r.current
	switch {
	case m == nil:
		return nil, 0, errNotMember
	case hasPassed(m.deadline):
		// After the process was suspended, workers may run before timers do.
		r.endLocked(m, errLeaseExpired)
		return nil, 0, errNotMember
	case !m.view.owns(key):
		r.queue.Cancel(key)
		return nil, 0, errNotOwner
	case m.view.blocked(key):
		r.queue.Cancel(key)
		r.blocked.Insert(key)
		return nil, 0, errBlocked
	}
	r.held.Insert(key)
	return m, m.view.currentEpoch().start, nil
}

// hasPassed reports whether deadline has passed by either the monotonic or the
// wall clock. The former may stop while the machine is asleep.
func hasPassed(deadline time.Time) bool {
	return time.Until(deadline) <= 0 || time.Until(deadline.Round(0)) <= 0
}

// release undoes acquire.
func (r *replica) release(key string) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.held.Delete(key)
	if m := r.current; m != nil && !m.view.owns(key) {
		m.requestReport() // the new owner is waiting
	}
}

// begin makes m the current membership, resumes the queue and enqueues all the
// keys that m owns.
func (r *replica) begin(m *membership) {
	r.mu.Lock()
	r.current = m
	r.resume()
	first := m.view.currentEpoch()
	r.mu.Unlock()

	m.requestReport() // keys may have been released since initialReport
	r.enqueueGained(m.name, newPlacement(nil), first.ownerOf)
}

// end ends m and pauses the queue. It has no effect if m has already ended.
func (r *replica) end(m *membership, cause error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.endLocked(m, cause)
}

func (r *replica) endLocked(m *membership, cause error) {
	if r.current != m {
		return
	}

	// Pause before canceling the tasks, so that their workers dequeue no more.
	r.current = nil
	r.resume = r.queue.Pause()
	m.cancel(cause)

	// Blocked keys are unfinished work too, and should show in the backlog.
	for key := range r.blocked {
		r.enqueue(key)
	}
	clear(r.blocked)
}

// apply updates m's view, and enqueues the keys that c unblocks or moves to m.
func (r *replica) apply(m *membership, c change) {
	if c.deleted && c.name == m.name {
		r.end(m, errRecordDeleted)
		return
	}

	r.mu.Lock()
	before := m.view.currentEpoch()
	m.view.apply(c)
	after := m.view.currentEpoch()
	r.unblockLocked(m.view)
	r.mu.Unlock()

	if after.start != before.start {
		m.requestReport()
		r.enqueueGained(m.name, before.ownerOf, after.ownerOf)
	}
}

// unblockLocked enqueues the blocked keys that have been handed off, and forgets
// those that have moved on to another member.
func (r *replica) unblockLocked(v *view) {
	for key := range r.blocked {
		switch {
		case !v.owns(key):
			r.blocked.Delete(key)
		case !v.blocked(key):
			r.blocked.Delete(key)
			r.enqueue(key)
		}
	}
}

// enqueueGained enqueues the keys that have moved to the named member. It visits
// every key, so it runs without r.mu.
func (r *replica) enqueueGained(name string, before, after placement) {
	for key := range r.keys() {
		if before(key) != name && after(key) == name {
			r.enqueue(key)
		}
	}
}

func (r *replica) enqueue(key string) {
	r.queue.AddWithPriority(key, r.priority(key))
}

// initialReport returns the report to join with. It lists the keys whose tasks
// have outlived an earlier membership.
func (r *replica) initialReport() report {
	r.mu.Lock()
	defer r.mu.Unlock()
	return newReport(0, r.held)
}

// nextReport returns m's current report, and whether it must replace last.
func (r *replica) nextReport(m *membership, last report) (next report, changed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return m.view.nextReport(last, r.held)
}

// extendDeadline records that m's lease lasts at least until deadline.
func (r *replica) extendDeadline(m *membership, deadline time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if deadline.After(m.deadline) {
		m.deadline = deadline
	}
}

// timeToLive returns how much longer m's lease is known to last.
func (r *replica) timeToLive(m *membership) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	return time.Until(m.deadline)
}

func (r *replica) members() []string {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.current == nil {
		return nil
	}
	return slices.Clone(r.current.view.currentEpoch().members)
}

func (r *replica) owns(key string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.current != nil && r.current.view.owns(key)
}

func (r *replica) numBlocked() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.blocked.Len()
}
