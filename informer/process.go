package informer

import (
	"context"

	"example.com/typedqueue"
)

// This file contains the process loop, which takes changes from the DeltaFIFO to
// the Store and the listeners.

// processLoop applies the changes in fifo until ctx is done. It subscribes new
// listeners between changes, so that each of them sees a consistent Store
// followed by exactly the later changes.
func (inf *Informer[K, V]) processLoop(ctx context.Context, fifo *typedqueue.DeltaFIFO[K, V]) {
	for ctx.Err() == nil {
		if l := inf.state.firstUnsubscribed(); l != nil {
			inf.subscribe(ctx, l)
			continue
		}
		if fifo.HasSynced() {
			inf.state.markSynced()
		}

		// Blocking in Pop would miss new listeners and an empty initial list.
		if fifo.Len() == 0 {
			inf.state.waitForWork(ctx)
			continue
		}
		fifo.Pop(ctx, inf.handleDeltas) // fails only if ctx is done
	}
}

// subscribe replays the contents of the Store to l, until ctx is done.
func (inf *Informer[K, V]) subscribe(ctx context.Context, l *listener[K, V]) {
	l.subscribed = true
	for key, obj := range inf.store.All() {
		if ctx.Err() != nil {
			return
		}
		l.notify(event[K, V]{typ: typedqueue.Added, key: key, obj: obj, initial: true})
	}
}

// handleDeltas applies the changes of one key to the Store, and notifies the
// listeners after each.
func (inf *Informer[K, V]) handleDeltas(key K, deltas typedqueue.Deltas[V], initial bool) error {
	for _, d := range deltas {
		if d.Type == typedqueue.Deleted {
			initial = false // what follows is a new object
		}
		if ev, ok := inf.apply(key, d, initial); ok {
			for _, l := range inf.state.currentListeners() {
				l.notify(ev)
			}
		}
	}
	return nil
}

// apply applies d to the Store and returns the resulting event, if any.
func (inf *Informer[K, V]) apply(key K, d typedqueue.Delta[V], initial bool) (ev event[K, V], ok bool) {
	old, exists := inf.store.Get(key)
	switch {
	case d.Type == typedqueue.Deleted:
		inf.store.DeleteKey(key)
		return event[K, V]{typ: typedqueue.Deleted, key: key, old: old, obj: d.Object}, exists
	case !exists:
		inf.store.Add(d.Object)
		return event[K, V]{typ: typedqueue.Added, key: key, obj: d.Object, initial: initial}, true
	case d.Type == typedqueue.Sync:
		return event[K, V]{typ: typedqueue.Sync, key: key, old: old, obj: old}, true
	case inf.Equal != nil && inf.Equal(old, d.Object):
		return ev, false
	default:
		inf.store.Update(d.Object)
		return event[K, V]{typ: typedqueue.Updated, key: key, old: old, obj: d.Object}, true
	}
}
