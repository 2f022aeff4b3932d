package typedqueue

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
	inf.syncState.addNewListener(&listener[K, V]{handle: h.handle})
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
	handle func(event[K, V])
	pause  func() (resume func()) // pauses the fed queue; nil for a Handler
	resume func()                 // non-nil while the queue is paused
}

// notify delivers ev to l. It returns a *PanicError if that panics.
func (l *listener[K, V]) notify(ev event[K, V]) error {
	return catchPanic(func() { l.handle(ev) })
}

// pauseQueue pauses l's queue, if it has one that l has not paused already.
func (l *listener[K, V]) pauseQueue() {
	if l.pause != nil && l.resume == nil {
		l.resume = l.pause()
	}
}

// resumeQueue undoes pauseQueue.
func (l *listener[K, V]) resumeQueue() {
	if l.resume != nil {
		l.resume()
		l.resume = nil
	}
}
