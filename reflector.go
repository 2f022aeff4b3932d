package typedqueue

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
)

// A Source lists and watches objects for an [Informer]. It first calls
// sink.Replace with all the objects that exist, and then reports each change
// until it fails or ctx is done. A Source that cannot watch, such as a
// [ListSource], returns nil after Replace and is polled at [Informer.Interval].
//
// An object that is missing from a list counts as deleted. If a list may be
// incomplete, the Source must return an error instead of calling Replace.
// Changes that precede the first Replace of an [Informer.Run] are ignored.
//
// Every call starts with a list, and one that returns nil without it has failed.
// A Source that can resume a broken watch should do so itself, and return only
// when it has to list again.
//
// After an error or a panic, the Source is called again with a backoff that
// grows from about a second to a minute. The backoff resets when the Source
// returns nil or keeps watching for a minute after its list. [RetryAfter]
// replaces the backoff, [Terminal] stops the Informer, and [RequeueAfter] is an
// ordinary error.
type Source[V any] func(ctx context.Context, sink Sink[V]) error

// A Sink receives objects from a [Source]. [Store], [FIFO] and [DeltaFIFO]
// implement it.
type Sink[V any] interface {
	// Add reports that obj has been created.
	Add(obj V)

	// Update reports a new version of obj.
	Update(obj V)

	// Delete reports that an object has been deleted, and that obj was its
	// final state. A Source that knows only the key may pass an object with
	// nothing else set. To have handlers see the stored version instead, assert
	// that the Sink has a DeleteKey method, as all those of this package do.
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

const (
	defaultPollInterval = time.Second

	// The backoff of a failing Source. With jitter it reaches one minute.
	sourceBaseBackoff = time.Second
	sourceMaxBackoff  = 40 * time.Second
	sourceJitter      = 0.5

	// minHealthyWatch is how long a Source must keep working after its list to
	// reset the backoff. The list alone is not enough: a Source whose watch
	// always fails would relist every second.
	minHealthyWatch = time.Minute
)

var errNoList = errors.New("typedqueue: source returned without calling Replace")

// A reflector calls a Source for the duration of one Informer.Run, and records
// what it reports in a DeltaFIFO. It is the Sink that the Source writes to.
type reflector[K comparable, V any] struct {
	source   Source[V]
	interval time.Duration
	onError  func(error)
	logger   *slog.Logger
	fifo     *DeltaFIFO[K, V]
	state    *informerState[K, V]

	hasListed atomic.Bool // Replace has been called
	failing   atomic.Bool // a failure has been logged, but no recovery yet

	// mu guards listedAt, since a Source may write from any goroutine.
	mu       sync.Mutex
	listedAt instant // first Replace of the current call, or zero
}

func newReflector[K comparable, V any](inf *Informer[K, V], fifo *DeltaFIFO[K, V]) *reflector[K, V] {
	r := &reflector[K, V]{
		source:   inf.source,
		interval: inf.Interval,
		onError:  inf.OnError,
		logger:   cmp.Or(inf.Logger, slog.Default()),
		fifo:     fifo,
		state:    &inf.state,
	}
	if r.interval <= 0 {
		r.interval = defaultPollInterval
	}
	return r
}

// run calls the Source repeatedly. It returns nil once ctx is done, or the
// Source's error if that is terminal.
func (r *reflector[K, V]) run(ctx context.Context) error {
	failures := 0
	for ctx.Err() == nil {
		res, watched := r.listAndWatch(ctx)
		if ctx.Err() != nil && !res.panicked {
			break
		}
		if res.err == nil || watched >= minHealthyWatch {
			failures = 0
		}

		switch {
		case res.err == nil:
			r.reportSuccess()
			if r.fifo.waitIdle(ctx) {
				r.state.markListApplied()
			}
			r.state.waitNextList(ctx, r.interval)
		case res.kind == resultTerminal:
			r.reportFailure(ctx, res, 0)
			return res.maskedErr()
		case res.kind == resultPostponed:
			r.reportFailure(ctx, res, res.retryAfter)
			sleep(ctx, res.retryAfter)
		default:
			failures++
			nominal := exponentialDelay(sourceBaseBackoff, sourceMaxBackoff, failures)
			delay := max(addJitter(nominal, sourceJitter), res.retryAfter)
			r.reportFailure(ctx, res, delay)
			sleep(ctx, delay)
		}
	}
	return nil
}

// listAndWatch calls the Source once. It returns the result, and how long the
// Source kept running after its list.
func (r *reflector[K, V]) listAndWatch(ctx context.Context) (res result, watched time.Duration) {
	r.state.markListStarted()
	stopWarning := r.warnOfSlowList(ctx)
	defer stopWarning() // in case the Source calls Goexit
	if err := catchPanic(func() { res = classify(r.source(ctx, r)) }); err != nil {
		res = classify(err)
	}
	stopWarning()

	r.mu.Lock()
	defer r.mu.Unlock()

	switch {
	case r.listedAt != 0:
		watched = r.listedAt.until(now())
		r.listedAt = 0
	case res.err == nil:
		// Refresh would otherwise vouch for a Store that nothing has updated.
		res = classify(errNoList)
	}
	return res, watched
}

// warnOfSlowList logs if the Source delivers no list for longer than
// slowThreshold, unless stop is called first.
func (r *reflector[K, V]) warnOfSlowList(ctx context.Context) (stop func()) {
	// A time.AfterFunc could keep the Informer reachable even after Stop.
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		if !sleep(ctx, slowThreshold+time.Nanosecond) { // strictly longer
			return
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.listedAt == 0 {
			r.logger.WarnContext(ctx, "typedqueue: source has not delivered its list", "after", slowThreshold)
		}
	})

	return func() {
		cancel()
		wg.Wait()
	}
}

