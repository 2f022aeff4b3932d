package kube

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"strings"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/watchlist"

	"example.com/typedqueue/informer"
)

const (
	// outageTimeout is how long a source tries to get a watch that works. The REST
	// client's dial timeout of 30 seconds comes first, so that the error can name
	// that cause. The jitter keeps informers from relisting all at once.
	outageTimeout = 35 * time.Second
	outageJitter  = 15 * time.Second

	// retryDelay is the wait after a watch is refused or throttled. It must be at
	// least a second, or the Reflector would relist after an empty watch. Its own
	// backoff is of no use: after a few brief outages, that exceeds outageTimeout.
	retryDelay  = time.Second
	retryJitter = 3 * time.Second

	// progressTimeout is how long a source may go without progress. It exceeds the
	// longest timeout that a Reflector sets on a watch, which is ten minutes.
	progressTimeout = 15 * time.Minute

	// minWatchDuration is how long a watch without events must last to count as
	// having worked. A struggling server may accept a watch and take a few
	// seconds to fail it.
	minWatchDuration = 5 * time.Second
)

var (
	errNoProgress = fmt.Errorf("no list, event or completed watch for %v", progressTimeout)
	errShortWatch = errors.New("the connection was closed at the start of a watch")

	// errNoWatch is the only error that a Reflector gets from a request for a watch.
	// It does not retry this error, and falls back to List if it was streaming.
	errNoWatch = errors.New("no watch")
)

// KeyOf returns obj's namespace and name. It is the key function for an Informer
// or Store of Kubernetes objects.
func KeyOf[T metav1.Object](obj T) types.NamespacedName {
	return types.NamespacedName{Namespace: obj.GetNamespace(), Name: obj.GetName()}
}

// A Client lists and watches one resource, whose lists have type L. The clients of
// a clientset implement it, as do the dynamic and metadata clients. Both methods
// must return once their context is done, or the source can neither stop nor
// report that a request hangs.
//
// [Source] asks Watch to stream the list, by setting options.SendInitialEvents. A
// client that cannot do so, such as one that merges several watches or wraps a
// fake, must say so with the method that client-go's informers look for:
//
//	func (myClient) IsWatchListSemanticsUnSupported() bool { return true }
type Client[L runtime.Object] interface {
	// List returns the objects that match options.
	List(ctx context.Context, options metav1.ListOptions) (L, error)

	// Watch reports changes to the objects that match options.
	Watch(ctx context.Context, options metav1.ListOptions) (watch.Interface, error)
}

// Source returns a source of the objects that client lists and watches, narrowed
// by the LabelSelector and FieldSelector of selectors; its other fields are
// ignored. The name appears in the source's errors and in client-go's log, and
// should identify the resource and namespace. Each Informer needs a source of its
// own.
//
//	client := clientset.CoreV1().Pods("shop")
//	source := kube.Source[*corev1.Pod]("shop/pods", client, metav1.ListOptions{})
//	pods := informer.New(kube.KeyOf, source)
//
// The source runs a [cache.Reflector], and resumes a watch wherever client-go
// does: when it ends, loses its connection, or is refused or throttled. A brief
// outage therefore costs no list, and is not reported. After any other error, such
// as an expired resource version, the source fails: the Informer reports the cause,
// and relists after a backoff. The source also fails if:
//
//   - It has had no working watch for 30 to 60 seconds, chosen at random. A watch
//     works if it delivers an event or stays open for five seconds.
//   - Fifteen minutes pass without a list, an event, or a watch that lasts until
//     its timeout. A connection can go silent without failing, for example
//     behind a proxy.
//   - It receives an object that is not a T.
//
// The source asks the server to stream each list, unless client is one of
// client-go's fakes. It falls back to an ordinary list if the server rejects the
// stream or ends it early, but fails if the server is down, throttles it, or has not
// accepted it in time. An ordinary list that is answered with Retry-After fails only
// after the client has waited and retried ten times.
//
// The Informer's Transform is applied to each streamed object as it arrives, so
// that the whole list is never in memory untransformed. As in client-go, it is
// applied again when the list is complete, so it must be idempotent: one that
// records the size of a field and then drops the field ends up recording zero. A
// test with a fake client applies it only once, and does not reveal that mistake.
//
// Source panics if name is empty or client is nil.
func Source[T, L runtime.Object](
	name string, client Client[L], selectors metav1.ListOptions,
) informer.Source[T] {
	if name == "" {
		panic("typedqueue: empty source name")
	}
	if client == nil {
		panic("typedqueue: nil client")
	}

	// All calls to the source share one Reflector, which remembers the latest
	// resource version. Otherwise a relist from a lagging server could go back in
	// time.
	store := new(reflectorStore[T])
	withSelectors := func(options metav1.ListOptions) metav1.ListOptions {
		options.LabelSelector = selectors.LabelSelector
		options.FieldSelector = selectors.FieldSelector
		return options
	}
	lw := &cache.ListWatch{
		ListWithContextFunc: func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
			if err := ctx.Err(); err != nil {
				return nil, err // the Reflector falls back to List even when canceled
			}
			return client.List(ctx, withSelectors(options))
		},
		WatchFuncWithContext: func(ctx context.Context, options metav1.ListOptions) (watch.Interface, error) {
			return store.monitor.watch(ctx, client.Watch, withSelectors(options))
		},
	}
	reflector := cache.NewReflectorWithOptions(lw, nil, store, cache.ReflectorOptions{
		Name:            name,
		TypeDescription: reflect.TypeFor[T]().String(),
	})

	return func(ctx context.Context, sink informer.Sink[T]) error {
		callCtx, cancel := context.WithCancelCause(ctx)
		m := &monitor{
			fail:      cancel,
			watchdog:  time.AfterFunc(progressTimeout, func() { cancel(errNoProgress) }),
			mayStream: canStream(client),
		}
		defer func() {
			cancel(nil)
			m.relays.Wait()
			m.watchdog.Stop()
		}()

		store.sink = sink
		store.monitor = m
		err := reflector.ListAndWatchWithContext(callCtx)
		switch {
		case ctx.Err() != nil:
			return nil
		case callCtx.Err() != nil:
			err = context.Cause(callCtx)
		case err == nil:
			err = errShortWatch // the only failure that the Reflector detects by itself
		}
		return fmt.Errorf("kube: %s: %w", name, err)
	}
}

