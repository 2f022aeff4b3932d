package kube_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-logr/logr/funcr"
	dto "github.com/prometheus/client_model/go"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/util/workqueue"
	"k8s.io/utils/ptr"
	"pgregory.net/rapid"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/controller"
	"sigs.k8s.io/controller-runtime/pkg/controller/priorityqueue"
	"sigs.k8s.io/controller-runtime/pkg/event"
	"sigs.k8s.io/controller-runtime/pkg/handler"
	"sigs.k8s.io/controller-runtime/pkg/metrics"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"
	"sigs.k8s.io/controller-runtime/pkg/source"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/kube"
)

// logs are the lines that controller-runtime and kube have logged.
var logs struct {
	sync.Mutex
	lines []string
}

func init() {
	ctrl.SetLogger(funcr.New(func(_, line string) {
		logs.Lock()
		defer logs.Unlock()
		logs.lines = append(logs.lines, line)
	}, funcr.Options{Verbosity: 5}))
}

func request(name string) reconcile.Request {
	return reconcile.Request{NamespacedName: types.NamespacedName{Namespace: "ns", Name: name}}
}

// startController starts a controller with one worker, whose queue gets the requests.
func startController(t *testing.T, ctx context.Context, r reconcile.Func, requests ...reconcile.Request) (ended <-chan error) {
	t.Helper()
	c, err := controller.NewUnmanaged("test", controller.Options{
		NewQueue:           kube.NewQueue[reconcile.Request],
		Reconciler:         r,
		SkipNameValidation: ptr.To(true),
	})
	if err != nil {
		t.Fatal(err)
	}
	err = c.Watch(source.Func(func(_ context.Context, q workqueue.TypedRateLimitingInterface[reconcile.Request]) error {
		for _, r := range requests {
			q.Add(r)
		}
		return nil
	}))
	if err != nil {
		t.Fatal(err)
	}
	end := make(chan error, 1)
	go func() { end <- c.Start(ctx) }()
	return end
}

func TestNewQueue_ControllerRetries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		failed := errors.New("failed")
		results := []struct {
			reconcile.Result
			error
		}{
			{error: failed},
			{error: failed},
			{Result: reconcile.Result{RequeueAfter: time.Hour}},
			{error: failed},
			{},
		}
		var waits []time.Duration
		last := time.Now()
		ctx, cancel := context.WithCancel(t.Context())
		ended := startController(t, ctx, func(context.Context, reconcile.Request) (reconcile.Result, error) {
			waits = append(waits, time.Since(last))
			last = time.Now()
			result := results[len(waits)-1]
			return result.Result, result.error
		}, request("a"))
		time.Sleep(24 * time.Hour)
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
		if want := []time.Duration{0, 5 * time.Millisecond, 10 * time.Millisecond, time.Hour, 5 * time.Millisecond}; !slices.Equal(waits, want) {
			t.Errorf("reconciled after waits of %v, want %v", waits, want)
		}
	})
}

// A controller that is stopped finishes the running calls, and starts no others.
func TestNewQueue_ControllerStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		calls := 0
		ended := startController(t, ctx, func(context.Context, reconcile.Request) (reconcile.Result, error) {
			calls++
			time.Sleep(time.Second)
			return reconcile.Result{}, nil
		}, request("a"), request("b"), request("c"))
		synctest.Wait()
		cancel()
		if err := <-ended; err != nil || calls != 1 {
			t.Errorf("%d calls, error %v; want 1 call", calls, err)
		}
	})
}

// A shutdown ends all workers and drains, also while the queue is paused.
func TestPriorityQueue_ShutDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := kube.NewQueue[string]("", nil).(*kube.PriorityQueue[string])
		q.Add("processing")
		q.Get()
		q.AddAll("processing", "ready")
		q.Pause()
		worker := startWorker(q)
		drained := begin(q.ShutDownWithDrain)
		synctest.Wait()
		q.ShutDown()
		if !drained() {
			t.Error("ShutDownWithDrain does not return")
		}
		q.Done("processing")
		if items := worker(); len(items) > 0 {
			t.Errorf("%q handed out after ShutDown", items)
		}
	}) // panics if the worker has not ended
}

