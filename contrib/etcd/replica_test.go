package etcd

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"example.com/typedqueue"
)

// In these tests, "self" joins an empty group and "peer" may join after it.
const (
	selfJoinRev = 10
	peerJoinRev = 11
)

// While both are members, each owns one of these keys.
var (
	selfKey = keyOwnedBy("self")
	peerKey = keyOwnedBy("peer")
)

func keyOwnedBy(name string) string {
	for _, key := range numbered("key", 100) {
		if OwnerOf(key, []string{"self", "peer"}) == name {
			return key
		}
	}
	panic("no key for " + name)
}

func newTestReplica() *replica {
	keys := func() typedqueue.Set[string] { return typedqueue.SetOf(selfKey, peerKey) }
	priority := func(string) int { return backgroundPriority }
	return newReplica(new(typedqueue.RateLimitingQueue[string]), keys, priority)
}

// joinAlone makes r the only member.
func joinAlone(t *testing.T, r *replica) *membership {
	members := map[string]memberRecord{"self": {joinRev: selfJoinRev}}
	m := &membership{
		name:      "self",
		joinRev:   selfJoinRev,
		reportDue: make(chan struct{}, 1),
		view:      newView("self", members, newPlacement),
		deadline:  time.Now().Add(time.Hour),
	}
	m.ctx, m.cancel = context.WithCancelCause(t.Context())
	r.begin(m)
	return m
}

// peerReport returns the change in which the peer reports holding keys.
func peerReport(revision int64, keys ...string) change {
	value := newReport(peerJoinRev, typedqueue.SetOf(keys...)).encode()
	return change{revision: revision, name: "peer", record: parseMemberRecord(peerJoinRev, []byte(value))}
}

// checkDequeued empties r's queue and checks what it delivered, in any order.
func checkDequeued(t *testing.T, r *replica, want ...string) {
	t.Helper()
	got := typedqueue.SetOf[string]()
	for key, ok := r.queue.TryGet(); ok; key, ok = r.queue.TryGet() {
		got.Insert(key)
		r.queue.Done(key)
	}
	if diff := cmp.Diff(typedqueue.SetOf(want...), got); diff != "" {
		t.Errorf("dequeued keys (-want +got):\n%s", diff)
	}
}

func checkAcquire(t *testing.T, r *replica, key string, want error) {
	t.Helper()
	if _, _, err := r.acquire(key); !errors.Is(err, want) {
		t.Fatalf("acquire(%q) = %v, want %v", key, err, want)
	}
}

func TestQueueIsPausedWithoutMembership(t *testing.T) {
	r := newTestReplica()
	checkPaused := func(when string, want bool) {
		t.Helper()
		if got := r.queue.Stats().Paused; got != want {
			t.Errorf("%s: Paused = %t, want %t", when, got, want)
		}
	}
	checkPaused("before joining", true)

	first := joinAlone(t, r)
	checkPaused("after joining", false)

	r.end(first, errLeaseExpired)
	checkPaused("after losing the lease", true)

	joinAlone(t, r)
	checkPaused("after rejoining", false)

	r.end(first, errLeaseExpired)
	checkPaused("after ending the old membership again", false)
}

func TestReplicaEnqueuesGainedKeys(t *testing.T) {
	r := newTestReplica()
	m := joinAlone(t, r)
	checkDequeued(t, r, selfKey, peerKey)

	r.apply(m, peerReport(peerJoinRev))
	checkDequeued(t, r)

	r.apply(m, change{revision: peerJoinRev + 1, name: "peer", deleted: true})
	checkDequeued(t, r, peerKey)

	r.end(m, errLeaseExpired)
	joinAlone(t, r)
	checkDequeued(t, r, selfKey, peerKey)
}