// canStream reports whether client may be asked to stream a list.
func canStream(client any) bool {
	return !watchlist.DoesClientNotSupportWatchListSemantics(client) && !isFake(client)
}

// isFake reports whether client is one of the fakes that client-go provides and
// generates for tests. They accept a request to stream a list but never complete
// it. A fake clientset declares that, but the clients that it returns do not, and
// all they have in common is the name of their packages.
func isFake(client any) bool {
	return strings.HasPrefix(reflect.TypeOf(client).String(), "*fake.")
}

// A monitor supervises the watches of one call to a source. A Reflector would
// retry some of their errors forever and discard the others, so the monitor keeps
// all of them from the Reflector. It either ends the watch without an error, which
// makes the Reflector resume it, or ends the call.
type monitor struct {
	fail      context.CancelCauseFunc // ends the call with an error
	watchdog  *time.Timer             // calls fail unless there is progress
	mayStream bool                    // the client can stream, and has not been asked to yet
	relays    sync.WaitGroup

	// outage needs no lock, because the Reflector asks for the next watch only
	// after the relay of the previous one has closed its channel.
	outage outage
}

// An outage lasts from a request for a watch, or an error, until some watch works.
// The zero value means that there is none.
type outage struct {
	deadline time.Time // when the source gives up
	lastErr  error     // the latest error that was retried, if any
}

// begin sets the deadline, unless the outage has begun already.
func (o *outage) begin() {
	if o.deadline.IsZero() {
		o.deadline = time.Now().Add(outageTimeout + rand.N(outageJitter))
	}
}

// A watchFunc is the Watch method of a Client.
type watchFunc = func(context.Context, metav1.ListOptions) (watch.Interface, error)

// watch starts a watch for the Reflector.
func (m *monitor) watch(ctx context.Context, start watchFunc, options metav1.ListOptions) (watch.Interface, error) {
	listing := options.SendInitialEvents != nil
	if listing {
		if !m.mayStream {
			return nil, errNoWatch
		}
		m.mayStream = false // the Reflector would repeat an incomplete stream forever
	}

	// The server's clock may be a little faster than ours.
	timeout := time.Duration(*options.TimeoutSeconds) * time.Second
	completeAt := time.Now().Add(timeout - time.Second)

	ctx, cancel := context.WithCancel(ctx)
	w, err := m.startInTime(func() (watch.Interface, error) { return start(ctx, options) }, cancel)
	if listing {
		m.outage = outage{} // the time that a list takes does not count
	}
	if err != nil {
		defer cancel()
		m.watchFailed(ctx, err, listing)
		if listing {
			return nil, errNoWatch
		}
		return watch.NewEmptyWatch(), nil // the Reflector resumes it, unless the call has ended
	}

	in, out := w.ResultChan(), make(chan watch.Event)
	m.relays.Go(func() {
		defer close(out)
		defer cancel()
		defer w.Stop()
		m.relay(ctx, in, out, listing, completeAt)
	})
	return watch.NewProxyWatcher(out), nil
}

// startInTime returns the result of start. If the outage reaches its deadline
// first, it calls cancel and ends the call to the source.
func (m *monitor) startInTime(start func() (watch.Interface, error), cancel func()) (watch.Interface, error) {
	m.outage.begin()
	remaining := time.Until(m.outage.deadline)
	if remaining <= 0 {
		m.giveUp(errShortWatch) // if no watch had an error, they all ended early
		return nil, errNoWatch
	}

	// The REST client can retry a request silently for minutes. A deadline on its
	// context would stop that, but would also end the watch after it is accepted.
	timer := time.AfterFunc(remaining, cancel)
	w, err := start()
	if timedOut := !timer.Stop(); timedOut {
		// If the watch was accepted too late, err is nil and the caller must stop it.
		m.giveUp(fmt.Errorf("the server is unreachable or throttling: %v", cmp.Or(err, context.Canceled)))
	}
	return w, err
}

