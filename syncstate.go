package typedqueue

import (
	"context"
	"slices"
	"sync"
	"time"
)

// A syncState records how up to date an Informer is. It is the only state that
// the Informer's callers, its reflector and its process loop share, apart from
// the DeltaFIFO and the Store.
type syncState[K comparable, V any] struct {
	mu      sync.Mutex // guards the fields below
	running bool

	// newListeners holds the listeners that have not seen the Store yet.
	newListeners []*listener[K, V]

	// synced reports that every listener has seen this run's initial list.
	// syncs counts how often it has become true, so that a waiter notices even
	// if it is false again by the time the waiter runs.
	synced bool
	syncs  int

	// Calls to the Source are numbered from 1, across runs.
	listStarted   int // the latest call
	listApplied   int // the latest call whose list all listeners have seen
	listRequested int // the latest call that Refresh has asked for

	progress waitList // goroutines waiting for synced or a list number

	// hasWork reports that a listener or a change has arrived since the process
	// loop last waited.
	hasWork    bool
	workWaiter waitList
}

// start records that Run has begun. It reports false if Run is in progress.
func (s *syncState[K, V]) start() bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.running {
		return false
	}
	s.running = true
	return true
}

// stop records that Run has ended, after which the Store goes stale.
func (s *syncState[K, V]) stop() {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.running = false
	s.synced = false
}

// addNewListener registers l for the process loop to subscribe.
func (s *syncState[K, V]) addNewListener(l *listener[K, V]) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.newListeners = append(s.newListeners, l)
	s.synced = false
	s.hasWork = true
	s.workWaiter.signal()
}

// takeNewListener removes and returns the oldest new listener, or nil.
func (s *syncState[K, V]) takeNewListener() *listener[K, V] {
	s.mu.Lock()
	defer s.mu.Unlock()

	if len(s.newListeners) == 0 {
		return nil
	}
	l := s.newListeners[0]
	s.newListeners = slices.Delete(s.newListeners, 0, 1)
	return l
}

// signalWork tells the process loop that the DeltaFIFO has been written to.
func (s *syncState[K, V]) signalWork() {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.hasWork = true
	s.workWaiter.signal()
}

// waitForWork blocks until the process loop may have work, or ctx is done.
func (s *syncState[K, V]) waitForWork(ctx context.Context) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.workWaiter.waitUntil(ctx, &s.mu, func() bool { return s.hasWork })
	s.hasWork = false
}

// markSynced records that all subscribed listeners have seen the initial list.
func (s *syncState[K, V]) markSynced() {
	s.mu.Lock()
	defer s.mu.Unlock()

	if !s.synced && len(s.newListeners) == 0 {
		s.synced = true
		s.syncs++
		s.progress.broadcast()
	}
}

// waitSynced implements Informer.WaitSynced.
func (s *syncState[K, V]) waitSynced(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	before := s.syncs
	if !s.progress.waitUntil(ctx, &s.mu, func() bool { return s.synced || s.syncs > before }) {
		return ctx.Err()
	}
	return nil
}

// markListStarted records that the Source is about to be called.
func (s *syncState[K, V]) markListStarted() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.listStarted++
}

// markListApplied records that all listeners have seen the latest list.
func (s *syncState[K, V]) markListApplied() {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.listApplied = s.listStarted
	s.progress.broadcast()
}

// refresh implements Informer.Refresh.
func (s *syncState[K, V]) refresh(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	// A list that is in progress may predate the caller's writes.
	next := s.listStarted + 1
	if s.listRequested < next {
		s.listRequested = next
		s.progress.broadcast()
	}
	if !s.progress.waitUntil(ctx, &s.mu, func() bool { return s.listApplied >= next }) {
		return ctx.Err()
	}
	return nil
}

// waitNextList blocks until interval has elapsed, Refresh has asked for a new
// list, or ctx is done.
func (s *syncState[K, V]) waitNextList(ctx context.Context, interval time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, interval)
	defer cancel()

	s.mu.Lock()
	defer s.mu.Unlock()
	s.progress.waitUntil(ctx, &s.mu, func() bool { return s.listRequested > s.listStarted })
}