// An object that has changed comes before those of the first list, also if a handler limits the rate.
func TestPriorityQueue_ChangedObjectFirst(t *testing.T) {
	q := kube.NewQueue[reconcile.Request]("", nil)
	defer q.ShutDown()
	h := handler.Funcs{
		CreateFunc: func(_ context.Context, e event.CreateEvent, q workqueue.TypedRateLimitingInterface[reconcile.Request]) {
			q.Add(request(e.Object.GetName()))
		},
		UpdateFunc: func(_ context.Context, e event.UpdateEvent, q workqueue.TypedRateLimitingInterface[reconcile.Request]) {
			q.AddRateLimited(request(e.ObjectNew.GetName()))
		},
	}
	for _, name := range []string{"a", "b", "c"} {
		h.Create(t.Context(), event.CreateEvent{Object: pod(name, ""), IsInInitialList: true}, q)
	}
	changed := pod("c", "")
	changed.ResourceVersion = "2"
	h.Update(t.Context(), event.UpdateEvent{ObjectOld: pod("c", ""), ObjectNew: changed}, q)
	for _, want := range []string{"c", "a", "b"} {
		if r, _ := q.Get(); r != request(want) {
			t.Errorf("Get() = %v, want %v", r, request(want))
		}
	}
}

// What controller-runtime does not use, or the metrics need, cannot be set.
func TestPriorityQueue_Fields(t *testing.T) {
	for _, name := range []string{"MaxAttempts", "OnFailure", "Grace", "OnGet", "OnDone"} {
		if f, _ := reflect.TypeFor[kube.PriorityQueue[string]]().FieldByName(name); f.Type.Size() != 0 {
			t.Errorf("%s can be set to a %v", name, f.Type)
		}
	}
}

// An addition is a call of AddWithOpts.
type addition struct {
	opts  priorityqueue.AddOpts
	items []string
}

func (a addition) GoString() string {
	return fmt.Sprintf("%s with After %v, RateLimited %t, Priority %d", a.items, a.opts.After, a.opts.RateLimited, ptr.Deref(a.opts.Priority, 0))
}

// drawAddition draws any combination of options. The same item never has a delay in one addition and
// none in another: typedqueue then makes two runs of it, as DIFFERENCES.md says.
func drawAddition(t *rapid.T) addition {
	a := addition{items: []string{"now 1", "now 2"}}
	if rapid.Bool().Draw(t, "delayed") {
		a.opts.After = rapid.SampledFrom([]time.Duration{time.Second, 2 * time.Second}).Draw(t, "After")
		a.items = []string{"later 1", "later 2"}
	}
	a.opts.RateLimited = rapid.Bool().Draw(t, "RateLimited")
	a.opts.Priority = rapid.SampledFrom([]*int{nil, ptr.To(-100), ptr.To(0), ptr.To(10)}).Draw(t, "Priority")
	a.items = rapid.Permutation(a.items).Draw(t, "items")[:rapid.IntRange(1, 2).Draw(t, "number")]
	return a
}

// AddWithOpts does the same as with controller-runtime's own queue.
func TestPriorityQueue_AddWithOptsRandomly(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		processing := rapid.SliceOfDistinct(rapid.SampledFrom([]string{"now 1", "later 1"}), rapid.ID).Draw(t, "processing")
		additions := rapid.SliceOfN(rapid.Custom(drawAddition), 1, 6).Draw(t, "additions")
		rapid.SyncTest(t, func(t *rapid.T) {
			theirs, ours := handedOut(newTheirPriorityQueue, processing, additions), handedOut(newOurPriorityQueue, processing, additions)
			if !slices.Equal(theirs, ours) {
				t.Errorf("controller-runtime hands out\n%s\ntypedqueue hands out\n%s", strings.Join(theirs, "\n"), strings.Join(ours, "\n"))
			}
		})
	})
}

