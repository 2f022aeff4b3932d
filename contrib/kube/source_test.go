package kube_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/dynamic"
	dynamicfake "k8s.io/client-go/dynamic/fake"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"
	clienttesting "k8s.io/client-go/testing"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/kube"
	"example.com/typedqueue/informer"
	"example.com/typedqueue/internal/check"
)

// A podEvent is a call to a handler.
type podEvent struct {
	Type    typedqueue.DeltaType
	Name    string
	OldNode string
	Node    string
	Initial bool
}

// A podRecorder records what an informer reports.
type podRecorder struct {
	mu      sync.Mutex
	events  []podEvent
	lastErr error
}

// recordPods subscribes to pods. It ignores updates that change nothing.
func recordPods(pods *podInformer) *podRecorder {
	r := new(podRecorder)
	pods.OnError = func(err error) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.lastErr = err
	}
	pods.AddHandler(podHandler{
		OnAdd: func(_ types.NamespacedName, pod *corev1.Pod, initial bool) {
			r.record(pod, podEvent{Type: typedqueue.Added, Initial: initial})
		},
		OnUpdate: func(_ types.NamespacedName, old, pod *corev1.Pod) {
			if old.ResourceVersion != pod.ResourceVersion {
				r.record(pod, podEvent{Type: typedqueue.Updated, OldNode: old.Spec.NodeName})
			}
		},
		OnDelete: func(_ types.NamespacedName, pod *corev1.Pod) {
			r.record(pod, podEvent{Type: typedqueue.Deleted})
		},
	})
	return r
}

func (r *podRecorder) record(pod *corev1.Pod, e podEvent) {
	r.mu.Lock()
	defer r.mu.Unlock()

	e.Name = pod.Name
	e.Node = pod.Spec.NodeName
	r.events = append(r.events, e)
}

// take lets the informer catch up. It returns the events since the last call,
// sorted by name, and the source's latest error.
func (r *podRecorder) take() ([]podEvent, error) {
	check.Advance(time.Minute)
	r.mu.Lock()
	defer r.mu.Unlock()

	events := r.events
	r.events = nil
	slices.SortStableFunc(events, func(a, b podEvent) int { return strings.Compare(a.Name, b.Name) })
	return events, r.lastErr
}

func TestKeyOfIsNamespaceAndName(t *testing.T) {
	check.Equal(t, "KeyOf", kube.KeyOf(newPod("a", "")), types.NamespacedName{Namespace: "ns", Name: "a"})
}

func TestSourceReportsEveryChange(t *testing.T) {
	updatedA := podEvent{Type: typedqueue.Updated, Name: "a", OldNode: "node1", Node: "node2"}
	deletedB := podEvent{Type: typedqueue.Deleted, Name: "b", Node: "node1"}
	finalB := podEvent{Type: typedqueue.Deleted, Name: "b", Node: "final"}
	addedC := podEvent{Type: typedqueue.Added, Name: "c", Node: "node1"}

	tests := []struct {
		name    string
		change  func(fakeServer)
		want    []podEvent
		wantErr string
	}{
		{
			name: "healthy watch",
			change: func(server fakeServer) {
				server.Modify(newPod("a", "node2"))
				server.Delete(newPod("b", "final"))
				server.Add(newPod("c", "node1"))
			},
			want: []podEvent{updatedA, finalB, addedC},
		},
		{
			name: "object of another type",
			change: func(server fakeServer) {
				server.Add(new(corev1.Node))
				server.Delete(new(corev1.Node))
			},
		},
		{
			name: "expired resource version",
			change: func(server fakeServer) {
				server.ModifyDropWatch(newPod("a", "node2"))
				server.DeleteDropWatch(newPod("b", ""))
				server.AddDropWatch(newPod("c", "node1"))
				server.ResetWatch()
			},
			want:    []podEvent{updatedA, deletedB, addedC},
			wantErr: "ns/pods: too old resource version",
		},
		{
			name: "failed watch",
			change: func(server fakeServer) {
				server.AddDropWatch(newPod("c", "node1"))
				server.Broadcaster.Action(watch.Error, new(metav1.Status))
			},
			want:    []podEvent{addedC},
			wantErr: "ns/pods: the watch has expired or failed",
		},
		{
			name: "failed lists",
			change: func(server fakeServer) {
				server.ListError = errors.New("no leader")
				server.AddDropWatch(newPod("c", "node0"))
				server.ResetWatch()
				check.Advance(10 * time.Second)

				server.ListError = nil
				server.ModifyDropWatch(newPod("c", "node1"))
			},
			want:    []podEvent{addedC},
			wantErr: "no leader",
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := newFakeServer(t, newPod("a", "node1"), newPod("b", "node1"))
				pods := newPodInformer(server)
				recorder := recordPods(pods)
				go pods.Run(t.Context())
				recorder.take() // the initial list

				tt.change(server)

				got, err := recorder.take()
				check.Equal(t, "events", got, tt.want)
				if tt.wantErr == "" && err != nil {
					t.Errorf("source error = %v, want nil", err)
				}
				if !strings.Contains(fmt.Sprint(err), tt.wantErr) {
					t.Errorf("source error = %v, want %q", err, tt.wantErr)
				}
			})
		})
	}
}

