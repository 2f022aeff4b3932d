package etcd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	// probeInterval is the time between probes.
	probeInterval = 15 * time.Second

	// probeDuration is how long a probe repeats its read. The last read starts
	// late enough to follow an outage of 25 seconds and the reconnection, yet a
	// longer outage is reported within a minute.
	probeDuration = 33 * time.Second
)

var errRestored = errors.New("etcd was restored or wiped")

// A monitor probes etcd for two things that a watch cannot reveal. During an
// outage, clientv3 reconnects a watch silently and without end. After a restore
// or a wipe, etcd lets a watch wait for a revision that is now in the future.
//
// The watchers of a Controller share one monitor, so a restore ends them all.
type monitor struct {
	client  *clientv3.Client
	key     string                  // the key to read, which need not exist
	history atomic.Pointer[history] // the current one
}

func newMonitor(client *clientv3.Client, key string) *monitor {
	m := &monitor{client: client, key: key}
	m.history.Store(newHistory())
	return m
}

// run probes etcd until ctx is done. It calls report with the error of each
// probe during an outage, and with nil when the outage has ended.
func (m *monitor) run(ctx context.Context, report func(error)) {
	wasDown := false
	for sleep(ctx, probeInterval) == nil {
		err := m.probe(ctx)
		switch {
		case ctx.Err() != nil:
			return
		case errors.Is(err, errRestored):
			// The watchers fail with err, and only a list is a recovery from that.
			wasDown = false
		case err != nil:
			report(err)
			wasDown = true
		case wasDown:
			// Not every success is a recovery: a list can fail while probes succeed.
			report(nil)
			wasDown = false
		}
	}
}

// probe repeats checkPosition until it gets an answer or probeDuration has
// passed. Each read gives up early, so that the next can go to another node.
func (m *monitor) probe(ctx context.Context) error {
	start := time.Now()
	for {
		err := m.checkPosition(ctx)
		if err == nil || errors.Is(err, errRestored) {
			return err
		}

		if time.Since(start) >= probeDuration {
			// If etcd does not respond at all, only ping can name the cause.
			return cmp.Or(ping(ctx, m.client, m.key), err)
		}
		if err := sleep(ctx, retryInterval); err != nil {
			return err
		}
	}
}

// checkPosition reads etcd's position. If that has gone backward, it ends the
// current history, starts another, and returns an error that wraps errRestored.
func (m *monitor) checkPosition(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	// Even on a lagging node, a linearizable read reflects every revision that
	// was known before it was sent. It need not reflect those that came later.
	h := m.history.Load()
	known := h.latest()
	resp, err := m.client.Get(ctx, m.key, clientv3.WithCountOnly())
	if err != nil {
		return fmt.Errorf("etcd: read %q: %w", m.key, err)
	}

	if err := known.checkSuccessor(resp.Header); err != nil {
		err = fmt.Errorf("%v: %w", err, errRestored)
		m.history.CompareAndSwap(h, newHistory())
		h.end(err)
		return err
	}
	h.observe(resp.Header.Revision, resp.Header)
	return nil
}

// A position is how far a cluster is known to have advanced. After a restore,
// writes soon pass the old revision, but only elections raise the Raft term.
type position struct {
	cluster  uint64 // its ID, or zero if unknown
	revision int64

	// terms has the Raft term of each node. A node that has caught up from a
	// snapshot reports an older one than the others until the next write.
	terms map[uint64]uint64
}

// checkSuccessor returns an error if next shows that etcd was restored since p.
func (p position) checkSuccessor(next *etcdserverpb.ResponseHeader) error {
	switch term := p.terms[next.MemberId]; {
	case next.Revision < p.revision:
		return fmt.Errorf("revision went backward from %d to %d", p.revision, next.Revision)
	case next.RaftTerm < term:
		return fmt.Errorf("term went backward from %d to %d", term, next.RaftTerm)
	case p.cluster != 0 && next.ClusterId != p.cluster:
		return fmt.Errorf("cluster ID changed from %x to %x", p.cluster, next.ClusterId)
	}
	return nil
}

// A history is a sequence of positions that only grows. A restore ends it.
type history struct {
	ctx context.Context // done when the history has ended
	end context.CancelCauseFunc

	mu      sync.Mutex
	highest position
}

func newHistory() *history {
	ctx, cancel := context.WithCancelCause(context.Background())
	return &history{ctx: ctx, end: cancel, highest: position{terms: make(map[uint64]uint64)}}
}

// observe records that etcd has reached revision, and what header says about its
// sender.
func (h *history) observe(revision int64, header *etcdserverpb.ResponseHeader) {
	h.mu.Lock()
	defer h.mu.Unlock()

	p, node := &h.highest, header.MemberId
	p.cluster = cmp.Or(p.cluster, header.ClusterId)
	p.revision = max(p.revision, revision)
	p.terms[node] = max(p.terms[node], header.RaftTerm)
}

func (h *history) latest() position {
	h.mu.Lock()
	defer h.mu.Unlock()

	p := h.highest
	p.terms = maps.Clone(p.terms)
	return p
}
