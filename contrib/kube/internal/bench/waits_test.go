//go:build linux

package bench

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/go-logr/logr"
	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/controller"
	metricsserver "sigs.k8s.io/controller-runtime/pkg/metrics/server"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"

	"example.com/typedqueue/contrib/kube/ctrlqueue"
	"example.com/typedqueue/contrib/kube/internal/apiserver"
)

// These are tests, and not benchmarks, because only a test can use simulated time.
var waits = flag.Bool("waits", false, "print the tables of waits for a Reconcile, which takes minutes")

const (
	workers = 4
	backlog = 1000

	quickTime = 50 * time.Millisecond

	numSlow   = 8
	slowTime  = 30 * time.Second
	slowDelay = 10 * time.Second // until a slow object is reconciled again
)

// queues are the columns of the tables. Nil selects the default queue.
var queues = []ctrlqueue.NewQueueFunc[reconcile.Request]{nil, ctrlqueue.FairBy(ctrlqueue.Namespace)}

func controllerOptions(newQueue ctrlqueue.NewQueueFunc[reconcile.Request]) controller.Options {
	return controller.Options{NewQueue: newQueue, MaxConcurrentReconciles: workers, SkipNameValidation: new(true)}
}

// A scenario is a row of the table. Its function returns the wait with each of queues.
var scenarios = []struct {
	text string
	runs int
	run  func(*trial) []time.Duration
}{
	{text: "A change, after 1,000 in another namespace", runs: 5, run: changeAfterBurst},
	{text: "A change after a restart, during an initial list of 1,000", runs: 5, run: changeDuringList},
	{text: "The last of a namespace's five objects after a restart, beside 1,000 of another", runs: 5, run: smallNamespaceInList},
	{text: "The last of 1,000 changes, beside eight slow objects of another namespace", runs: 1, run: burstBesideSlowObjects},
}

func changeAfterBurst(tr *trial) []time.Duration {
	tr.create("idle", 1)
	tr.startControllers()
	tr.create("busy", backlog)

	start := time.Now()
	return tr.waitsSince(start, tr.create("quiet", 1))
}

func changeDuringList(tr *trial) []time.Duration {
	tr.create("busy", backlog)
	tr.startControllers()

	start := time.Now()
	return tr.waitsSince(start, tr.create("quiet", 1))
}

func smallNamespaceInList(tr *trial) (waits []time.Duration) {
	tr.create("busy", backlog)
	small := tr.create("small", 5)
	tr.startControllers()

	for _, r := range tr.recorders {
		waits = append(waits, r.lastStart(small).Sub(r.firstStart()))
	}
	return waits
}

func burstBesideSlowObjects(tr *trial) []time.Duration {
	tr.create("idle", 1)
	tr.startControllers()
	tr.create(slowNamespace, numSlow)
	time.Sleep(time.Second)

	start := time.Now()
	return tr.waitsSince(start, tr.create("busy", backlog))
}

