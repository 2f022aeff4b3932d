package typedqueue

import "slices"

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

// Feed adds to q the key of every object that is added, updated or deleted. New
// objects in the initial list have priority -1, and so do resyncs, so that real
// changes, which have priority 0, do not wait behind them.
//
// Feed pauses q until the Informer has synced, so that workers do not mistake
// an empty Store for the deletion of every object. The Informer must therefore
// be run, usually through [Runner.Informers]. Feed panics if q is nil.
//
// After that, each Store still lags its Source, independently of any other.
// Before destroying something because an object is missing, confirm its absence
// with [Informer.Refresh] or with the Source itself.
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
		panic("typedqueue: nil items function")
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

	l := &listener[K, V]{
		handle: handle,
		pause:  func() func() { return pauseForSync(q) },
	}
	l.pauseQueue()
	inf.syncState.addNewListener(l)
}

// A prerequisiteAdder is one of this package's work queues, or embeds one.
type prerequisiteAdder interface {
	addPrerequisite() (release func())
}

// pauseForSync pauses q while an Informer syncs. Since that may never happen,
// it also declares the sync a prerequisite if q supports that. It calls Pause
// either way, because a type that embeds a Queue may have overridden it.
func pauseForSync[T comparable](q FeedTarget[T]) (resume func()) {
	unpause := q.Pause()
	adder, ok := q.(prerequisiteAdder)
	if !ok {
		return unpause
	}

	release := adder.addPrerequisite()
	return func() {
		unpause()
		release()
	}
}