// The fake server never ends a watch, and here it also stops reporting changes.
func TestSourceRelistsAfterSilentWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := newFakeServer(t, newPod("a", "node1"))
		pods := newPodInformer(server)
		recorder := recordPods(pods)
		go pods.Run(t.Context())
		recorder.take() // the initial list

		server.ModifyDropWatch(newPod("a", "node2"))
		check.Advance(15 * time.Minute)

		got, err := recorder.take()
		check.Equal(t, "events", got, []podEvent{
			{Type: typedqueue.Updated, Name: "a", OldNode: "node1", Node: "node2"},
		})
		const want = "ns/pods: a list or watch has not ended after 15m"
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("source error = %v, want %q", err, want)
		}
	})
}

// A punctualServer ends each watch at its timeout, as an API server does.
type punctualServer struct{ fakeServer }

func (s punctualServer) Watch(ctx context.Context, options metav1.ListOptions) (watch.Interface, error) {
	w, err := s.fakeServer.Watch(ctx, options)
	if err == nil {
		time.AfterFunc(time.Duration(*options.TimeoutSeconds)*time.Second, w.Stop)
	}
	return w, err
}

func TestSourceKeepsWatchingWhenNothingChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pods := newPodInformer(punctualServer{fakeServer: newFakeServer(t, newPod("a", "node1"))})
		recorder := recordPods(pods)
		go pods.Run(t.Context())

		check.Advance(24 * time.Hour)

		if _, err := recorder.take(); err != nil {
			t.Errorf("source error = %v, want nil", err)
		}
	})
}

func TestSourceListsAtTheStartOfEachCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := newFakeServer(t, newPod("a", "node1"))
		store := typedqueue.NewStore(kube.KeyOf[*corev1.Pod])
		listAndWatch := newPodSource(server)
		callBriefly := func() {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			if err := listAndWatch(ctx, store); err != nil {
				t.Errorf("source error = %v, want nil", err)
			}
		}

		callBriefly()
		check.Equal(t, "objects after the first call", store.Len(), 1)

		server.DeleteDropWatch(newPod("a", ""))
		callBriefly()
		check.Equal(t, "objects after the second call", store.Len(), 0)
	})
}

func TestSourceRejectsListWithWrongType(t *testing.T) {
	server := newFakeServer(t, newPod("a", ""))
	server.Add(new(corev1.Node))
	store := typedqueue.NewStore(kube.KeyOf[*corev1.Pod])

	listAndWatch := newPodSource(server)
	if err := listAndWatch(t.Context(), store); err == nil {
		t.Error("source returned nil, want an error")
	}
	check.Equal(t, "number of stored objects", store.Len(), 0)
}

// A streamingServer answers a watch with the events that a test sends to stream.
type streamingServer struct {
	fakeServer
	stream *watch.FakeWatcher
}