func TestWaitsWithAPIServer(t *testing.T) {
	if !*waits {
		t.Skip("needs -waits")
	}
	ctrl.SetLogger(logr.Discard())
	config := apiserver.Start(t).Config()
	clientset := kubernetes.NewForConfigOrDie(config)
	for _, name := range []string{"idle", "busy", "quiet", "small", slowNamespace} {
		namespace := &corev1.Namespace{Name: name}
		if _, err := clientset.CoreV1().Namespaces().Create(t.Context(), namespace, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
	}

	fmt.Print("\n| Wait for a Reconcile | Runs | Default queue | ctrlqueue |\n|---|--:|--:|--:|\n")
	for i, sc := range scenarios {
		samples := make([][]time.Duration, len(queues))
		for run := range sc.runs {
			id := fmt.Sprint(i, "-", run)
			ok := t.Run(id, func(t *testing.T) {
				for q, wait := range sc.run(&trial{t: t, id: id, config: config, clientset: clientset}) {
					samples[q] = append(samples[q], wait)
				}
			})
			if !ok {
				return
			}
		}
		fmt.Printf("| %s | %d | %s | %s |\n", sc.text, sc.runs, formatRange(samples[0]), formatRange(samples[1]))
	}
}

// A trial is one run of a scenario. It has a controller for each of queues. They run side
// by side and see the same ConfigMaps, which are those with the trial's label.
type trial struct {
	t         *testing.T
	id        string
	config    *rest.Config
	clientset kubernetes.Interface
	recorders []*recorder // of each controller
}

func (tr *trial) labels() labels.Set { return labels.Set{"trial": tr.id} }

// create creates n ConfigMaps in namespace, and returns their requests.
func (tr *trial) create(namespace string, n int) (requests []reconcile.Request) {
	var g errgroup.Group
	g.SetLimit(8)
	for i := range n {
		req := newRequest(namespace, fmt.Sprint(tr.id, "-", i))
		requests = append(requests, req)
		g.Go(func() error {
			configMap := &corev1.ConfigMap{Name: req.Name, Labels: tr.labels()}
			_, err := tr.clientset.CoreV1().ConfigMaps(namespace).Create(tr.t.Context(), configMap, metav1.CreateOptions{})
			return err
		})
	}
	if err := g.Wait(); err != nil {
		tr.t.Fatal(err)
	}
	return requests
}

// startControllers runs the controllers until the trial ends. It returns when each has
// started a Reconcile, so there must be an object already.
func (tr *trial) startControllers() {
	for _, newQueue := range queues {
		mgr, err := ctrl.NewManager(tr.config, ctrl.Options{
			Cache:   cache.Options{DefaultLabelSelector: tr.labels().AsSelector()},
			Metrics: metricsserver.Options{BindAddress: "0"},
		})
		if err != nil {
			tr.t.Fatal(err)
		}
		r := &recorder{t: tr.t, starts: make(map[reconcile.Request]time.Time)}
		tr.recorders = append(tr.recorders, r)
		err = ctrl.NewControllerManagedBy(mgr).For(&corev1.ConfigMap{}).WithOptions(controllerOptions(newQueue)).Complete(r)
		if err != nil {
			tr.t.Fatal(err)
		}
		runUntilCleanup(tr.t, mgr.Start)
	}
	for _, r := range tr.recorders {
		r.firstStart()
	}
}

// waitsSince returns, for each controller, the time from start until it has started a
// Reconcile of each of requests.
func (tr *trial) waitsSince(start time.Time, requests []reconcile.Request) (waits []time.Duration) {
	for _, r := range tr.recorders {
		waits = append(waits, r.lastStart(requests).Sub(start))
	}
	return waits
}

// A recorder is a reconciler that records when each object's first Reconcile starts.
type recorder struct {
	t *testing.T

	mu     sync.Mutex
	first  time.Time // the earliest of starts
	starts map[reconcile.Request]time.Time
}

func (r *recorder) Reconcile(ctx context.Context, req reconcile.Request) (reconcile.Result, error) {
	r.mu.Lock()
	now := time.Now()
	if len(r.starts) == 0 {
		r.first = now
	}
	if _, ok := r.starts[req]; !ok {
		r.starts[req] = now
	}
	r.mu.Unlock()

	return work(ctx, req), nil
}

// firstStart waits for the first Reconcile, and returns when it started.
func (r *recorder) firstStart() time.Time {
	return r.waitFor(func() time.Time { return r.first })
}

// lastStart waits for a Reconcile of each of requests, and returns when the last started.
func (r *recorder) lastStart(requests []reconcile.Request) time.Time {
	var starts []time.Time
	for _, req := range requests {
		starts = append(starts, r.waitFor(func() time.Time { return r.starts[req] }))
	}
	return slices.MaxFunc(starts, time.Time.Compare)
}

// waitFor calls get with r locked until its result is not zero, and returns that.
func (r *recorder) waitFor(get func() time.Time) time.Time {
	const hangLimit = 10 * time.Minute
	for start := time.Now(); time.Since(start) < hangLimit; time.Sleep(10 * time.Millisecond) {
		r.mu.Lock()
		result := get()
		r.mu.Unlock()
		if !result.IsZero() {
			return result
		}
	}
	r.t.Fatalf("no Reconcile after %v", hangLimit)
	return time.Time{}
}

// The objects of other namespaces take quickTime.
const (
	slowNamespace   = "slow"
	steadyNamespace = "steady"
)

// work takes as long as a Reconcile of req does, and returns its result.
func work(ctx context.Context, req reconcile.Request) (result reconcile.Result) {
	takes := quickTime
	switch req.Namespace {
	case slowNamespace:
		takes, result.RequeueAfter = slowTime, slowDelay
	case steadyNamespace:
		takes = steadyTime
	}

	select {
	case <-time.After(takes):
	case <-ctx.Done():
	}
	return result
}

func newRequest(namespace, name string) (req reconcile.Request) {
	req.Namespace, req.Name = namespace, name
	return req
}

// runUntilCleanup calls run in a goroutine, and stops it when the test ends.
func runUntilCleanup(t *testing.T, run func(context.Context) error) {
	result := make(chan error)
	go func() { result <- run(t.Context()) }()
	t.Cleanup(func() {
		if err := <-result; err != nil {
			t.Error(err)
		}
	})
}

// formatRange returns the least and the greatest of samples.
func formatRange(samples []time.Duration) string {
	least, greatest := formatWait(slices.Min(samples)), formatWait(slices.Max(samples))
	if least == greatest {
		return least
	}
	return least + " to " + greatest
}

func formatWait(d time.Duration) string {
	switch {
	case d < time.Second:
		return fmt.Sprint(d.Milliseconds(), " ms")
	case d < 2*time.Minute:
		return fmt.Sprintf("%.1f s", d.Seconds())
	default:
		return fmt.Sprintf("%.0f min", d.Minutes())
	}
}
