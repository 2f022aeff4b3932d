package kube

import (
	"cmp"
	"context"
	"errors"
	"fmt"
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
	// acceptTimeout is how long the server may take to accept a watch. The REST
	// client would silently retry the request for several minutes. Its dial
	// timeout of 30 seconds comes first, so that the error can name that cause.
	acceptTimeout = 45 * time.Second

	// progressTimeout is how long a source may go without progress. It exceeds the
	// longest timeout that a Reflector sets on a watch, which is ten minutes.
	progressTimeout = 15 * time.Minute

	// minWatchDuration is how long a watch without events must last to count as
	// having worked. The value is the Reflector's.
	minWatchDuration = time.Second
)

var (
	errNoProgress = fmt.Errorf("no list, event or completed watch for %v", progressTimeout)
	errShortWatch = errors.New("the connection was closed at the start of a watch")

	// errNoWatch is all that a Reflector learns of a failed request for a watch.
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
// The source runs a [cache.Reflector], which resumes a watch that ends without an
// error. After an error, such as a refused connection or an expired resource
// version, the source fails: the Informer reports the cause, and relists after a
// backoff. The source also fails if:
//
//   - It receives an object that is not a T.
//   - The server has not accepted a watch after 45 seconds, because it is
//     unreachable or keeps answering with Retry-After.
//   - Fifteen minutes pass without a list, an event, or a watch that lasts until
//     its timeout. A connection can go silent without failing, for example
//     behind a proxy.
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
// all of them from the Reflector, and ends the call instead.
type monitor struct {
	fail      context.CancelCauseFunc // ends the call with an error
	watchdog  *time.Timer             // calls fail unless there is progress
	mayStream bool                    // the client can stream, and has not been asked to yet
	relays    sync.WaitGroup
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

	// A deadline on ctx would also end the watch after it has been accepted.
	ctx, cancel := context.WithCancel(ctx)
	timer := time.AfterFunc(acceptTimeout, cancel)
	w, err := start(ctx, options)
	if timedOut := !timer.Stop(); timedOut {
		// A watch that was accepted too late has been canceled, and has no error.
		m.fail(fmt.Errorf("no watch after %v; the server is unreachable or throttling: %v",
			acceptTimeout, cmp.Or(err, ctx.Err())))
	}
	if err != nil {
		cancel()
		m.watchFailed(err, listing)
		return nil, errNoWatch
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

		switch {
		case !ok && listing:
			return // the Reflector falls back to List
		case !ok && empty && time.Since(accepted) < minWatchDuration:
			// When the REST client gives up on connections that keep breaking, it
			// returns a closed watch and no error. The relist reports the cause.
			m.fail(errShortWatch)
			return
		case !ok:
			if time.Now().After(completeAt) {
				m.progress()
			}
			return // the Reflector resumes the watch
		case event.Type == watch.Error:
			m.watchFailed(apierrors.FromObject(event.Object), listing)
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

// watchFailed ends the call with err, unless the watch was streaming a list and an
// ordinary list may do better. That would not help if the server is down, and
// would only add to its load if it is throttling.
func (m *monitor) watchFailed(err error, listing bool) {
	if !listing || utilnet.IsConnectionRefused(err) || apierrors.IsTooManyRequests(err) {
		m.fail(fmt.Errorf("failed to watch: %w", err))
	}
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
