package typedqueue

import "context"

// A Source lists and watches objects for an [Informer]. It first calls
// sink.Replace with all the objects that exist, and then reports each change
// until it fails or ctx is done. A Source that cannot watch, such as a
// [ListSource], returns nil after Replace and is polled at [Informer.Interval].
//
// An object that is missing from a list counts as deleted. If a list may be
// incomplete, the Source must return an error instead of calling Replace.
// Changes that precede the first Replace of an [Informer.Run] are ignored. Later
// calls in the same run may skip Replace if they resume the watch without a gap.
//
// After an error or a panic, the Source is called again with a backoff that
// grows from about a second to a minute. The backoff resets when the Source
// returns nil or keeps watching for a minute after its list. [RetryAfter]
// replaces the backoff, and [Terminal] stops the Informer.
type Source[V any] func(ctx context.Context, sink Sink[V]) error

// A Sink receives objects from a [Source]. [Store], [FIFO] and [DeltaFIFO]
// implement it.
type Sink[V any] interface {
	// Add reports that obj has been created.
	Add(obj V)

	// Update reports a new version of obj.
	Update(obj V)

	// Delete reports that the object with obj's key has been deleted.
	Delete(obj V)

	// Replace reports that objs are all the objects that exist.
	Replace(objs []V)
}

// ListSource returns a [Source] that polls list, which must return either all
// the objects that exist or an error. It panics if list is nil.
func ListSource[V any](list func(context.Context) ([]V, error)) Source[V] {
	if list == nil {
		panic("typedqueue: nil list function")
	}
	return func(ctx context.Context, sink Sink[V]) error {
		objs, err := list(ctx)
		if err != nil {
			return err
		}
		sink.Replace(objs)
		return nil
	}
}
