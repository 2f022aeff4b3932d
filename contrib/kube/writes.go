package kube

import (
	"context"
	"log/slog"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/resourceversion"

	"example.com/typedqueue"
)

// WaitForWrite waits until store has an object that was just written, or a newer version of it. If a
// reconcile function returns earlier, its next run may still see the old objects, and create a second pod:
//
//	client := clientset.CoreV1().Pods(namespace)
//	pod, err := client.Create(ctx, newPod, metav1.CreateOptions{})
//	if err != nil {
//		return err
//	}
//	return kube.WaitForWrite(ctx, pods.Store(), pod, client.Get)
//
// It waits as long as the Informer takes. Do not set a deadline, or the retry sees the old objects. A Handler
// must not call it.
//
// The Informer never sees an object that somebody else deletes too soon. So every ten seconds WaitForWrite
// calls get, and returns its error if the object is not found. It also returns ctx's error if ctx is done.
//
// A deletion returns no object to wait for. After one, call Store.WaitFor until the object does not exist, or
// has a DeletionTimestamp or another UID.
func WaitForWrite[T metav1.Object](ctx context.Context, store *typedqueue.Store[types.NamespacedName, T], written T,
	get func(ctx context.Context, name string, options metav1.GetOptions) (T, error)) error {
	if store == nil || get == nil {
		panic("typedqueue: WaitForWrite needs a store and a function")
	}
	for {
		limited, cancel := context.WithTimeout(ctx, 10*time.Second)
		err := store.WaitFor(limited, Key(written), func(obj T, exists bool) bool {
			return exists && isAsNew(obj.GetResourceVersion(), written.GetResourceVersion())
		})
		cancel()
		if err == nil || ctx.Err() != nil {
			return err
		}
		limited, cancel = context.WithTimeout(ctx, 10*time.Second)
		newest, err := get(limited, written.GetName(), metav1.GetOptions{})
		cancel()
		if apierrors.IsNotFound(err) {
			return err
		}
		slog.Warn("typedqueue: an Informer does not see what was written. Is it running, and does it select this object?",
			"object", Key(written), "err", err)
		if err == nil {
			written = newest // its version can be compared with that in the store even if it is not a number
		}
	}
}

// isAsNew reports whether a is b or a later resource version of the same kind of objects. The versions of API
// servers that are not Kubernetes' may not be numbers. Then no other version is later.
func isAsNew(a, b string) bool {
	order, err := resourceversion.CompareResourceVersion(a, b)
	return a == b || err == nil && order > 0
}
