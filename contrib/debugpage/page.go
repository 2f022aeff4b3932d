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

// A Page is an HTTP handler that shows the queues registered with [Watch] and
// [WatchFIFO]. It does not keep them alive: a queue that is garbage collected
// disappears from the page.
//
// The zero value is ready to use. A Page is safe for concurrent use, but its
// fields must be set before first use.
type Page struct {
	// Title is the heading of the page. If empty, "Queues" is used.
	Title string

	// Stuck is how long an attempt may run before its item is reported as
	// stuck. Zero or less means one minute.
	Stuck time.Duration

	// Hosts lists the names and IP addresses, without ports, that are accepted
	// in a request's Host header. "localhost" and loopback addresses are always
	// accepted. Rejecting all others prevents DNS rebinding, by which any web
	// site could read the page through a visitor's browser.
	Hosts []string

	mu     sync.Mutex
	queues map[string]*registration // by name
}

// A registration is a Page's record of one queue.
type registration struct {
	name    string
	source  func() source // returns nil once the queue is garbage collected
	history history
}

// Watch adds q to p under the given name. For a DelayingQueue or a
// RateLimitingQueue, pass the address of its embedded Queue. Watch sets
// q.TrackTime, so it must be called before q is first used.
//
// Watch returns an error if name is empty, is longer than 256 bytes, or is in
// use. A name can be reused once its queue has been shut down, removed or
// garbage collected. Watch panics if q is nil.
func Watch[T comparable](p *Page, name string, q *typedqueue.Queue[T]) error {
	adapt := func(q *typedqueue.Queue[T]) source { return queueSource[T]{Queue: q} }
	if err := p.register(name, weakSource(q, adapt)); err != nil {
		return err
	}

	// A queue that already tracks time may be in use, so avoid a racy write.
	if !q.TrackTime {
		q.TrackTime = true
	}
	return nil
}

// FIFO is a constraint satisfied by pointers to [typedqueue.FIFO] and
// [typedqueue.DeltaFIFO]. K is the key type, and Q is the type pointed to.
type FIFO[K comparable, Q any] interface {
	*Q
	Keys() []K
	Stats() typedqueue.Stats
	ShuttingDown() bool
}

// WatchFIFO is like [Watch] for a FIFO or DeltaFIFO, and may be called at any
// time. The page lists the pending keys, but only counts those that are
// processing, failing or postponed.
func WatchFIFO[K comparable, Q any, P FIFO[K, Q]](p *Page, name string, q P) error {
	adapt := func(q *Q) source { return fifoSource[K]{monitored: P(q), keys: P(q).Keys} }
	return p.register(name, weakSource((*Q)(q), adapt))
}

// Remove removes the named queue from the page, if it is present. The queue
// itself is not affected.
func (p *Page) Remove(name string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.queues, name)
}

// weakSource returns a function that returns adapt(q), or nil once q has been
// garbage collected.
func weakSource[Q any](q *Q, adapt func(*Q) source) func() source {
	if q == nil {
		panic("typedqueue: nil queue")
	}

	ref := weak.Make(q)
	return func() source {
		if q := ref.Value(); q != nil {
			return adapt(q)
		}
		return nil
	}
}

func (p *Page) register(name string, src func() source) error {
	if name == "" || len(name) > maxTextBytes {
		return fmt.Errorf("typedqueue: queue name has %d bytes, want 1 to %d", len(name), maxTextBytes)
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	if previous, ok := p.queues[name]; ok {
		if q := previous.source(); q != nil && !q.ShuttingDown() {
			return fmt.Errorf("typedqueue: queue name %q is already in use", name)
		}
	}
	if p.queues == nil {
		p.queues = make(map[string]*registration)
	}
	p.queues[name] = &registration{name: name, source: src}
	return nil
}

// registrations returns the registered queues, sorted by name. It removes those
// that have been garbage collected.
func (p *Page) registrations() []*registration {
	p.mu.Lock()
	defer p.mu.Unlock()

	var regs []*registration
	for name, reg := range p.queues {
		if reg.source() == nil {
			delete(p.queues, name)
			continue
		}
		regs = append(regs, reg)
	}
	slices.SortFunc(regs, func(a, b *registration) int { return cmp.Compare(a.name, b.name) })
	return regs
}

func (p *Page) stuckAfter() time.Duration {
	if p.Stuck <= 0 {
		return time.Minute
	}
	return p.Stuck
}
