package controller

import (
	"strconv"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/cache"
	source "k8s.io/client-go/tools/cache/testing"
	"k8s.io/client-go/util/workqueue"
	"k8s.io/utils/clock"
	"sigs.k8s.io/controller-runtime/pkg/controller/priorityqueue"
)

// TestController runs a small controller, which fails once for each change, until it has seen a pod
// come and go.
func TestController(t *testing.T) {
	server := source.NewFakeControllerSource()
	pod := &v1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "a", Namespace: "b"}}
	server.Add(pod)
	informer := cache.NewSharedInformer(server, pod, 0)
	queue := workqueue.NewTypedRateLimitingQueue(workqueue.DefaultTypedControllerRateLimiter[string]())
	add := func(obj any) {
		key, _ := cache.DeletionHandlingMetaNamespaceKeyFunc(obj)
		queue.Add(key)
	}
	informer.AddEventHandler(cache.ResourceEventHandlerFuncs{AddFunc: add, DeleteFunc: add})
	go informer.RunWithContext(t.Context())
	for _, want := range []bool{true, false} {
		for range 2 {
			key, _ := queue.Get()
			if _, exists, _ := informer.GetStore().GetByKey(key); key != "b/a" || exists != want {
				t.Errorf("got %s, exists: %v, want b/a, %v", key, exists, want)
			}
			if queue.NumRequeues(key) == 0 {
				queue.AddRateLimited(key)
			} else {
				queue.Forget(key)
			}
			queue.Done(key)
		}
		if want {
			server.Delete(pod)
		}
	}
	queue.ShutDown()
}

// TestVersion waits until an informer's store has the version of the empty list, and of each change.
func TestVersion(t *testing.T) {
	server := source.NewFakeControllerSource()
	informer := cache.NewSharedInformer(server, new(v1.Pod), 0)
	go informer.RunWithContext(t.Context())
	for version := range 100 {
		for informer.GetStore().LastStoreSyncResourceVersion() != strconv.Itoa(version) {
			time.Sleep(time.Millisecond)
		}
		server.Add(&v1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "a"}})
	}
}

// TestPriority makes a queue as controller-runtime does.
func TestPriority(t *testing.T) {
	queue := priorityqueue.New[string]("priority")
	defer queue.ShutDown()
	for i, item := range []string{"low", "high"} {
		queue.AddWithOpts(priorityqueue.AddOpts{Priority: &i}, item)
	}
	if item, priority, _ := queue.GetWithPriority(); item != "high" || priority != 1 {
		t.Errorf("got %s with priority %d", item, priority)
	}
}

// TestClock makes a queue that typedqueue cannot replace.
func TestClock(t *testing.T) {
	own := struct{ clock.RealClock }{}
	workqueue.NewTypedWithConfig(workqueue.TypedQueueConfig[string]{Clock: own}).ShutDown()
}

func TestFailure(t *testing.T) { t.Error("this test fails") }

func TestSlow(t *testing.T) {
	println("started")
	time.Sleep(time.Second)
}