// resyncEvery resyncs the DeltaFIFO periodically until ctx is done.
func (r *reflector[K, V]) resyncEvery(ctx context.Context, period time.Duration) {
	// Resync skips pending keys, so let those be processed first.
	for sleep(ctx, period) && r.fifo.waitIdle(ctx) {
		r.fifo.Resync()
		r.state.signalWork()

		// If the next period began now, slow handlers would never be idle, and
		// run would wait forever to poll again.
		r.fifo.waitIdle(ctx)
	}
}

func (r *reflector[K, V]) Add(obj V)    { r.record(Added, obj) }
func (r *reflector[K, V]) Update(obj V) { r.record(Updated, obj) }
func (r *reflector[K, V]) Delete(obj V) { r.record(Deleted, obj) }

func (r *reflector[K, V]) Replace(objs []V) {
	r.fifo.Replace(objs)
	r.hasListed.Store(true)
	r.state.signalWork()
	r.reportSuccess()

	r.mu.Lock()
	defer r.mu.Unlock()
	if r.listedAt == 0 {
		r.listedAt = now()
	}
}

func (r *reflector[K, V]) DeleteKey(key K) {
	if r.hasListed.Load() {
		r.fifo.DeleteKey(key)
		r.state.signalWork()
	}
}

// record records a change unless it precedes the initial list. Recording such a
// change would make HasSynced true too early, and the list will include it
// anyway.
func (r *reflector[K, V]) record(typ DeltaType, obj V) {
	if r.hasListed.Load() {
		r.fifo.record(typ, obj)
		r.state.signalWork()
	}
}

// reportFailure logs a failure of the Source and passes it to OnError.
func (r *reflector[K, V]) reportFailure(ctx context.Context, res result, retryIn time.Duration) {
	r.failing.Store(true)
	switch {
	case res.kind == resultTerminal:
		r.logger.ErrorContext(ctx, "typedqueue: source failed permanently", "err", res.err)
	case res.panicked:
		r.logger.ErrorContext(ctx, "typedqueue: source panicked", "err", res.err, "retryIn", retryIn)
	default:
		r.logger.WarnContext(ctx, "typedqueue: source failed", "err", res.err, "retryIn", retryIn)
	}
	if r.onError != nil {
		r.onError(res.maskedErr())
	}
}

// reportSuccess logs the recovery of the Source, if it was failing.
func (r *reflector[K, V]) reportSuccess() {
	if r.failing.Swap(false) {
		r.logger.Info("typedqueue: source recovered")
	}
}
