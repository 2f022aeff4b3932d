package ctrlqueue_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-logr/logr"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/util/workqueue"
	"sigs.k8s.io/controller-runtime/pkg/controller"
	"sigs.k8s.io/controller-runtime/pkg/event"
	"sigs.k8s.io/controller-runtime/pkg/handler"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"
	"sigs.k8s.io/controller-runtime/pkg/source"

	"example.com/typedqueue/contrib/kube/ctrlqueue"
	"example.com/typedqueue/internal/check"
)

// These tests run a real controller in virtual time, with its own queue or with ours.

var (
	defaultQueue = controller.Options{}
	fairQueue    = controller.Options{NewQueue: ctrlqueue.FairBy(ctrlqueue.Namespace)}
)

// A behavior is what a Reconcile does.
type behavior struct {
	takes        time.Duration
	requeueAfter time.Duration
	keepsPolling bool // whether it returns the README's result instead
	err          error
}

var (
	quick = behavior{takes: 50 * time.Millisecond}
	slow  = behavior{takes: 30 * time.Second, requeueAfter: 10 * time.Second}
)

// An operator is a controller that records when its Reconciles start.
type operator struct {
	t          *testing.T
	controller controller.Controller
	queue      workqueue.TypedRateLimitingInterface[reconcile.Request] // as its handlers see it
	stopped    chan struct{}                                           // closed to end the Reconciles in flight

	mu        sync.Mutex
	behaviors map[reconcile.Request]behavior
	starts    map[reconcile.Request][]time.Duration
}

// newOperator returns an operator that has no workers until start.
func newOperator(t *testing.T, options controller.Options, workers int) *operator {
	o := &operator{
		t:         t,
		stopped:   make(chan struct{}),
		behaviors: make(map[reconcile.Request]behavior),
		starts:    make(map[reconcile.Request][]time.Duration),
	}
	options.Reconciler, options.MaxConcurrentReconciles = o, workers
	options.Logger, options.SkipNameValidation = logr.Discard(), new(true)

	var err error
	if o.controller, err = controller.NewUnmanaged(anyName, options); err != nil {
		t.Fatal(err)
	}
	return o
}

// start runs the controller until the test ends. It calls prepare just before the
// workers start.
func (o *operator) start(prepare func()) {
	err := o.controller.Watch(source.Func(func(_ context.Context, q workqueue.TypedRateLimitingInterface[reconcile.Request]) error {
		o.queue = q
		prepare()
		return nil
	}))
	check.ErrorIs(o.t, "Watch()", err, nil)

	ctx, cancel := context.WithCancel(context.Background())
	result := make(chan error)
	go func() { result <- o.controller.Start(ctx) }()
	o.t.Cleanup(func() {
		cancel()
		synctest.Wait()
		close(o.stopped)
		check.ErrorIs(o.t, "Start()", <-result, nil)
	})
	synctest.Wait()
}

func (o *operator) Reconcile(_ context.Context, req reconcile.Request) (reconcile.Result, error) {
	o.mu.Lock()
	b := o.behaviors[req]
	o.starts[req] = append(o.starts[req], check.Elapsed())
	o.mu.Unlock()

	select {
	case <-time.After(b.takes):
	case <-o.stopped:
	}
	if b.keepsPolling {
		return reconcile.Result{RequeueAfter: time.Minute, Priority: new(0)}, nil
	}
	return reconcile.Result{RequeueAfter: b.requeueAfter}, b.err
}

// change delivers an event for each of objects, which then behave as b.
func (o *operator) change(b behavior, objects ...reconcile.Request) { o.deliver(b, objects, false) }

// list is like change for the objects of an initial list.
func (o *operator) list(b behavior, objects ...reconcile.Request) { o.deliver(b, objects, true) }

func (o *operator) deliver(b behavior, objects []reconcile.Request, initial bool) {
	for _, req := range objects {
		o.mu.Lock()
		o.behaviors[req] = b
		o.mu.Unlock()

		obj := &corev1.ConfigMap{Namespace: req.Namespace, Name: req.Name}
		e := event.CreateEvent{Object: obj, IsInInitialList: initial}
		new(handler.EnqueueRequestForObject).Create(o.t.Context(), e, o.queue)
	}
}

// startsOf returns when the Reconciles of obj have started.
func (o *operator) startsOf(obj reconcile.Request) []time.Duration {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Clone(o.starts[obj])
}

