package debugpage

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"time"
	"weak"

	"example.com/typedqueue"
)

// A request turns each queue into a response in these steps:
//
//	watchedQueue  page.go     a weak reference to the queue, and its history
//	queueAdapter  adapter.go  the queue itself, with its item type erased
//	observation   history.go  its current Stats and its recent samples
//	queueReport   report.go   its rates and its problems
//	report        report.go   all selected queues; the JSON response
//	pageView      view.go     the report as page.html displays it
//
// Items are read only if they may be shown. The adapter then copies them into
// a snapshot, and list.go filters and formats them as itemReports.

// A Page is an HTTP handler that shows the queues registered with [Watch] and
// [WatchFIFO]. It does not keep them alive: a queue that is garbage collected
// disappears from the page.
//
// The zero value is ready to use. A Page is safe for concurrent use, but its
// fields must be set before first use.
type Page struct {
	// Title is the heading of the page. If empty, "Queues" is used.
	Title string

	// StuckAfter is how long an attempt may run before its item is reported as
	// stuck. Zero or less means one minute.
	StuckAfter time.Duration

	// Hosts lists the names and IP addresses, without ports, that are accepted
	// in a request's Host header. "localhost" and loopback addresses are always
	// accepted. Rejecting all others prevents DNS rebinding, by which any web
	// site could read the page through a visitor's browser.
	Hosts []string

	mu     sync.Mutex
	queues map[string]*watchedQueue // by name
}

// A watchedQueue is a Page's record of one queue.
type watchedQueue struct {
	name    string
	adapter func() queueAdapter // returns nil once the queue is garbage collected
	history history
}

// Watch adds q to p under the given name. For a DelayingQueue or a
// RateLimitingQueue, pass the address of its embedded Queue.
//
// Unless q already tracks time, through TrackTime, OnGet or OnDone, Watch sets
// q.TrackTime and must be called before q is first used.
//
// Watch returns an error if name is empty, is longer than 256 bytes, or is in
// use. A name can be reused once its queue has been shut down, removed or
// garbage collected. Watch panics if q is nil.
func Watch[T comparable](p *Page, name string, q *typedqueue.Queue[T]) error {
	adapt := func(q *typedqueue.Queue[T]) queueAdapter { return workQueueAdapter[T]{Queue: q} }
	if err := p.register(name, weakAdapter(q, adapt)); err != nil {
		return err
	}

	// A queue that already tracks time may be in use, so avoid a racy write.
	if !q.TrackTime && q.OnGet == nil && q.OnDone == nil {
		q.TrackTime = true
	}
	return nil
}

// QueuePointer is the constraint on the queue passed to [WatchFIFO]. Pointers to
// [typedqueue.FIFO] and [typedqueue.DeltaFIFO] satisfy it, and so can an adapter
// for another kind of queue. K is the key type. Q is the type pointed to, which
// is needed to make a weak pointer. Both are inferred.
type QueuePointer[K comparable, Q any] interface {
	*Q

	// Keys returns the pending keys, those that are ready first, or nil if the
	// queue cannot identify them.
	Keys() []K

	Stats() typedqueue.Stats
	ShuttingDown() bool
}

// WatchFIFO is like [Watch] for a FIFO or DeltaFIFO, and may be called at any
// time. The page lists the pending keys, but only counts those that are
// processing, failing or postponed.
func WatchFIFO[K comparable, Q any, P QueuePointer[K, Q]](p *Page, name string, q P) error {
	adapt := func(q *Q) queueAdapter { return fifoAdapter[K]{fifo: P(q)} }
	return p.register(name, weakAdapter((*Q)(q), adapt))
}

// Remove removes the named queue from the page, if it is present. The queue
// itself is not affected.
func (p *Page) Remove(name string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.queues, name)
}

// weakAdapter returns a function that returns adapt(q), or nil once q has been
// garbage collected.
func weakAdapter[Q any](q *Q, adapt func(*Q) queueAdapter) func() queueAdapter {
	if q == nil {
		panic("typedqueue: nil queue")
	}

	ref := weak.Make(q)
	return func() queueAdapter {
		if q := ref.Value(); q != nil {
			return adapt(q)
		}
		return nil
	}
}

func (p *Page) register(name string, adapter func() queueAdapter) error {
	if name == "" || len(name) > maxTextBytes {
		return fmt.Errorf("typedqueue: queue name has %d bytes, want 1 to %d", len(name), maxTextBytes)
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	if previous, ok := p.queues[name]; ok {
		if q := previous.adapter(); q != nil && !q.ShuttingDown() {
			return fmt.Errorf("typedqueue: queue name %q is already in use", name)
		}
	}
	if p.queues == nil {
		p.queues = make(map[string]*watchedQueue)
	}
	p.queues[name] = &watchedQueue{name: name, adapter: adapter}
	return nil
}

// watchedQueues returns the registered queues, sorted by name. It removes those
// that have been garbage collected.
func (p *Page) watchedQueues() []*watchedQueue {
	p.mu.Lock()
	defer p.mu.Unlock()

	var queues []*watchedQueue
	for name, watched := range p.queues {
		if watched.adapter() == nil {
			delete(p.queues, name)
			continue
		}
		queues = append(queues, watched)
	}
	slices.SortFunc(queues, func(a, b *watchedQueue) int { return cmp.Compare(a.name, b.name) })
	return queues
}

func (p *Page) stuckAfter() time.Duration {
	if p.StuckAfter <= 0 {
		return time.Minute
	}
	return p.StuckAfter
}
