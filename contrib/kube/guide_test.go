package kube_test

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/workqueue"
	"k8s.io/utils/ptr"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/config"
	"sigs.k8s.io/controller-runtime/pkg/controller"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/kube"
)

// This file has the code of README.md.

func setUp(mgr ctrl.Manager, r reconcile.Reconciler) error {
	return ctrl.NewControllerManagedBy(mgr).
		For(&corev1.Pod{}).
		WithOptions(controller.Options{NewQueue: kube.NewQueue[reconcile.Request]}).
		Complete(r)
}

// run reconciles pods until ctx is done.
func run(ctx context.Context, lw cache.ListerWatcher, reconcile func(context.Context, *corev1.Pod) error) error {
	pods := typedqueue.NewInformer(kube.Key[*corev1.Pod], kube.Source[*corev1.Pod](lw))
	queue := &typedqueue.RateLimitingQueue[types.NamespacedName]{RetryOnAdd: true}
	pods.Feed(queue)
	return queue.RunController(ctx, 4, func(ctx context.Context, key types.NamespacedName) error {
		pod, exists := pods.Store().Get(key)
		if !exists {
			return nil
		}
		return reconcile(ctx, pod)
	}, pods)
}

// TestGuide checks that the code of README.md is in this file.
func TestGuide(t *testing.T) {
	readme, err := os.ReadFile("README.md")
	if err != nil {
		t.Fatal(err)
	}
	code, err := os.ReadFile("guide_test.go")
	if err != nil {
		t.Fatal(err)
	}
	withoutIndent := func(code []byte) string { return regexp.MustCompile(`\n\s+`).ReplaceAllString(string(code), "\n") }
	blocks := regexp.MustCompile("(?s)```go(\n.*?)```").FindAllSubmatch(readme, -1)
	if len(blocks) == 0 {
		t.Error("no code in README.md")
	}
	for _, block := range blocks {
		if !strings.Contains(withoutIndent(code), withoutIndent(block[1])) {
			t.Errorf("not in guide_test.go:%s", block[1])
		}
	}
}

// TestGuide_NewModule runs the commands of README.md in a new module, with a clone beside it.
func TestGuide_NewModule(t *testing.T) {
	readme, err := os.ReadFile("README.md")
	if err != nil {
		t.Fatal(err)
	}
	commands := regexp.MustCompile("(?s)```sh\n(go mod edit.*?)```").FindSubmatch(readme)[1]
	cmd := exec.Command("sh", "-ec", `
		ln -s "$CLONE" typedqueue
		mkdir new
		cd new
		go mod init example.com/new
		printf 'package new\nimport (\n_ "example.com/typedqueue/contrib/kube"\n_ "k8s.io/api/core/v1"\n)\n' >new.go
		`+string(commands)+`
		go list -deps .`)
	cmd.Dir = t.TempDir()
	clone, err := filepath.Abs("..")
	if err != nil {
		t.Fatal(err)
	}
	cmd.Env = append(os.Environ(), "CLONE="+clone)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

func TestGuide_ControllerRuntime(t *testing.T) {
	mgr, err := ctrl.NewManager(&rest.Config{}, ctrl.Options{Controller: config.Controller{SkipNameValidation: ptr.To(true)}})
	if err != nil {
		t.Fatal(err)
	}
	if err := setUp(mgr, reconcile.Func(nil)); err != nil {
		t.Error(err)
	}
}

// With kube.Manager, a controller has the queue of kube although nothing in its options says so.
func TestGuide_Manager(t *testing.T) {
	mgr, err := ctrl.NewManager(&rest.Config{}, ctrl.Options{Controller: config.Controller{SkipNameValidation: ptr.To(true)}})
	if err != nil {
		t.Fatal(err)
	}
	mgr = kube.Manager(mgr)
	c, err := ctrl.NewControllerManagedBy(mgr).For(&corev1.Pod{}).Build(reconcile.Func(nil))
	if err != nil {
		t.Fatal(err)
	}
	newQueue := reflect.ValueOf(c).Elem().FieldByName("NewQueue")
	q := newQueue.Call([]reflect.Value{reflect.ValueOf(""), reflect.Zero(newQueue.Type().In(1))})[0].Interface()
	if _, ok := q.(*kube.PriorityQueue[reconcile.Request]); !ok {
		t.Errorf("the controller has a %T", q)
	}
}

func TestGuide_Fields(t *testing.T) {
	newQueue := func(name string, limiter workqueue.TypedRateLimiter[reconcile.Request]) workqueue.TypedRateLimitingInterface[reconcile.Request] {
		q := kube.NewQueue(name, limiter)
		q.(*kube.PriorityQueue[reconcile.Request]).MinInterval = time.Second // reconcile an object at most once a second
		return q
	}
	synctest.Test(t, func(t *testing.T) {
		q, start := newQueue("", nil), time.Now()
		defer q.ShutDown()
		for range 3 {
			q.Add(request("a"))
			q.Get()
			q.Done(request("a"))
		}
		if d := time.Since(start); d != 2*time.Second {
			t.Errorf("three runs took %v, want 2s", d)
		}
	})
}

func TestGuide_ReportMetrics(t *testing.T) {
	provider := new(kube.StatsProvider)
	queue := new(typedqueue.RateLimitingQueue[string])
	update := kube.ReportMetrics(provider, "pods", &queue.Queue) // before the queue is used
	queue.Add("a")
	update()
	if s := provider.Queue("pods").Stats(); s.Ready != 1 {
		t.Errorf("%d ready, want 1", s.Ready)
	}
}

type reconcileFunc = func(ctx context.Context, key string) error

func TestGuide_QueueBefore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		queue := workqueue.NewTypedRateLimitingQueue(workqueue.DefaultTypedControllerRateLimiter[string]())
		testRetries(t, queue, func(reconcile reconcileFunc) { work(t.Context(), queue, reconcile) })
	})
}