// count returns the number of Reconciles of objects that have started.
func (o *operator) count(objects []reconcile.Request) (n int) {
	for _, obj := range objects {
		n += len(o.startsOf(obj))
	}
	return n
}

// timeChanges changes objects, which must be new, and returns how long the last one waits.
func (o *operator) timeChanges(objects ...reconcile.Request) (longest time.Duration) {
	changed := check.Elapsed()
	o.change(quick, objects...)
	for _, obj := range objects {
		for len(o.startsOf(obj)) == 0 {
			if check.Elapsed() > changed+time.Hour {
				o.t.Fatalf("%v has waited for an hour", obj)
			}
			synctest.Sleep(time.Second)
		}
		longest = max(longest, o.startsOf(obj)[0]-changed)
	}
	return longest
}

// inNamespace returns n objects of one namespace.
func inNamespace(namespace string, n int) (objects []reconcile.Request) {
	for i := range n {
		objects = append(objects, newRequest(namespace, i))
	}
	return objects
}

// inOwnNamespaces returns n objects, each in a namespace of its own.
func inOwnNamespaces(prefix string, n int) (objects []reconcile.Request) {
	for i := range n {
		objects = append(objects, newRequest(fmt.Sprint(prefix, i), 0))
	}
	return objects
}

func TestSlowNamespaceAtMostDoublesTheTimeOfBurst(t *testing.T) {
	failing := behavior{takes: slow.takes, err: errors.New("timeout")}
	tests := []struct {
		workers, slowObjects, changes int
		slow                          behavior
	}{
		{workers: 4, slowObjects: 8, changes: 1000, slow: slow},
		{workers: 3, slowObjects: 8, changes: 1000, slow: slow},
		{workers: 2, slowObjects: 8, changes: 1000, slow: failing},
		{workers: 1, slowObjects: 1, changes: 100, slow: failing},
	}
	for _, tt := range tests {
		burstTime := func(options controller.Options) (took time.Duration) {
			synctest.Test(t, func(t *testing.T) {
				o := newOperator(t, options, tt.workers)
				o.start(func() { o.change(tt.slow, inNamespace("slow", tt.slowObjects)...) })
				synctest.Sleep(time.Second)
				took = o.timeChanges(inNamespace("burst", tt.changes)...)
			})
			return took
		}
		what := fmt.Sprintf("time of the burst with %d workers", tt.workers)
		check.Between(t, what, burstTime(fairQueue), 0, 2*burstTime(defaultQueue)+slow.takes)
	}
}

func TestSmallNamespacesAtMostDoubleTheGapBetweenPolls(t *testing.T) {
	objects := slices.Concat(inNamespace("large", 500), inOwnNamespaces("small", 400))
	longestGap := func(options controller.Options) (longest time.Duration) {
		synctest.Test(t, func(t *testing.T) {
			o := newOperator(t, options, 1)
			o.start(func() { o.list(behavior{takes: 200 * time.Millisecond, requeueAfter: time.Minute}, objects...) })
			synctest.Sleep(20 * time.Minute)

			for _, obj := range objects {
				var previous time.Duration
				for _, next := range append(o.startsOf(obj), check.Elapsed()) {
					longest, previous = max(longest, next-previous), next
				}
			}
		})
		return longest
	}
	check.Between(t, "longest gap", longestGap(fairQueue), 0, 2*longestGap(defaultQueue))
}

// A backlog is older than the changes of many small namespaces, so it has almost no turns,
// and they have nothing else. The initial list is older still, but has a lower priority.
func TestEachLaneGetsHalfOfTheTimeAtTheHighestPriority(t *testing.T) {
	const period, short, long = 30 * time.Second, 100 * time.Millisecond, time.Second
	for _, workers := range []int{1, 2, 3, 4} {
		for _, takes := range []struct{ backlog, small time.Duration }{{short, long}, {long, short}} {
			check.Bubble(t, fmt.Sprintf("%d workers, %v and %v", workers, takes.backlog, takes.small), func(t *testing.T) {
				total := time.Duration(workers) * period
				listed := inOwnNamespaces("listed", 5)
				backlog := inNamespace("backlog", int(total/takes.backlog))
				small := inOwnNamespaces("small", int(total/takes.small))

				o := newOperator(t, fairQueue, workers)
				o.start(func() {
					o.list(quick, listed...)
					o.change(behavior{takes: takes.backlog}, backlog...)
					o.change(behavior{takes: takes.small}, small...)
				})
				synctest.Sleep(period)

				margin := time.Duration(workers) * long // for the attempts in flight
				check.Between(t, "time for the backlog", time.Duration(o.count(backlog))*takes.backlog, total/2-margin, total/2+margin)
				check.Between(t, "time for the others", time.Duration(o.count(small))*takes.small, total/2-margin, total/2+margin)
				check.Equal(t, "Reconciles for the initial list", o.count(listed), 0)
			})
		}
	}
}

