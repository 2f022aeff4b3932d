package kube_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	"k8s.io/apimachinery/pkg/watch"
	cachetesting "k8s.io/client-go/tools/cache/testing"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/kube"
)

func init() {
	// The second handler limits the rate of errors. It cannot be used in several synctest bubbles.
	utilruntime.ErrorHandlers = utilruntime.ErrorHandlers[:1]
}

// server is client-go's fake of an API server. It cannot send a list as a stream.
type server struct {
	*cachetesting.FakeControllerSource
}

func newServer(pods ...*corev1.Pod) server {
	s := server{cachetesting.NewFakeControllerSource()}
	for _, p := range pods {
		s.Add(p)
	}
	return s
}

func (server) IsWatchListSemanticsUnSupported() bool { return true }

// pod returns a pod. Different nodes make different versions of it.
func pod(name, node string) *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name},
		Spec:       corev1.PodSpec{NodeName: node},
	}
}

func TestSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer(pod("a", "1"), pod("b", "1"))
		defer s.Shutdown()
		pods := typedqueue.NewInformer(kube.Key[*corev1.Pod], kube.Source[*corev1.Pod](s))
		var events []string
		pods.Handle(typedqueue.Handler[types.NamespacedName, *corev1.Pod]{
			OnAdd: func(key types.NamespacedName, p *corev1.Pod, initial bool) {
				events = append(events, fmt.Sprintf("add %v %s %t", key, p.Spec.NodeName, initial))
			},
			OnUpdate: func(key types.NamespacedName, old, p *corev1.Pod) {
				if old.ResourceVersion != p.ResourceVersion {
					events = append(events, fmt.Sprintf("update %v %s %s", key, old.Spec.NodeName, p.Spec.NodeName))
				}
			},
			OnDelete: func(key types.NamespacedName, p *corev1.Pod) {
				events = append(events, fmt.Sprintf("delete %v %s", key, p.Spec.NodeName))
			},
		})
		var lastError error
		pods.OnError = func(err error) { lastError = err }

		var cancel context.CancelFunc
		ended := make(chan error)
		run := func() {
			var ctx context.Context
			ctx, cancel = context.WithCancel(t.Context())
			go func() { ended <- pods.Run(ctx) }()
		}
		for _, step := range []struct {
			name   string
			change func()
			events []string
			err    string
		}{
			{"first list", run, []string{"add ns/a 1 true", "add ns/b 1 true"}, ""},
			{"added", func() { s.Add(pod("c", "1")) }, []string{"add ns/c 1 false"}, ""},
			{"modified", func() { s.Modify(pod("a", "2")) }, []string{"update ns/a 1 2"}, ""},
			{"deleted", func() { s.Delete(pod("b", "")) }, []string{"delete ns/b 1"}, ""},
			{"not a pod", func() { s.Add(new(corev1.Node)); s.Delete(new(corev1.Node)) }, nil, ""},
			{"version expired", func() {
				s.AddDropWatch(pod("d", "1"))
				s.ModifyDropWatch(pod("a", "3"))
				s.DeleteDropWatch(pod("c", ""))
				s.ResetWatch()
			}, []string{"add ns/d 1 false", "delete ns/c 1", "update ns/a 2 3"}, "too old resource version"},
			{"watch fails", func() {
				s.AddDropWatch(pod("e", "1"))
				s.Broadcaster.Action(watch.Error, new(metav1.Status))
			}, []string{"add ns/e 1 false"}, "the watch of *v1.Pod has ended"},
			{"list fails for a while", func() {
				s.ListError = errors.New("no leader")
				s.AddDropWatch(pod("f", "1"))
				s.ResetWatch()
				time.Sleep(10 * time.Second)
				synctest.Wait()
				s.ListError = nil
				s.ModifyDropWatch(pod("f", "2"))
			}, []string{"add ns/f 2 false"}, "no leader"},
			{"ended and run again", func() {
				cancel()
				<-ended
				s.Delete(pod("f", ""))
				run()
			}, []string{"delete ns/f 2"}, ""},
		} {
			events, lastError = nil, nil
			step.change()
			time.Sleep(time.Minute)
			synctest.Wait()
			slices.Sort(events)
			if !slices.Equal(events, step.events) {
				t.Errorf("%s: events %q, want %q", step.name, events, step.events)
			}
			if (lastError != nil) != (step.err != "") || !strings.Contains(fmt.Sprint(lastError), step.err) {
				t.Errorf("%s: error %v, want %q", step.name, lastError, step.err)
			}
		}
		cancel()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Errorf("Run() = %v, want %v", err, context.Canceled)
		}
	})
}

// A list with an object of another type fails, and changes nothing.
func TestSource_WrongType(t *testing.T) {
	s := newServer(pod("a", "1"))
	defer s.Shutdown()
	s.Add(new(corev1.Node))
	store := typedqueue.NewStore(kube.Key[*corev1.Pod])
	err := kube.Source[*corev1.Pod](s)(t.Context(), store)
	if err == nil || store.Len() != 0 {
		t.Errorf("error %v, and %d objects in the store", err, store.Len())
	}
}

func TestSource_Nil(t *testing.T) {
	defer func() {
		if r := recover(); r != "typedqueue: nil ListerWatcher" {
			t.Errorf("panic: %v", r)
		}
	}()
	kube.Source[*corev1.Pod](nil)
}