func TestGuide_QueueStep1(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		queue := &typedqueue.RateLimitingQueue[string]{
			Limiter:    typedqueue.NewDefaultControllerRateLimiter[string](),
			RetryOnAdd: true, // an item that failed is tried again as soon as it is added
		}
		testRetries(t, queue, func(reconcile reconcileFunc) { work(t.Context(), queue, reconcile) })
	})
}

func TestGuide_QueueStep2(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, queue := t.Context(), new(typedqueue.RateLimitingQueue[string])
		testRetries(t, queue, func(reconcile reconcileFunc) {
			err := queue.Run(ctx, 4, reconcile)
			if err != nil {
				t.Error(err)
			}
		})
	})
}

func work(ctx context.Context, queue workqueue.TypedRateLimitingInterface[string], reconcile reconcileFunc) {
	for {
		key, shutdown := queue.Get()
		if shutdown {
			return
		}
		if err := reconcile(ctx, key); err != nil {
			queue.AddRateLimited(key)
		} else {
			queue.Forget(key)
		}
		queue.Done(key)
	}
}

// testRetries checks that run, which works on queue, tries a key again until it succeeds.
func testRetries(t *testing.T, queue workqueue.TypedRateLimitingInterface[string], run func(reconcileFunc)) {
	calls := 0
	queue.Add("a")
	time.AfterFunc(time.Minute, queue.ShutDown)
	run(func(context.Context, string) error {
		if calls++; calls < 3 {
			return errors.New("not yet")
		}
		return nil
	})
	if calls != 3 {
		t.Errorf("%d calls, want 3", calls)
	}
	time.Sleep(time.Minute) // until client-go's queue has ended its goroutines
}

func TestGuide_Informer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer(pod("a", "1"))
		defer s.Shutdown()
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		time.AfterFunc(time.Minute, func() { s.Modify(pod("a", "2")) })
		time.AfterFunc(2*time.Minute, func() { s.Delete(pod("a", "2")) })
		var nodes []string
		err := run(ctx, s, func(_ context.Context, pod *corev1.Pod) error {
			nodes = append(nodes, pod.Spec.NodeName)
			return nil
		})
		if !errors.Is(err, context.DeadlineExceeded) || !slices.Equal(nodes, []string{"1", "2"}) {
			t.Errorf("reconciled %q and returned %v", nodes, err)
		}
	})
}

func TestGuide_ListerWatcher(t *testing.T) {
	clientset, err := kubernetes.NewForConfig(&rest.Config{})
	if err != nil {
		t.Fatal(err)
	}
	lw := cache.NewListWatchFromClient(clientset.CoreV1().RESTClient(), "pods", metav1.NamespaceAll, fields.Everything())
	kube.Source[*corev1.Pod](lw)
}