// Their time is not known yet, but they must not get every worker meanwhile.
func TestLongReconcilesOfOneLaneLeaveWorkersForTheOther(t *testing.T) {
	long := behavior{takes: 10 * time.Minute}
	backlog, others := inNamespace("backlog", 200), inOwnNamespaces("small", 200)
	tests := map[string]struct {
		backlog, others behavior
		quick           []reconcile.Request
	}{
		"long by age":  {backlog: long, others: quick, quick: others},
		"long by turn": {backlog: quick, others: long, quick: backlog},
	}
	for name, tt := range tests {
		check.Bubble(t, name, func(t *testing.T) {
			o := newOperator(t, fairQueue, 4)
			o.start(func() {
				o.change(tt.backlog, backlog...)
				o.change(tt.others, others...)
			})
			synctest.Sleep(time.Minute)
			check.Equal(t, "quick Reconciles", o.count(tt.quick), len(tt.quick))
		})
	}
}

// One Reconcile takes long, or hangs for good beside a second worker. Of the first four
// objects, b's is chosen for its turn, and a's second for its age.
func TestLongReconcileIsForgottenOnceQueueIsEmpty(t *testing.T) {
	first := []reconcile.Request{newRequest("a", 0), newRequest("a", 1), newRequest("b", 0), newRequest("c", 0)}
	anHourLater := func(t *testing.T, workers int, long reconcile.Request, takes time.Duration) *operator {
		o := newOperator(t, fairQueue, workers)
		o.start(func() {
			o.change(quick, first...)
			o.change(behavior{takes: takes}, long)
		})
		synctest.Sleep(time.Hour)
		return o
	}

	for workers, takes := range map[int]time.Duration{1: 30 * time.Minute, 2: check.Month} {
		check.Bubble(t, fmt.Sprint("turns, after a Reconcile of ", takes), func(t *testing.T) {
			o := anHourLater(t, workers, newRequest("b", 0), takes)
			o.change(quick, inNamespace("burst", 1000)...)
			synctest.Sleep(time.Second)
			check.Between(t, "wait of a change", o.timeChanges(newRequest("quiet", 0)), 0, 3*quick.takes)
		})
		check.Bubble(t, fmt.Sprint("age, after a Reconcile of ", takes), func(t *testing.T) {
			o := anHourLater(t, workers, newRequest("a", 1), takes)
			o.change(slow, newRequest("slow", 0), newRequest("slow", 1))
			alone := 2*slow.takes + 100*quick.takes
			check.Between(t, "time of a burst", o.timeChanges(inNamespace("burst", 100)...), 0, 2*alone+slow.takes)
		})
	}
}

// As above, but polls of a low priority have kept the queue from being empty.
func TestLongReconcileIsForgottenOnceItsPriorityIsEmpty(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		poll := behavior{takes: time.Second, requeueAfter: time.Second}
		o := newOperator(t, fairQueue, 1)
		o.start(func() {
			o.list(poll, inNamespace("polled", 5)...)
			o.change(quick, inNamespace("a", 2)...)
			o.change(behavior{takes: 30 * time.Minute}, newRequest("b", 0))
		})
		synctest.Sleep(time.Hour)

		o.change(quick, inNamespace("burst", 1000)...)
		check.Between(t, "wait of a change", o.timeChanges(newRequest("quiet", 0)), 0, poll.takes+3*quick.takes)
	})
}