func (s streamingServer) Watch(context.Context, metav1.ListOptions) (watch.Interface, error) {
	return s.stream, nil
}

// endList sends the bookmark that ends a streaming list.
func (s streamingServer) endList() {
	bookmark := new(corev1.Pod)
	bookmark.Annotations = map[string]string{metav1.InitialEventsAnnotationKey: "true"}
	s.stream.Action(watch.Bookmark, bookmark)
}

func TestSourceTransformsStreamedObjectsAsTheyArrive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := streamingServer{fakeServer: newFakeServer(t), stream: watch.NewFake()}
		pods := newPodInformer(server)
		pods.Transform = func(pod *corev1.Pod) *corev1.Pod { return newPod(pod.Name, "") }
		go pods.Run(t.Context())

		pod := newPod("a", "node1")
		untransformed := weak.Make(pod)
		server.stream.Add(pod)
		server.stream.Add(newPod("b", "node1"))
		synctest.Wait()

		runtime.GC()
		if untransformed.Value() != nil {
			t.Error("an untransformed object is retained during the list")
		}

		server.endList()
		synctest.Wait()
		got, _ := pods.Store().Get(types.NamespacedName{Namespace: "ns", Name: "a"})
		check.Equal(t, "stored pod", got, newPod("a", ""))
	})
}

func TestSourceRejectsStreamingListWithWrongType(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := streamingServer{fakeServer: newFakeServer(t), stream: watch.NewFake()}
		server.ListError = errFailed // after a failed stream, the Reflector calls List
		pods := newPodInformer(server)
		go pods.Run(t.Context())

		server.stream.Add(newPod("a", ""))
		server.stream.Add(new(corev1.Node))
		server.endList()
		synctest.Wait()

		check.Equal(t, "number of stored objects", pods.Store().Len(), 0)
	})
}

func TestSourceNamesMissingResource(t *testing.T) {
	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	resource := schema.GroupVersionResource{Group: "example.com", Version: "v1", Resource: "widgets"}
	client := dynamic.NewForConfigOrDie(&rest.Config{Host: server.URL}).Resource(resource).Namespace("shop")

	listAndWatch := kube.Source[*unstructured.Unstructured]("shop/widgets", client, metav1.ListOptions{})
	err := listAndWatch(t.Context(), typedqueue.NewStore(kube.KeyOf[*unstructured.Unstructured]))

	if !apierrors.IsNotFound(err) || !strings.Contains(err.Error(), "shop/widgets") {
		t.Errorf("source error = %v, want a NotFound error that names shop/widgets", err)
	}
}

func TestSourcePassesSelectorsToFakeClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fake := dynamicfake.NewSimpleDynamicClient(scheme.Scheme)
		client := fake.Resource(corev1.SchemeGroupVersion.WithResource("pods"))
		selectors := metav1.ListOptions{LabelSelector: "app=shop", FieldSelector: "spec.nodeName=node1"}
		pods := informer.New(kube.KeyOf, kube.Source[*unstructured.Unstructured]("pods", client, selectors))
		go pods.Run(t.Context())
		synctest.Wait()

		var got []string
		for _, action := range fake.Actions() {
			switch action := action.(type) {
			case clienttesting.ListAction:
				r := action.GetListRestrictions()
				got = append(got, fmt.Sprintf("list %v %v", r.Labels, r.Fields))
			case clienttesting.WatchAction:
				r := action.GetWatchRestrictions()
				got = append(got, fmt.Sprintf("watch %v %v", r.Labels, r.Fields))
			}
		}
		want := []string{"list app=shop spec.nodeName=node1", "watch app=shop spec.nodeName=node1"}
		check.Equal(t, "requests", got, want)
	})
}

func TestSourcePanicsOnInvalidArguments(t *testing.T) {
	check.Panics(t, "empty source name", func() {
		kube.Source[*corev1.Pod]("", newFakeServer(t), metav1.ListOptions{})
	})
	check.Panics(t, "nil client", func() {
		kube.Source[*corev1.Pod, *corev1.PodList]("pods", nil, metav1.ListOptions{})
	})
}
