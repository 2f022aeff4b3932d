package kube_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"

	"example.com/typedqueue"
)

// An eventFunc is a handler for all three kinds of event.
type eventFunc func(typ typedqueue.DeltaType, obj any)

// A testInformer watches a server that starts out with pod "a" on "node1".
type testInformer struct {
	server     fakeServer
	addHandler func(eventFunc)
	start      func()
	hasSynced  func() bool
}

var informers = pair[constructor[testInformer]]{
	upstream: func(t *testing.T) testInformer {
		server := newFakeServer(t, newPod("a", "node1"))
		informer := cache.NewSharedInformer(server, new(corev1.Pod), 0)
		return testInformer{
			server: server,
			addHandler: func(f eventFunc) {
				informer.AddEventHandler(cache.ResourceEventHandlerFuncs{
					AddFunc:    func(obj any) { f(typedqueue.Added, obj) },
					UpdateFunc: func(_, obj any) { f(typedqueue.Updated, obj) },
					DeleteFunc: func(obj any) { f(typedqueue.Deleted, obj) },
				})
			},
			start:     func() { go informer.RunWithContext(t.Context()) },
			hasSynced: informer.HasSynced,
		}
	},
	typedqueue: func(t *testing.T) testInformer {
		server := newFakeServer(t, newPod("a", "node1"))
		informer := newPodInformer(server)
		return testInformer{
			server: server,
			addHandler: func(f eventFunc) {
				informer.AddHandler(podHandler{
					OnAdd:    func(_ types.NamespacedName, p *corev1.Pod, _ bool) { f(typedqueue.Added, p) },
					OnUpdate: func(_ types.NamespacedName, _, p *corev1.Pod) { f(typedqueue.Updated, p) },
					OnDelete: func(_ types.NamespacedName, p *corev1.Pod) { f(typedqueue.Deleted, p) },
				})
			},
			start:     func() { go informer.Run(t.Context()) },
			hasSynced: startCall(func() { informer.WaitSynced(t.Context()) }),
		}
	},
}

func slowHandler(typedqueue.DeltaType, any) { time.Sleep(time.Minute) }

func TestHandlerSeesChangesAndRelists(t *testing.T) {
	want := []podEvent{
		{Type: typedqueue.Added, Name: "a", Node: "node1"},
		{Type: typedqueue.Added, Name: "b", Node: "node1"},
		{Type: typedqueue.Updated, Name: "a", Node: "node2"},
		{Type: typedqueue.Deleted, Name: "b", Node: "node1"},
		{Type: typedqueue.Updated, Name: "a", Node: "node2"}, // from the relist
	}
	compare(t, informers, both(want), func(inf testInformer) []podEvent {
		var recorder podRecorder
		inf.addHandler(func(typ typedqueue.DeltaType, obj any) {
			recorder.record(obj.(*corev1.Pod), podEvent{Type: typ})
		})
		inf.start()
		advance(time.Minute)

		inf.server.Add(newPod("b", "node1"))
		advance(time.Minute)
		inf.server.Modify(newPod("a", "node2"))
		advance(time.Minute)
		inf.server.Delete(newPod("b", "node1"))
		advance(time.Minute)

		// Changes that the watch misses force a relist.
		inf.server.AddDropWatch(newPod("c", "node1"))
		inf.server.DeleteDropWatch(newPod("c", "node1"))
		inf.server.ResetWatch()
		advance(time.Minute)
		return recorder.events
	})
}

func TestUpdatesCoalesceBehindSlowHandler(t *testing.T) {
	wantUpdates := pair[int]{upstream: 3, typedqueue: 1}
	compare(t, informers, wantUpdates, func(inf testInformer) (updates int) {
		inf.addHandler(func(typ typedqueue.DeltaType, _ any) {
			if typ == typedqueue.Updated {
				updates++
			}
			time.Sleep(time.Minute)
		})
		inf.start()
		advance(time.Second)

		for range 3 {
			inf.server.Modify(newPod("a", "node2"))
		}
		advance(time.Hour)
		return updates
	})
}

func TestHandlersRunSequentially(t *testing.T) {
	wantSecondCalled := pair[bool]{upstream: true, typedqueue: false}
	compare(t, informers, wantSecondCalled, func(inf testInformer) bool {
		var called atomic.Bool
		inf.addHandler(slowHandler)
		inf.addHandler(func(typedqueue.DeltaType, any) { called.Store(true) })
		inf.start()
		advance(time.Second)
		return called.Load()
	})
}

func TestInitialSyncWaitsForHandlers(t *testing.T) {
	wantSynced := pair[bool]{upstream: true, typedqueue: false}
	compare(t, informers, wantSynced, func(inf testInformer) bool {
		inf.addHandler(slowHandler)
		inf.start()
		advance(time.Second)
		return inf.hasSynced()
	})
}

func TestMissedDeletionDeliversTypedObject(t *testing.T) {
	wantType := pair[string]{upstream: "cache.DeletedFinalStateUnknown", typedqueue: "*v1.Pod"}
	compare(t, informers, wantType, func(inf testInformer) string {
		var deleted any
		inf.addHandler(func(typ typedqueue.DeltaType, obj any) {
			if typ == typedqueue.Deleted {
				deleted = obj
			}
		})
		inf.start()
		advance(time.Minute)

		inf.server.DeleteDropWatch(newPod("a", "node1"))
		inf.server.ResetWatch()
		advance(time.Minute)
		return fmt.Sprintf("%T", deleted)
	})
}
