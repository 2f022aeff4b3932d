package kube_test

import (
	"slices"
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"

	"example.com/typedqueue/internal/check"
)

// Each case is a row of "Informers" in DIFFERENCES.md. Its changes arrive while the
// handler is busy with the initial list, which is the pod "first".
func TestInformerComparedWithClientGo(t *testing.T) {
	type outcome struct {
		Cached []string // the pods in the cache while the handler is busy
		Calls  []string // to the handler, after that
	}
	tests := []struct {
		name           string
		change         func(fakeServer)
		clientGo, ours outcome
	}{
		{
			name:     "a slow handler holds back the cache",
			change:   func(server fakeServer) { server.Add(newPod("a", "node1")) },
			clientGo: outcome{Cached: []string{"a", "first"}, Calls: []string{"OnAdd a@node1"}},
			ours:     outcome{Cached: []string{"first"}, Calls: []string{"OnAdd a@node1"}},
		},
		{
			name: "an update merges into OnAdd",
			change: func(server fakeServer) {
				server.Add(newPod("a", "node1"))
				server.Modify(newPod("a", "node2"))
			},
			clientGo: outcome{Cached: []string{"a", "first"}, Calls: []string{"OnAdd a@node1", "OnUpdate a@node2"}},
			ours:     outcome{Cached: []string{"first"}, Calls: []string{"OnAdd a@node2"}},
		},
		{
			name: "the order holds only for each object",
			change: func(server fakeServer) {
				server.Add(newPod("a", "node1"))
				server.Add(newPod("b", "node1"))
				server.Delete(newPod("a", "node1"))
			},
			clientGo: outcome{
				Cached: []string{"b", "first"},
				Calls:  []string{"OnAdd a@node1", "OnAdd b@node1", "OnDelete a@node1"},
			},
			ours: outcome{
				Cached: []string{"first"},
				Calls:  []string{"OnAdd a@node1", "OnDelete a@node1", "OnAdd b@node1"},
			},
		},
	}
	for _, tt := range tests {
		run := func(library string, start startFunc, want outcome) {
			check.Bubble(t, tt.name+"/"+library, func(t *testing.T) {
				var got outcome
				resume := make(chan struct{})
				handle := func(call string, pod *corev1.Pod) {
					if pod.Name == "first" {
						<-resume
						return
					}
					got.Calls = append(got.Calls, call+" "+pod.Name+"@"+pod.Spec.NodeName)
				}
				server := newFakeServer(t, newPod("first", ""))
				cached := start(t, server, handle)
				synctest.Wait()

				tt.change(server)
				synctest.Wait()
				got.Cached = cached()
				slices.Sort(got.Cached)

				close(resume)
				synctest.Wait()
				check.Equal(t, "outcome", got, want)
			})
		}
		run("client-go", startClientGoInformer, tt.clientGo)
		run("typedqueue", startOurInformer, tt.ours)
	}
}

// A startFunc runs an informer until the test ends, with a handler that passes each
// call to handle. The function that it returns lists the names in the cache.
type startFunc func(t *testing.T, server fakeServer, handle func(call string, pod *corev1.Pod)) (cached func() []string)

func startClientGoInformer(t *testing.T, server fakeServer, handle func(string, *corev1.Pod)) func() []string {
	lw := &cache.ListWatch{ListWithContextFunc: server.List, WatchFuncWithContext: server.Watch}
	pods := cache.NewSharedInformer(lw, new(corev1.Pod), 0)
	_, err := pods.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc:    func(obj any) { handle("OnAdd", obj.(*corev1.Pod)) },
		UpdateFunc: func(_, obj any) { handle("OnUpdate", obj.(*corev1.Pod)) },
		DeleteFunc: func(obj any) { handle("OnDelete", obj.(*corev1.Pod)) },
	})
	check.ErrorIs(t, "AddEventHandler()", err, nil)
	go pods.RunWithContext(t.Context())

	return func() (names []string) {
		for _, obj := range pods.GetStore().List() {
			names = append(names, obj.(*corev1.Pod).Name)
		}
		return names
	}
}

func startOurInformer(t *testing.T, server fakeServer, handle func(string, *corev1.Pod)) func() []string {
	pods := newPodInformer(server)
	pods.AddHandler(podHandler{
		OnAdd:    func(_ types.NamespacedName, pod *corev1.Pod, _ bool) { handle("OnAdd", pod) },
		OnUpdate: func(_ types.NamespacedName, _, pod *corev1.Pod) { handle("OnUpdate", pod) },
		OnDelete: func(_ types.NamespacedName, pod *corev1.Pod) { handle("OnDelete", pod) },
	})
	go pods.Run(t.Context())

	return func() []string { return cachedNames(pods) }
}
