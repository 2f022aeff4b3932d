package kube_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/workqueue"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/kube"
)

// This file runs the code in docs/migrating.md.

type syncFunc = func(ctx context.Context, key string) error

// runWorker is the customary client-go worker.
func runWorker(ctx context.Context, queue workQueue, syncHandler syncFunc) {
	for {
		key, shutdown := queue.Get()
		if shutdown {
			return
		}
		if err := syncHandler(ctx, key); err != nil {
			queue.AddRateLimited(key)
		} else {
			queue.Forget(key)
		}
		queue.Done(key)
	}
}

// checkRetries checks that run, which must process queue until it is shut down,
// retries a failing key on client-go's schedule until it succeeds.
func checkRetries(t *testing.T, queue workQueue, run func(syncFunc)) {
	t.Helper()
	queue.Add("a")
	time.AfterFunc(time.Minute, queue.ShutDown)

	start := time.Now()
	var got []time.Duration
	want := []time.Duration{0, 5 * time.Millisecond, 15 * time.Millisecond}
	run(func(context.Context, string) error {
		got = append(got, time.Since(start))
		if len(got) < len(want) {
			return errFailed
		}
		return nil
	})
	checkEqual(t, "attempt times", got, want)
}

func newMigratedQueue() *typedqueue.RateLimitingQueue[string] {
	queue := &typedqueue.RateLimitingQueue[string]{
		Limiter:    typedqueue.NewDefaultControllerRateLimiter[string](),
		RetryOnAdd: true,
	}
	return queue
}

func TestOriginalControllerRetries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		limiter := workqueue.DefaultTypedControllerRateLimiter[string]()
		queue := workqueue.NewTypedRateLimitingQueue(limiter)
		checkRetries(t, queue, func(f syncFunc) { runWorker(t.Context(), queue, f) })
	})
}

func TestReplacingTheQueuePreservesRetries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		queue := newMigratedQueue()
		checkRetries(t, queue, func(f syncFunc) { runWorker(t.Context(), queue, f) })
	})
}

func TestReplacingTheWorkersPreservesRetries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		queue := newMigratedQueue()
		checkRetries(t, queue, func(syncHandler syncFunc) {
			runner := typedqueue.Runner[string]{Queue: queue, Workers: 4, Process: syncHandler}
			err := runner.Run(ctx)
			if err != nil {
				t.Errorf("Run() = %v, want nil", err)
			}
		})
	})
}

func runPodController(
	ctx context.Context, lw cache.ListerWatcher, syncPod func(context.Context, *corev1.Pod) error,
) error {
	queue := &typedqueue.RateLimitingQueue[types.NamespacedName]{
		Limiter:    typedqueue.NewDefaultControllerRateLimiter[types.NamespacedName](),
		RetryOnAdd: true,
	}
	pods := typedqueue.NewInformer(kube.KeyOf[*corev1.Pod], kube.Source[*corev1.Pod](lw))
	pods.Feed(queue)

	runner := typedqueue.Runner[types.NamespacedName]{
		Queue:     queue,
		Workers:   4,
		Informers: []typedqueue.Runnable{pods},
		Process: func(ctx context.Context, key types.NamespacedName) error {
			pod, ok := pods.Store().Get(key)
			if !ok {
				return nil // the pod has been deleted
			}
			return syncPod(ctx, pod)
		},
	}
	return runner.Run(ctx)
}

func TestMigratedControllerSyncsEachVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		server := newFakeServer(t, newPod("a", "node1"))
		time.AfterFunc(time.Minute, func() { server.Modify(newPod("a", "node2")) })
		time.AfterFunc(2*time.Minute, func() { server.Delete(newPod("a", "node2")) })

		var nodes []string
		err := runPodController(ctx, server, func(_ context.Context, pod *corev1.Pod) error {
			nodes = append(nodes, pod.Spec.NodeName)
			return nil
		})

		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("runPodController() = %v, want %v", err, context.DeadlineExceeded)
		}
		checkEqual(t, "synced nodes", nodes, []string{"node1", "node2"})
	})
}
