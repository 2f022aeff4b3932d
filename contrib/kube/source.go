package kube

import (
	"context"
	"fmt"
	"reflect"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/cache"

	"example.com/typedqueue/informer"
)

// maxWatchDuration is how long a watch may last. A Reflector asks the server to
// end each watch within ten minutes, but does not check that it does.
const maxWatchDuration = 15 * time.Minute

// KeyOf returns obj's namespace and name. It is the key function for an Informer
// or Store of Kubernetes objects.
func KeyOf[T metav1.Object](obj T) types.NamespacedName {
	return types.NamespacedName{Namespace: obj.GetNamespace(), Name: obj.GetName()}
}

// Source returns a source of the objects that lw lists and watches. Each
// Informer needs a source of its own.
//
//	pods := informer.New(kube.KeyOf[*corev1.Pod], kube.Source[*corev1.Pod](lw))
//
// The source runs a [cache.Reflector], which resumes interrupted watches. If a
// watch cannot be resumed, for example because the resource version has expired,
// the source fails and the Informer relists after a backoff. If a list contains
// an object that is not a T, the source also fails. If a watch delivers such an
// object, the object is ignored.
//
// A watch can go silent without failing, for example behind a proxy, which would
// leave the Store stale. The API server ends a healthy watch within ten minutes,
// so the source fails if a watch or a list has not ended after fifteen.
//
// Source panics if lw is nil.
func Source[T runtime.Object](lw cache.ListerWatcher) informer.Source[T] {
	if lw == nil {
		panic("typedqueue: nil ListerWatcher")
	}

	var watchdog *time.Timer // ends the current call to the source
	lw = beforeEachWatch(lw, func() { watchdog.Reset(maxWatchDuration) })

	// All calls to the source share one Reflector, which remembers the latest
	// resource version. Otherwise a relist from a lagging server could go back in
	// time.
	typeName := reflect.TypeFor[T]().String()
	store := new(reflectorStore[T])
	reflector := cache.NewReflectorWithOptions(lw, nil, store, cache.ReflectorOptions{
		Name:            "typedqueue",
		TypeDescription: typeName,
	})

	return func(ctx context.Context, sink informer.Sink[T]) error {
		watchCtx, cancel := context.WithCancel(ctx)
		defer cancel()
		watchdog = time.AfterFunc(maxWatchDuration, cancel)
		defer watchdog.Stop()

		store.sink = sink
		err := reflector.ListAndWatchWithContext(watchCtx)
		switch {
		case ctx.Err() != nil:
			return err
		case watchCtx.Err() != nil:
			return fmt.Errorf("kube: a list or watch of %s has not ended after %v", typeName, maxWatchDuration)
		case err == nil:
			// The Reflector logs why a watch failed, but returns nil.
			return fmt.Errorf("kube: the watch of %s has ended", typeName)
		default:
			return err
		}
	}
}

// beforeEachWatch returns a ListerWatcher that is like lw, but calls f before it
// starts a watch.
func beforeEachWatch(lw cache.ListerWatcher, f func()) cache.ListerWatcher {
	next := cache.ToListerWatcherWithContext(lw)
	wrapper := &cache.ListWatch{
		ListWithContextFunc: next.ListWithContext,
		WatchFuncWithContext: func(ctx context.Context, options metav1.ListOptions) (watch.Interface, error) {
			f()
			return next.WatchWithContext(ctx, options)
		},
	}
	return cache.ToListWatcherWithWatchListSemantics(wrapper, lw) // streams lists only if lw can
}

// A reflectorStore adapts a Sink to [cache.ReflectorStore].
type reflectorStore[T any] struct {
	sink informer.Sink[T]
}

func (s *reflectorStore[T]) Add(obj any) error {
	typed, err := as[T](obj)
	if err != nil {
		return err
	}
	s.sink.Add(typed)
	return nil
}

func (s *reflectorStore[T]) Update(obj any) error {
	typed, err := as[T](obj)
	if err != nil {
		return err
	}
	s.sink.Update(typed)
	return nil
}

func (s *reflectorStore[T]) Delete(obj any) error {
	typed, err := as[T](obj)
	if err != nil {
		return err
	}
	s.sink.Delete(typed)
	return nil
}

func (s *reflectorStore[T]) Replace(list []any, _ string) error {
	objs := make([]T, len(list))
	for i, obj := range list {
		typed, err := as[T](obj)
		if err != nil {
			return err
		}
		objs[i] = typed
	}
	s.sink.Replace(objs)
	return nil
}

// Resync does nothing, because the Informer schedules its own resyncs.
func (s *reflectorStore[T]) Resync() error { return nil }

// as returns obj as a T, or an error if it has another type.
func as[T any](obj any) (T, error) {
	typed, ok := obj.(T)
	if !ok {
		return typed, fmt.Errorf("kube: got a %T, want a %v", obj, reflect.TypeFor[T]())
	}
	return typed, nil
}
