package kube

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"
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

// A Client lists and watches one resource, whose lists have type L. The clients of
// a clientset implement it, as do the dynamic and metadata clients.
type Client[L runtime.Object] interface {
	// List returns the objects that match options.
	List(ctx context.Context, options metav1.ListOptions) (L, error)

	// Watch reports changes to the objects that match options. If it does not
	// support options.SendInitialEvents, it must fail when that is set.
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
// The source runs a [cache.Reflector], which resumes interrupted watches. If a
// watch cannot be resumed, for example because the resource version has expired,
// the source fails and the Informer relists after a backoff. If a list contains
// an object that is not a T, the source also fails. If a watch delivers such an
// object, the object is ignored.
//
// If the server can stream a list, the Informer's Transform is applied to each
// object as it arrives, so that the whole list is never in memory untransformed.
// As in client-go, it is applied again when the list is complete. client-go's
// fake clients cannot stream, so they are asked for an ordinary list.
//
// A watch can go silent without failing, for example behind a proxy, which would
// leave the Store stale. The API server ends a healthy watch within ten minutes,
// so the source fails if a watch or a list has not ended after fifteen.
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

	var watchdog *time.Timer // ends the current call to the source
	lw := newListWatch(client, selectors, func() { watchdog.Reset(maxWatchDuration) })

	// All calls to the source share one Reflector, which remembers the latest
	// resource version. Otherwise a relist from a lagging server could go back in
	// time.
	store := new(reflectorStore[T])
	reflector := cache.NewReflectorWithOptions(lw, nil, store, cache.ReflectorOptions{
		Name:            name,
		TypeDescription: reflect.TypeFor[T]().String(),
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
			return fmt.Errorf("kube: %s: a list or watch has not ended after %v", name, maxWatchDuration)
		case err == nil:
			// The Reflector logs why a watch failed, but returns nil.
			return fmt.Errorf("kube: %s: the watch has expired or failed", name)
		default:
			return fmt.Errorf("kube: %s: %w", name, err)
		}
	}
}

// newListWatch adapts client to a Reflector. It adds selectors to each request,
// and calls beforeWatch before it starts a watch.
func newListWatch[L runtime.Object](
	client Client[L], selectors metav1.ListOptions, beforeWatch func(),
) *cache.ListWatch {
	withSelectors := func(options metav1.ListOptions) metav1.ListOptions {
		options.LabelSelector = selectors.LabelSelector
		options.FieldSelector = selectors.FieldSelector
		return options
	}
	return &cache.ListWatch{
		ListWithContextFunc: func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
			return client.List(ctx, withSelectors(options))
		},
		WatchFuncWithContext: func(ctx context.Context, options metav1.ListOptions) (watch.Interface, error) {
			if options.SendInitialEvents != nil && isFake(client) {
				return nil, errors.ErrUnsupported // the Reflector falls back to List
			}
			beforeWatch()
			return client.Watch(ctx, withSelectors(options))
		},
	}
}

// isFake reports whether client is one of the fakes that client-go provides and
// generates for tests. They accept a request to stream a list but never complete
// it, and all they have in common is the name of their packages.
func isFake(client any) bool {
	return strings.HasPrefix(reflect.TypeOf(client).String(), "*fake.")
}

// A reflectorStore adapts a Sink to [cache.TransformingStore].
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

// as returns obj as a T, or an error if it has another type.
func as[T any](obj any) (T, error) {
	typed, ok := obj.(T)
	if !ok {
		return typed, fmt.Errorf("got a %T, want a %v", obj, reflect.TypeFor[T]())
	}
	return typed, nil
}
