package typedqueue

import "slices"

// A Handler receives the changes to the objects of an [Informer]. Any of its
// fields may be nil.
type Handler[K comparable, V any] struct {
	// OnAdd is called for a new object. The initial argument reports whether
	// the object comes from the initial list or predates the Handler.
	OnAdd func(key K, obj V, initial bool)

	// OnUpdate is called for a new version of an object, and on each resync. An
	// object that is deleted and recreated between two lists appears as updated.
	OnUpdate func(key K, old, new V)

	// OnDelete is called for a deleted object, with its last stored version.
	OnDelete func(key K, last V)
}

// AddHandler registers h, before or during Run. It does not block. Run calls
// h.OnAdd for each object that is already in the Store, and then notifies h of
// every later change.
//
// Handlers are called one at a time, with no lock held, after the Store has
// been updated. A slow handler delays the others and may cause intermediate
// versions to be skipped, so slow work belongs in a queue; see [Informer.Feed].
func (inf *Informer[K, V]) AddHandler(h Handler[K, V]) {
	inf.state.addPending(&listener[K, V]{handle: h.handle})
}

func (h Handler[K, V]) handle(ev event[K, V]) {
	switch ev.typ {
	case Added:
		if h.OnAdd != nil {
			h.OnAdd(ev.key, ev.obj, ev.initial)
		}
	case Updated, Sync:
		if h.OnUpdate != nil {
			h.OnUpdate(ev.key, ev.old, ev.obj)
		}
	case Deleted:
		if h.OnDelete != nil {
			h.OnDelete(ev.key, ev.obj)
		}
	}
}

// A FeedTarget is a work queue that an [Informer] can feed. Pointers to [Queue],
// [DelayingQueue] and [RateLimitingQueue] implement it.
type FeedTarget[T comparable] interface {
	// AddWithPriority marks item as needing to be processed.
	AddWithPriority(item T, priority int)

	// Pause suspends delivery until resume is called.
	Pause() (resume func())
}

// backgroundPriority is the priority of objects that are fed to a queue
// although they are not known to have changed.
const backgroundPriority = -1

// Feed adds to q the key of every object that is added, updated or deleted. The
// initial list and resyncs have priority -1, so that real changes, which have
// priority 0, do not wait behind them.
//
// Feed pauses q until the Informer has synced, so a worker never mistakes an
// object that has not been listed yet for a deleted one. The Informer must
// therefore be run, usually through [Runner.Informers]. Feed panics if q is nil.
func (inf *Informer[K, V]) Feed(q FeedTarget[K]) {
	FeedFunc(inf, q, func(key K, _ V) []K { return []K{key} })
}

// FeedFunc is like [Informer.Feed], but adds the items that itemsFunc returns
// for an object, such as the name of its owner. For an update, it adds the
// items of both the old and the new version. It panics if an argument is nil.
func FeedFunc[T, K comparable, V any](inf *Informer[K, V], q FeedTarget[T], itemsFunc func(key K, obj V) []T) {
	switch {
	case inf == nil:
		panic("typedqueue: nil informer")
	case q == nil:
		panic("typedqueue: nil queue")
	case itemsFunc == nil:
		panic("typedqueue: nil function")
	}

	handle := func(ev event[K, V]) {
		items := itemsFunc(ev.key, ev.obj)
		if ev.typ == Updated {
			if oldItems := itemsFunc(ev.key, ev.old); !slices.Equal(oldItems, items) {
				items = slices.Concat(oldItems, items)
			}
		}

		priority := 0
		if ev.initial || ev.typ == Sync {
			priority = backgroundPriority
		}
		for _, item := range items {
			q.AddWithPriority(item, priority)
		}
	}

	l := &listener[K, V]{handle: handle, queue: q}
	l.pauseQueue()
	inf.state.addPending(l)
}

// An event is a change that an Informer has applied to its Store.
type event[K comparable, V any] struct {
	typ     DeltaType // Added, Updated, Deleted or Sync
	key     K
	obj     V
	old     V    // for Updated and Sync
	initial bool // for Added
}

// A listener is a Handler or a fed queue that is registered with an Informer.
type listener[K comparable, V any] struct {
	handle  func(event[K, V])
	queue   interface{ Pause() (resume func()) } // nil for a Handler
	resumes []func()                             // non-empty while queue is paused
}

// notify delivers ev to l. It returns a *PanicError if that panics.
func (l *listener[K, V]) notify(ev event[K, V]) error {
	return catchPanic(func() { l.handle(ev) })
}

// pauseQueue pauses l's queue, if it has one that l has not paused already.
func (l *listener[K, V]) pauseQueue() {
	if l.queue == nil || len(l.resumes) > 0 {
		return
	}
	l.resumes = append(l.resumes, l.queue.Pause())

	// The Informer may never sync, which must not keep a Runner from shutting
	// down. This is in addition to Pause, which an embedding type may override.
	if q, ok := l.queue.(interface{ pauseIndefinitely() func() }); ok {
		l.resumes = append(l.resumes, q.pauseIndefinitely())
	}
}

// resumeQueue undoes pauseQueue.
func (l *listener[K, V]) resumeQueue() {
	for _, resume := range l.resumes {
		resume()
	}
	l.resumes = nil
}
