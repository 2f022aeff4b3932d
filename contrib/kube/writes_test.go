package kube_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"sigs.k8s.io/controller-runtime/pkg/envtest"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/kube"
)

// podClient is a part of the client of a clientset.
type podClient interface {
	Create(ctx context.Context, pod *corev1.Pod, options metav1.CreateOptions) (*corev1.Pod, error)
	Get(ctx context.Context, name string, options metav1.GetOptions) (*corev1.Pod, error)
}

// keepOnePod is a controller that looks every second whether there is a pod, and creates one if not. The
// API server chooses its name, so it would accept a second one.
func keepOnePod(ctx context.Context, pods *typedqueue.Informer[types.NamespacedName, *corev1.Pod], client podClient) error {
	newPod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{GenerateName: "worker-"},
		Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "worker", Image: "worker"}}},
	}
	var queue typedqueue.RateLimitingQueue[string]
	queue.Add("the pod")
	return queue.RunController(ctx, 1, func(ctx context.Context, _ string) error {
		if pods.Store().Len() > 0 {
			return typedqueue.RequeueAfter(time.Second)
		}
		pod, err := client.Create(ctx, newPod, metav1.CreateOptions{})
		if err != nil {
			return err
		}
		if err := kube.WaitForWrite(ctx, pods.Store(), pod, client.Get); err != nil {
			return err
		}
		return typedqueue.RequeueAfter(time.Second)
	}, pods)
}

// slowInformer returns an informer to which each object takes some time.
func slowInformer(lw cache.ListerWatcher, delay time.Duration) *typedqueue.Informer[types.NamespacedName, *corev1.Pod] {
	pods := typedqueue.NewInformer(kube.Key[*corev1.Pod], kube.Source[*corev1.Pod](lw))
	pods.Transform = func(pod *corev1.Pod) *corev1.Pod {
		time.Sleep(delay)
		return pod
	}
	return pods
}

// fakeClient is the client of a fake server. The first pods are deleted before anybody sees them.
type fakeClient struct {
	server
	lose, created int
}

func (c *fakeClient) Create(_ context.Context, pod *corev1.Pod, _ metav1.CreateOptions) (*corev1.Pod, error) {
	pod = pod.DeepCopy()
	c.created++
	pod.Name = fmt.Sprint(pod.GenerateName, c.created)
	if c.created <= c.lose {
		c.AddDropWatch(pod)
		c.DeleteDropWatch(pod)
	} else {
		c.Add(pod)
	}
	return pod.DeepCopy(), nil
}

func (c *fakeClient) Get(_ context.Context, name string, _ metav1.GetOptions) (*corev1.Pod, error) {
	for _, obj := range c.Items {
		if pod := obj.(*corev1.Pod); pod.Name == name {
			return pod.DeepCopy(), nil
		}
	}
	return nil, apierrors.NewNotFound(schema.GroupResource{}, name)
}

func TestWaitForWrite_OnePod(t *testing.T) {
	for _, test := range []struct {
		name       string
		delay      time.Duration
		lose, want int
	}{
		{"fast watch", 0, 0, 1},
		{"slow watch", 10 * time.Minute, 0, 1},
		{"deleted before anybody sees it", 0, 1, 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			client := &fakeClient{server: newServer(), lose: test.lose}
			defer client.Shutdown()
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			keepOnePod(ctx, slowInformer(client, test.delay), client)
			if client.created != test.want || len(client.Items) != 1 {
				t.Errorf("%s: %d pods created, of which %d exist; want %d and 1",
					test.name, client.created, len(client.Items), test.want)
			}
		})
	}
}

// To run this test, set KUBEBUILDER_ASSETS to a directory with kube-apiserver and etcd.
func TestWaitForWrite_APIServer(t *testing.T) {
	if os.Getenv("KUBEBUILDER_ASSETS") == "" {
		t.Skip("KUBEBUILDER_ASSETS is not set")
	}
	var env envtest.Environment
	config, err := env.Start()
	if err != nil {
		t.Fatal(err)
	}
	defer env.Stop()
	clientset, err := kubernetes.NewForConfig(config)
	if err != nil {
		t.Fatal(err)
	}
	client := clientset.CoreV1().Pods("default")
	lw := cache.NewListWatchFromClient(clientset.CoreV1().RESTClient(), "pods", "default", fields.Everything())
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	keepOnePod(ctx, slowInformer(lw, 3*time.Second), client)
	list, err := client.List(t.Context(), metav1.ListOptions{})
	if err != nil || len(list.Items) != 1 {
		t.Errorf("%d pods exist (error %v), want 1", len(list.Items), err)
	}
}

func TestWaitForWrite_Versions(t *testing.T) {
	notFound := apierrors.NewNotFound(schema.GroupResource{}, "a")
	for _, test := range []struct {
		name                   string
		written, store, server string // versions; the object comes into the store after a second
		err, want              error
		wait                   time.Duration
	}{
		{"as written", "9", "9", "9", nil, nil, time.Second},
		{"newer", "9", "10", "10", nil, nil, time.Second},
		{"older", "10", "9", "10", nil, context.DeadlineExceeded, time.Hour},
		{"deleted", "9", "8", "", notFound, notFound, 10 * time.Second},
		{"server does not answer", "10", "9", "", errors.New("timeout"), context.DeadlineExceeded, time.Hour},
		{"newer, and not a number", "v9", "v10", "v10", nil, nil, 10 * time.Second},
		{"older, and not a number", "v9", "v8", "v10", nil, context.DeadlineExceeded, time.Hour},
	} {
		synctest.Test(t, func(t *testing.T) {
			version := func(v string) *corev1.Pod {
				p := pod("a", "")
				p.ResourceVersion = v
				return p
			}
			store := typedqueue.NewStore(kube.Key[*corev1.Pod])
			time.AfterFunc(time.Second, func() { store.Add(version(test.store)) })
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			start := time.Now()
			err := kube.WaitForWrite(ctx, store, version(test.written),
				func(context.Context, string, metav1.GetOptions) (*corev1.Pod, error) {
					return version(test.server), test.err
				})
			if wait := time.Since(start); !errors.Is(err, test.want) || wait != test.wait {
				t.Errorf("%s: %v after %v, want %v after %v", test.name, err, wait, test.want, test.wait)
			}
		})
	}
}

func TestWaitForWrite_Nil(t *testing.T) {
	defer func() {
		if r := recover(); r != "typedqueue: WaitForWrite needs a store and a function" {
			t.Errorf("panic: %v", r)
		}
	}()
	kube.WaitForWrite(t.Context(), typedqueue.NewStore(kube.Key[*corev1.Pod]), pod("a", ""), nil)
}
