package controller

import (
	"strconv"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/cache"
	cachetesting "k8s.io/client-go/tools/cache/testing"
	"k8s.io/client-go/util/workqueue"
	"k8s.io/utils/clock"
	"sigs.k8s.io/controller-runtime/pkg/controller/priorityqueue"
)

func TestControllerSeesAndRetriesEachChange(t *testing.T) {
	server := cachetesting.NewFakeControllerSource()
	queue := workqueue.NewTypedRateLimitingQueue(workqueue.DefaultTypedControllerRateLimiter[string]())
	defer queue.ShutDown()

	enqueue := func(obj any) {
		key, _ := cache.DeletionHandlingMetaNamespaceKeyFunc(obj)
		queue.Add(key)
	}
	informer := cache.NewSharedInformer(server, new(corev1.Pod), 0)
	informer.AddEventHandler(cache.ResourceEventHandlerFuncs{AddFunc: enqueue, DeleteFunc: enqueue})
	go informer.RunWithContext(t.Context())

	failThenSucceed := func(wantExists bool) {
		t.Helper()
		for _, finish := range []func(string){queue.AddRateLimited, queue.Forget} {
			key, _ := queue.Get()
			_, exists, _ := informer.GetStore().GetByKey(key)
			if key != "ns/a" || exists != wantExists {
				t.Errorf("key, exists = %s, %t, want ns/a, %t", key, exists, wantExists)
			}
			finish(key)
			queue.Done(key)
		}
	}

	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "a"}}
	server.Add(pod)
	failThenSucceed(true)
	server.Delete(pod.DeepCopy())
	failThenSucceed(false)
}

// The test times out if the store misses a version, including the empty list's.
func TestStoreReachesEveryResourceVersion(t *testing.T) {
	server := cachetesting.NewFakeControllerSource()
	informer := cache.NewSharedInformer(server, new(corev1.Pod), 0)
	go informer.RunWithContext(t.Context())

	for version := range 100 {
		for informer.GetStore().LastStoreSyncResourceVersion() != strconv.Itoa(version) {
			time.Sleep(time.Millisecond)
		}
		server.Add(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "a"}})
	}
}

func TestHigherPriorityComesFirst(t *testing.T) {
	queue := priorityqueue.New[string]("priority")
	defer queue.ShutDown()
	for priority, item := range []string{"low", "high"} {
		queue.AddWithOpts(priorityqueue.AddOpts{Priority: &priority}, item)
	}

	if item, priority, _ := queue.GetWithPriority(); item != "high" || priority != 1 {
		t.Errorf("GetWithPriority() = %s, %d, want high, 1", item, priority)
	}
}

// These queues exist only to be counted in tryout's report.
func TestUnusedQueuesShutDown(t *testing.T) {
	type customClock struct{ clock.RealClock }
	for _, config := range []workqueue.TypedQueueConfig[string]{
		{},
		{Clock: customClock{}},
		{Queue: workqueue.DefaultQueue[string]()},
	} {
		workqueue.NewTypedWithConfig(config).ShutDown()
	}
}
