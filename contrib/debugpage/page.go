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

// Page is an http.Handler that shows queues. The zero Page is ready to use. Set the fields before
// the first use. It is safe for concurrent use.
//
// A queue disappears from the page when it has been garbage-collected, which a Page does not
// prevent.
type Page struct {
	Title string        // the heading; "" means "Queues"
	Stuck time.Duration // how long a key is processed before it counts as stuck; 0 means a minute

	// Hosts are the names and IP addresses, without a port, under which the page may be opened. It can
	// always be opened as localhost, or at a loopback address such as 127.0.0.1. All other requests are
	// refused: otherwise any web site could read the page through the browser of a user, with a name of
	// its own that leads to this machine.
	Hosts []string

	mu      sync.Mutex        // guards everything below, and the samples of the entries
	entries map[string]*entry // by name
	start   time.Time         // when Watch was first called; the times of samples count from here
}

// entry is a queue that is watched.
type entry struct {
	name    string
	queue   func() *source // returns nil if the queue has been collected
	samples []sample       // the oldest first
}

// source is a queue of any type.
type source struct {
	anyQueue
	contents func() contents
}

type anyQueue interface {
	Stats() typedqueue.Stats
	ShuttingDown() bool
}

// contents are the keys of a queue at one moment. First in processing are the oldest, and in failing those
// with the most failures.
type contents struct{ processing, ready, waiting, failing keyList }

// keyList is a list of keys. at is nil if only their number is known.
type keyList struct {
	n  int
	at func(i int) keyState
}

// keyState is a key of any type, and what its queue knows about it.
type keyState struct {
	key        any
	time       time.Duration // how long it has been processed, or when it is due
	failures   int
	err        error // the last failure
	processing bool  // only in the list of those that fail
}

// Watch shows q on p under name. To watch a RateLimitingQueue r, pass &r.Queue.
//
// Call Watch before the first use of q, since it sets q.TrackTime. Of keys that were handed out before, the
// page does not know whether they are stuck.
//
// Watch returns an error if name is empty, has more than 256 bytes, or belongs to another queue. A
// name is free again once its queue has been shut down, removed or garbage-collected.
func Watch[T comparable](p *Page, name string, q *typedqueue.Queue[T]) error {
	err := watch(p, name, q, readQueue[T])
	if err == nil && !q.TrackTime {
		q.TrackTime = true
		q.AddAll() // adds nothing, but makes q notice
	}
	return err
}

func readQueue[T comparable](q *typedqueue.Queue[T]) contents {
	s := q.Snapshot()
	slices.SortStableFunc(s.Processing, func(a, b typedqueue.ProcessingItem[T]) int {
		return cmp.Compare(b.Age, a.Age) // an age that is not known is 0, and comes last
	})
	slices.SortStableFunc(s.Failing, func(a, b typedqueue.WaitingItem[T]) int {
		return cmp.Or(cmp.Compare(b.Failures, a.Failures), cmp.Compare(a.DueIn, b.DueIn))
	})
	processing := make(map[T]bool, len(s.Processing))
	for _, p := range s.Processing {
		processing[p.Item] = true
	}
	return contents{
		processing: keyList{len(s.Processing), func(i int) keyState { return keyState{key: s.Processing[i].Item, time: s.Processing[i].Age} }},
		ready:      keyList{len(s.Ready), func(i int) keyState { return keyState{key: s.Ready[i]} }},
		waiting:    listWaiting(s.Waiting, nil),
		failing:    listWaiting(s.Failing, processing),
	}
}

func listWaiting[T comparable](items []typedqueue.WaitingItem[T], processing map[T]bool) keyList {
	return keyList{len(items), func(i int) keyState {
		it := items[i]
		return keyState{it.Item, it.DueIn, it.Failures, it.Err, processing[it.Item]}
	}}
}

// WatchFIFO is Watch for a FIFO or DeltaFIFO. The page shows the pending keys, and how many are
// being processed, but not for how long.
func WatchFIFO[K comparable, T any, Q interface {
	*T
	Keys() []K
	Stats() typedqueue.Stats
	ShuttingDown() bool
}](p *Page, name string, q Q) error {
	return watch(p, name, (*T)(q), func(q *T) contents {
		pending := Q(q).Keys()
		return contents{ready: keyList{len(pending), func(i int) keyState { return keyState{key: pending[i]} }}}
	})
}

// watch adds an entry for q, a queue.
func watch[T any](p *Page, name string, q *T, read func(*T) contents) error {
	if q == nil {
		panic("typedqueue: nil queue")
	}
	if name == "" || len(name) > maxText {
		return fmt.Errorf("typedqueue: a queue name must have 1 to %d bytes, not %d", maxText, len(name))
	}
	weakly := weak.Make(q)
	return p.add(&entry{name: name, queue: func() *source {
		if q := weakly.Value(); q != nil {
			return &source{any(q).(anyQueue), func() contents { return read(q) }}
		}
		return nil
	}})
}

func (p *Page) add(e *entry) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if old := p.entries[e.name]; old != nil {
		if q := old.queue(); q != nil && !q.ShuttingDown() {
			return fmt.Errorf("typedqueue: another queue is called %q", e.name)
		}
	}
	if p.entries == nil {
		p.entries, p.start = make(map[string]*entry), time.Now()
	}
	p.entries[e.name] = e
	return nil
}

// Remove takes the queue called name off the page, if there is one. The queue itself does not
// change.
func (p *Page) Remove(name string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.entries, name)
}

// live is an entry with its queue, which it keeps alive.
type live struct {
	*entry
	source *source
}

// live returns the entries whose queues have not been collected, by name, and forgets the others.
func (p *Page) live() []live {
	p.mu.Lock()
	defer p.mu.Unlock()
	all := make([]live, 0, len(p.entries))
	for name, e := range p.entries {
		if q := e.queue(); q != nil {
			all = append(all, live{e, q})
		} else {
			delete(p.entries, name)
		}
	}
	slices.SortFunc(all, func(a, b live) int { return cmp.Compare(a.name, b.name) })
	return all
}

func (p *Page) stuckAfter() time.Duration { return cmp.Or(p.Stuck, time.Minute) }