func TestBlockedKeyIsEnqueuedAfterHandoff(t *testing.T) {
	r := newTestReplica()
	m := joinAlone(t, r)
	r.apply(m, peerReport(peerJoinRev, selfKey))
	checkAcquire(t, r, selfKey, errBlocked)
	checkDequeued(t, r, peerKey)

	r.apply(m, peerReport(peerJoinRev+1))
	checkDequeued(t, r, selfKey)
	if _, epoch, err := r.acquire(selfKey); epoch != peerJoinRev || err != nil {
		t.Errorf("acquire = epoch %d, %v; want epoch %d, nil", epoch, err, peerJoinRev)
	}
}

func TestBlockedKeyReturnsToBacklogWhenMembershipEnds(t *testing.T) {
	r := newTestReplica()
	m := joinAlone(t, r)
	r.apply(m, peerReport(peerJoinRev, selfKey))
	checkAcquire(t, r, selfKey, errBlocked)
	checkDequeued(t, r, peerKey)

	r.end(m, errLeaseExpired)
	if ready, blocked := r.queue.Len(), r.numBlocked(); ready != 1 || blocked != 0 {
		t.Errorf("%d keys are ready and %d blocked, want 1 and 0", ready, blocked)
	}
}

func TestChangesOvertakeGainedAndUnblockedKeys(t *testing.T) {
	r := newTestReplica()
	m := joinAlone(t, r)
	r.apply(m, peerReport(peerJoinRev, selfKey))
	checkAcquire(t, r, selfKey, errBlocked)
	r.apply(m, peerReport(peerJoinRev+1))

	const want = "changed"
	r.queue.Add(want)
	if got, _ := r.queue.TryGet(); got != want {
		t.Errorf("first key = %q, want %q", got, want)
	}
}

func TestMalformedReportBlocksKeys(t *testing.T) {
	r := newTestReplica()
	m := joinAlone(t, r)
	peer := parseMemberRecord(peerJoinRev, []byte("not JSON"))
	r.apply(m, change{revision: peerJoinRev, name: "peer", record: peer})
	checkAcquire(t, r, selfKey, errBlocked)
}

func TestPassedDeadlineEndsMembership(t *testing.T) {
	past := time.Now().Add(-time.Second)
	deadlines := map[string]time.Time{"both clocks": past, "wall clock": past.Round(0)}
	for name, deadline := range deadlines {
		t.Run(name, func(t *testing.T) {
			r := newTestReplica()
			m := joinAlone(t, r)
			m.deadline = deadline
			checkAcquire(t, r, selfKey, errNotMember)
			if got := context.Cause(m.ctx); !errors.Is(got, errLeaseExpired) {
				t.Errorf("membership ended with %v, want %v", got, errLeaseExpired)
			}

			// A late confirmation does not revive it.
			r.extendDeadline(m, time.Now().Add(time.Hour))
			checkAcquire(t, r, selfKey, errNotMember)
		})
	}
}

func TestDeletedMemberRecordEndsMembership(t *testing.T) {
	r := newTestReplica()
	m := joinAlone(t, r)
	r.apply(m, change{revision: selfJoinRev + 1, name: "self", deleted: true})
	if got := context.Cause(m.ctx); !errors.Is(got, errRecordDeleted) {
		t.Errorf("membership ended with %v, want %v", got, errRecordDeleted)
	}
}

func TestReplicaReportsMovedKeyUntilReleased(t *testing.T) {
	r := newTestReplica()
	m := joinAlone(t, r)
	published := []report{r.initialReport()}
	publishIfDue := func() {
		select {
		case <-m.reportDue:
			if next, changed := r.nextReport(m, published[len(published)-1]); changed {
				published = append(published, next)
			}
		default:
		}
	}

	checkAcquire(t, r, peerKey, nil)
	publishIfDue() // nothing to report: self still owns the key

	r.apply(m, peerReport(peerJoinRev))
	publishIfDue()

	m.requestReport()
	publishIfDue() // nothing has changed

	r.release(peerKey)
	publishIfDue()

	want := []report{
		{},
		{Seen: peerJoinRev, Holds: [][]byte{[]byte(peerKey)}},
		{Seen: peerJoinRev},
	}
	if diff := cmp.Diff(want, published); diff != "" {
		t.Errorf("reports (-want +got):\n%s", diff)
	}
}
