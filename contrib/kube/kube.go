// Package kube makes typedqueue work with client-go and controller-runtime.
//
// Use [Source] and [Key] to make a typedqueue.Informer of Kubernetes objects, and [NewQueue] to
// make the queue of a controller-runtime controller. The queues and rate limiters of typedqueue
// already implement the interfaces of client-go. [ReportMetrics] and [StatsProvider] translate
// metrics.
package kube

import (
	"context"
	"fmt"
	"reflect"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/workqueue"
	"sigs.k8s.io/controller-runtime/pkg/controller/priorityqueue"

	"example.com/typedqueue"
)

// These types implement the interfaces of client-go and controller-runtime. The rate limiters of
// client-go also work with typedqueue.
var (
	_ workqueue.TypedInterface[int]             = (*typedqueue.Queue[int])(nil)
	_ workqueue.TypedDelayingInterface[int]     = (*typedqueue.DelayingQueue[int])(nil)
	_ workqueue.TypedRateLimitingInterface[int] = (*typedqueue.RateLimitingQueue[int])(nil)
	_ priorityqueue.PriorityQueue[int]          = (*PriorityQueue[int])(nil)

	_ workqueue.TypedRateLimiter[int] = typedqueue.RateLimiter[int](nil)
	_ typedqueue.RateLimiter[int]     = workqueue.TypedRateLimiter[int](nil)
)

// Key returns the namespace and name of obj. It is the key function of an Informer or a Store of
// Kubernetes objects.
func Key[T metav1.Object](obj T) types.NamespacedName {
	return types.NamespacedName{Namespace: obj.GetNamespace(), Name: obj.GetName()}
}

// Source returns a source of the objects that lw lists and watches, for one Informer:
//
//	pods := typedqueue.NewInformer(kube.Key[*corev1.Pod], kube.Source[*corev1.Pod](lw))
//
// It uses a Reflector of client-go, which resumes a watch that was closed. If it cannot, for
// example because the resource version has expired, the source fails, and the Informer calls it
// again, which lists all objects again. A list with an object that is not a T fails. In a watch,
// such an object is ignored. Source panics if lw is nil.
func Source[T runtime.Object](lw cache.ListerWatcher) typedqueue.Source[T] {
	if lw == nil {
		panic("typedqueue: nil ListerWatcher")
	}
	typeName := reflect.TypeFor[T]().String()
	store := new(reflectorStore[T])
	// All calls use the same Reflector, because it remembers the newest version that it has seen.
	// So a list from a server that lags behind does not bring back an older state.
	reflector := cache.NewReflectorWithOptions(lw, nil, store, cache.ReflectorOptions{Name: "typedqueue", TypeDescription: typeName})
	return func(ctx context.Context, to typedqueue.Sink[T]) error {
		store.to = to
		err := reflector.ListAndWatchWithContext(ctx)
		if err == nil && ctx.Err() == nil { // the Reflector logs the reason, but does not return it
			err = fmt.Errorf("typedqueue: the watch of %s has ended", typeName)
		}
		return err
	}
}

// A reflectorStore passes on what a Reflector delivers.
type reflectorStore[T any] struct{ to typedqueue.Sink[T] }

func (s *reflectorStore[T]) Add(obj any) error    { return pass(obj, s.to.Add) }
func (s *reflectorStore[T]) Update(obj any) error { return pass(obj, s.to.Update) }
func (s *reflectorStore[T]) Delete(obj any) error { return pass(obj, s.to.Delete) }
func (s *reflectorStore[T]) Resync() error        { return nil } // the Informer does that

func (s *reflectorStore[T]) Replace(list []any, _ string) error {
	objs := make([]T, 0, len(list))
	for _, obj := range list {
		if err := pass(obj, func(obj T) { objs = append(objs, obj) }); err != nil {
			return err
		}
	}
	s.to.Replace(objs)
	return nil
}

// pass calls f with obj if that is a T.
func pass[T any](obj any, f func(T)) error {
	typed, ok := obj.(T)
	if !ok {
		return fmt.Errorf("typedqueue: got a %T, want a %v", obj, reflect.TypeFor[T]())
	}
	f(typed)
	return nil
}