// Changes take 70% of the workers' time. More of them pile up during each slow Reconcile of
// the initial list, and must not use up the half that the rest of that list is owed.
func TestChangesDoNotUseTheInitialListsHalf(t *testing.T) {
	listed := inNamespace("listed", 1000)
	listTime := func(options controller.Options) (took time.Duration) {
		synctest.Test(t, func(t *testing.T) {
			o := newOperator(t, options, 1)
			o.start(func() {
				o.list(quick, listed...)
				o.list(slow, newRequest("slow", 0))
			})
			for i := 0; len(o.startsOf(listed[len(listed)-1])) == 0 && check.Elapsed() < time.Hour; i++ {
				o.change(behavior{takes: 700 * time.Millisecond}, newRequest([]string{"busy", "busy", "other"}[i%3], i))
				synctest.Sleep(time.Second)
			}
			took = check.Elapsed()
		})
		return took
	}
	const slowAmongChanges = 100 * time.Second // one slow Reconcile, at 30% of the time
	check.Between(t, "time of the initial list", listTime(fairQueue), 0, 2*listTime(defaultQueue)+slowAmongChanges)
}

// An operator that polls has restarted, and gets more changes than it can handle.
func TestPollingGoesOnOnlyWithoutPriorities(t *testing.T) {
	polled := inNamespace("polled", 4)
	polls := func(options controller.Options, usePriorityQueue bool) (n int) {
		synctest.Test(t, func(t *testing.T) {
			options.UsePriorityQueue = &usePriorityQueue
			o := newOperator(t, options, 1)
			o.start(func() { o.list(behavior{takes: quick.takes, requeueAfter: 10 * time.Second}, polled...) })
			synctest.Sleep(time.Second)

			for range 60 {
				o.change(quick, inNamespace("busy", 30)...)
				synctest.Sleep(time.Second)
			}
			n = o.count(polled) - len(polled)
		})
		return n
	}

	// This is the README's.
	options := controller.Options{
		NewQueue: ctrlqueue.WithoutPriorities(ctrlqueue.FairBy(ctrlqueue.Namespace)),
	}

	want := polls(defaultQueue, false)
	check.Between(t, "polls with the default queue and no priorities", want, 20, 24)
	check.Equal(t, "polls with the default queue", polls(defaultQueue, true), 0)
	for _, usePriorityQueue := range []bool{false, true} {
		setting := fmt.Sprint(", if UsePriorityQueue is ", usePriorityQueue)
		check.Between(t, "polls with WithoutPriorities"+setting, polls(options, usePriorityQueue), want, 24)
		check.Equal(t, "polls with FairBy alone"+setting, polls(fairQueue, usePriorityQueue), 0)
	}
}

func TestPriorityOfResultKeepsPollingAndLetsChangesPassInitialList(t *testing.T) {
	for keepsPolling, want := range map[bool]int{false: 0, true: 1} {
		check.Bubble(t, fmt.Sprint(keepsPolling), func(t *testing.T) {
			polling := behavior{takes: quick.takes, requeueAfter: time.Minute, keepsPolling: keepsPolling}
			listed, changed := inNamespace("polled", 100), inNamespace("quiet", 1)
			o := newOperator(t, fairQueue, 1)
			o.start(func() { o.list(polling, listed...) })

			o.change(quick, changed...)
			synctest.Sleep(2 * quick.takes)
			check.Equal(t, "Reconciles of a change during the initial list", o.count(changed), 1)

			// From the end of that list on, changes come faster than the worker can take them.
			synctest.Sleep(10 * time.Second)
			for range 90 {
				o.change(quick, inNamespace("busy", 30)...)
				synctest.Sleep(time.Second)
			}
			check.Equal(t, "polls of each object", o.count(listed)/len(listed)-1, want)
		})
	}
}

func TestWithoutPrioritiesKeepsTurnsLimiterAndMetrics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		name := newName()
		limiter := newLimiter()
		q := ctrlqueue.WithoutPriorities(ctrlqueue.FairBy(func(item string) string { return item[:1] }))(name, limiter)
		defer q.ShutDown()

		q.AddRateLimited("c1")
		for _, item := range []string{"a1", "a2", "b1"} {
			q.Add(item)
		}
		first, _ := q.Get()
		second, _ := q.Get()
		check.Equal(t, "items", []string{first, second}, []string{"a1", "b1"})
		check.Equal(t, "NumRequeues() of the limiter", limiter.NumRequeues("c1"), 1)
		synctest.Sleep(metricsPeriod)
		check.Equal(t, "adds_total", gather(t, name)["adds_total"], 3)
	})
}

func TestWithoutPrioritiesRejectsNil(t *testing.T) {
	check.Panics(t, "nil NewQueueFunc", func() { ctrlqueue.WithoutPriorities[string](nil) })
}
