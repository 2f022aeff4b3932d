package kube

import (
	"context"
	"fmt"
	"reflect"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"

	"example.com/typedqueue/informer"
)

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
// Source panics if lw is nil.
func Source[T runtime.Object](lw cache.ListerWatcher) informer.Source[T] {
	if lw == nil {
		panic("typedqueue: nil ListerWatcher")
	}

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
		store.sink = sink
		err := reflector.ListAndWatchWithContext(ctx)
		if err == nil && ctx.Err() == nil {
			// The Reflector logs why a watch failed, but returns nil.
			return fmt.Errorf("kube: the watch of %s has ended", typeName)
		}
		return err
	}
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