// relay forwards the events of a watch until it ends or fails, or ctx is done. If
// listing is true, the watch begins with a list. If it lasts until completeAt, it
// has reached its timeout.
func (m *monitor) relay(
	ctx context.Context, in <-chan watch.Event, out chan<- watch.Event, listing bool, completeAt time.Time,
) {
	accepted := time.Now()
	empty := true
	for {
		var event watch.Event
		var ok bool
		select {
		case event, ok = <-in:
		case <-ctx.Done():
			return
		}

		if worked := !empty || time.Since(accepted) >= minWatchDuration; worked {
			m.outage = outage{}
		}

		switch {
		case !ok && listing:
			return // the Reflector falls back to List
		case !ok:
			if time.Now().After(completeAt) {
				m.progress()
			}
			// The Reflector resumes the watch, unless it was empty and ended within
			// a second of the request.
			return
		case event.Type == watch.Error:
			m.watchFailed(ctx, apierrors.FromObject(event.Object), listing)
			return
		case !hasMetadata(event.Object):
			m.fail(fmt.Errorf("got a %T, which has no object metadata", event.Object))
			return // the Reflector would skip it
		case listing:
			listing = !endsList(event)
		default:
			m.progress()
		}
		empty = false

		select {
		case out <- event:
		case <-ctx.Done():
			return
		}
	}
}

// watchFailed either ends the call with err, or returns when the Reflector may go
// on: with an ordinary list if the watch was streaming one, or else with a watch.
func (m *monitor) watchFailed(ctx context.Context, err error, listing bool) {
	// These are the errors that a Reflector retries.
	unavailable := utilnet.IsConnectionRefused(err) || apierrors.IsTooManyRequests(err)

	switch {
	case unavailable && !listing:
		m.outage.begin()
		m.outage.lastErr = err
		select {
		case <-time.After(retryDelay + rand.N(retryJitter)):
		case <-ctx.Done():
		}
	case listing && !unavailable:
		// An ordinary list may do better. It would not help if the server is down,
		// and would only add to its load if it is throttling.
	default:
		m.fail(fmt.Errorf("failed to watch: %w", err))
	}
}

// giveUp ends the call because the outage has reached its deadline. It reports
// the latest error that was retried, or cause if there is none.
func (m *monitor) giveUp(cause error) {
	m.fail(fmt.Errorf("no working watch for over %v: %w", outageTimeout, cmp.Or(m.outage.lastErr, cause)))
}

// progress records evidence that the sink is up to date.
func (m *monitor) progress() {
	m.watchdog.Reset(progressTimeout)
}

func hasMetadata(obj runtime.Object) bool {
	_, err := meta.Accessor(obj)
	return err == nil
}

// endsList reports whether event is the bookmark that ends a streaming list.
func endsList(event watch.Event) bool {
	obj, ok := event.Object.(metav1.Object)
	return ok && event.Type == watch.Bookmark && obj.GetAnnotations()[metav1.InitialEventsAnnotationKey] == "true"
}

// A reflectorStore adapts a Sink to [cache.TransformingStore]. Its fields belong
// to the current call to the source.
type reflectorStore[T any] struct {
	sink    informer.Sink[T]
	monitor *monitor
}

func (s *reflectorStore[T]) Add(obj any) error    { return s.deliver(obj, s.sink.Add) }
func (s *reflectorStore[T]) Update(obj any) error { return s.deliver(obj, s.sink.Update) }
func (s *reflectorStore[T]) Delete(obj any) error { return s.deliver(obj, s.sink.Delete) }

func (s *reflectorStore[T]) Replace(list []any, _ string) error {
	objs := make([]T, 0, len(list))
	for _, obj := range list {
		if err := s.deliver(obj, func(typed T) { objs = append(objs, typed) }); err != nil {
			return err
		}
	}
	s.sink.Replace(objs)
	s.monitor.progress()
	return nil
}

// deliver passes obj to f if it is a T. Otherwise it ends the call, since the
// Reflector would only log the error and keep watching.
func (s *reflectorStore[T]) deliver(obj any, f func(T)) error {
	typed, ok := obj.(T)
	if !ok {
		err := fmt.Errorf("got a %T, want a %v", obj, reflect.TypeFor[T]())
		s.monitor.fail(err)
		return err
	}
	f(typed)
	return nil
}

// Resync does nothing, because the Informer schedules its own resyncs.
func (s *reflectorStore[T]) Resync() error { return nil }

// Transformer returns the sink's transform, or nil if it has none. The Reflector
// applies it to the objects of a streaming list, which it holds until Replace.
func (s *reflectorStore[T]) Transformer() cache.TransformFunc {
	sink, ok := s.sink.(interface{ Transform(T) T })
	if !ok {
		return nil
	}
	return func(obj any) (any, error) {
		typed, ok := obj.(T)
		if !ok {
			return obj, nil // Replace rejects it; an error here would only omit it
		}
		return sink.Transform(typed), nil
	}
}