// handedOut adds items to a new queue while some are being processed. Then it returns what the queue
// hands out, and when. Items with the same priority are in the order of their names.
func handedOut(newQueue func(limiter) queue, processing []string, additions []addition) (all []string) {
	q := newQueue(typedqueue.NewItemExponentialFailureRateLimiter[string](3*time.Second, 3*time.Second)).(priorityqueue.PriorityQueue[string])
	defer q.ShutDown()
	for _, item := range processing {
		q.Add(item)
		q.Get()
	}
	for _, a := range additions {
		q.AddWithOpts(a.opts, a.items...)
		time.Sleep(100 * time.Millisecond)
	}
	for _, item := range processing {
		q.Done(item)
	}
	for second := range 5 {
		synctest.Wait()
		byPriority := make(map[int][]string)
		var priorities []int
		for q.Len() > 0 {
			item, priority, _ := q.GetWithPriority()
			q.Done(item)
			byPriority[priority] = append(byPriority[priority], item)
			priorities = append(priorities, priority)
		}
		for _, priority := range slices.Compact(priorities) {
			slices.Sort(byPriority[priority])
			all = append(all, fmt.Sprintf("in second %d: %q with priority %d", second, byPriority[priority], priority))
		}
		time.Sleep(time.Second)
	}
	return all
}

// Dashboards and alerts see the same as with controller-runtime's own queue.
func TestNewQueue_Metrics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		use := func(name string, q priorityqueue.PriorityQueue[string]) map[string]float64 {
			defer q.ShutDown()
			q.AddWithOpts(priorityqueue.AddOpts{Priority: ptr.To(-100)}, "a", "b", "c", "d")
			time.Sleep(time.Second)
			for range 3 {
				q.Get()
			}
			time.Sleep(time.Second)
			q.AddWithOpts(priorityqueue.AddOpts{RateLimited: true}, "a") // it has failed
			q.Done("a")
			q.AddWithOpts(priorityqueue.AddOpts{After: time.Hour}, "b") // RequeueAfter
			q.Done("b")
			q.AddAfter("e", time.Hour)
			time.Sleep(time.Minute)
			synctest.Wait()
			return workqueueMetrics(t, name)
		}
		l := typedqueue.NewItemExponentialFailureRateLimiter[string](time.Second, time.Second)
		theirs := use("theirs", priorityqueue.New("theirs", func(o *priorityqueue.Opts[string]) { o.RateLimiter = l }))
		ours := use("ours", kube.NewQueue("ours", l).(*kube.PriorityQueue[string]))
		if len(ours) < 7 || !maps.Equal(theirs, ours) {
			t.Errorf("controller-runtime: %v\n typedqueue:        %v", theirs, ours)
		}
	})
}

// workqueueMetrics returns the metrics that controller-runtime's registry has for the queue called name.
func workqueueMetrics(t *testing.T, name string) map[string]float64 {
	families, err := metrics.Registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	all := make(map[string]float64)
	for _, f := range families {
		for _, m := range f.Metric {
			if strings.HasPrefix(f.GetName(), "workqueue_") && slices.ContainsFunc(m.Label, func(l *dto.LabelPair) bool { return l.GetValue() == name }) {
				h := m.GetHistogram()
				priority := ""
				if f.GetName() == "workqueue_depth" {
					priority = m.Label[slices.IndexFunc(m.Label, func(l *dto.LabelPair) bool { return l.GetName() == "priority" })].GetValue()
				}
				all[f.GetName()+priority] += m.GetGauge().GetValue() + m.GetCounter().GetValue() + float64(h.GetSampleCount()) + h.GetSampleSum()
			}
		}
	}
	return all
}

// What the queue contains is in the log every ten seconds, at the same level as with controller-runtime's own
// queue.
func TestNewQueue_Log(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := kube.NewQueue[string]("logged", nil)
		q.Add("an item")
		time.Sleep(11 * time.Second)
		q.ShutDown()
		time.Sleep(time.Minute)
	})
	logs.Lock()
	defer logs.Unlock()
	lines := slices.DeleteFunc(slices.Clone(logs.lines), func(line string) bool { return !strings.Contains(line, `"controller"="logged"`) })
	if len(lines) != 1 || !strings.HasPrefix(lines[0], `"level"=5 "msg"="workqueue_items"`) || !strings.Contains(lines[0], "an item") {
		t.Errorf("logged %q", lines)
	}
}
