package kube_test

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/time/rate"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/workqueue"
	"k8s.io/utils/ptr"
	"sigs.k8s.io/controller-runtime/pkg/controller/priorityqueue"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/kube"
)

// Each test in this file is a row of DIFFERENCES.md. It runs a scenario against
// typedqueue and against the library it replaces, and checks both outcomes.

// A pair holds one value for the upstream library, which is client-go or
// controller-runtime, and one for typedqueue.
type pair[T any] struct {
	upstream   T
	typedqueue T
}

// A constructor creates the subject of a scenario.
type constructor[S any] func(*testing.T) S

// compare runs scenario on each library's subject, in separate bubbles, and
// checks the results.
func compare[S, R any](t *testing.T, subjects pair[constructor[S]], want pair[R], scenario func(S) R) {
	t.Helper()
	run := func(newSubject constructor[S]) (result R) {
		synctest.Test(t, func(t *testing.T) {
			t.Cleanup(func() { time.Sleep(time.Hour) }) // let sleeping goroutines exit
			result = scenario(newSubject(t))
		})
		return result
	}

	checkEqual(t, "upstream result", run(subjects.upstream), want.upstream)
	checkEqual(t, "typedqueue result", run(subjects.typedqueue), want.typedqueue)
}

var workQueues = pair[constructor[workQueue]]{
	upstream: func(t *testing.T) workQueue {
		q := workqueue.NewTypedRateLimitingQueue(newLimiter())
		t.Cleanup(q.ShutDown)
		return q
	},
	typedqueue: func(t *testing.T) workQueue {
		q := &typedqueue.RateLimitingQueue[string]{Limiter: newLimiter(), RetryOnAdd: true}
		t.Cleanup(q.ShutDown)
		return q
	},
}

func TestUnmatchedDoneDoesNotDuplicateItem(t *testing.T) {
	wantLen := pair[int]{upstream: 2, typedqueue: 1}
	compare(t, workQueues, wantLen, func(q workQueue) int {
		q.Add("a")
		q.Done("a")
		return q.Len()
	})
}

func TestShutDownWithDrainWaitsForReadyItems(t *testing.T) {
	wantReturned := pair[bool]{upstream: true, typedqueue: false}
	compare(t, workQueues, wantReturned, func(q workQueue) bool {
		q.Add("a")
		returned := startCall(q.ShutDownWithDrain)
		return returned()
	})
}

// timeGet returns how long a call to q.Get blocks.
func timeGet(q workQueue) time.Duration {
	start := time.Now()
	q.Get()
	return time.Since(start)
}

func TestAddEndsBackoffOnlyWithRetryOnAdd(t *testing.T) {
	addDuringBackoff := func(q workQueue) time.Duration {
		q.AddRateLimited("a")
		q.Add("a")
		return timeGet(q)
	}
	compare(t, workQueues, pair[time.Duration]{upstream: 0, typedqueue: 0}, addDuringBackoff)

	withoutRetryOnAdd := workQueues
	withoutRetryOnAdd.typedqueue = func(*testing.T) workQueue {
		return &typedqueue.RateLimitingQueue[string]{Limiter: newLimiter()}
	}
	wantWait := pair[time.Duration]{upstream: 0, typedqueue: time.Second}
	compare(t, withoutRetryOnAdd, wantWait, addDuringBackoff)
}

func TestAddDuringBackoffReplacesRetry(t *testing.T) {
	wantAttempts := pair[int]{upstream: 2, typedqueue: 1}
	compare(t, workQueues, wantAttempts, func(q workQueue) int {
		q.AddRateLimited("a")
		q.Add("a")
		return len(processAll(q))
	})
}

func TestReadyItemNeedsNoRetry(t *testing.T) {
	wantAttempts := pair[int]{upstream: 2, typedqueue: 1}
	compare(t, workQueues, wantAttempts, func(q workQueue) int {
		q.Add("a")
		q.AddRateLimited("a")
		return len(processAll(q))
	})
}

func TestItemInBackoffCannotFailAgain(t *testing.T) {
	wantFailures := pair[int]{upstream: 3, typedqueue: 1}
	compare(t, workQueues, wantFailures, func(q workQueue) int {
		for range 3 {
			q.AddRateLimited("a")
		}
		return q.NumRequeues("a")
	})
}

func TestLimiterIsNotChargedAfterShutDown(t *testing.T) {
	wantFailures := pair[int]{upstream: 1, typedqueue: 0}
	compare(t, workQueues, wantFailures, func(q workQueue) int {
		q.ShutDown()
		q.AddRateLimited("a")
		return q.NumRequeues("a")
	})
}

var controllerLimiters = pair[constructor[rateLimiter]]{
	upstream: func(*testing.T) rateLimiter {
		return workqueue.DefaultTypedControllerRateLimiter[string]()
	},
	typedqueue: func(*testing.T) rateLimiter {
		return typedqueue.NewDefaultControllerRateLimiter[string]()
	},
}

func TestControllerLimiterCapsDelays(t *testing.T) {
	want := pair[time.Duration]{upstream: 9990 * time.Second, typedqueue: 1000 * time.Second}
	compare(t, controllerLimiters, want, func(l rateLimiter) (longest time.Duration) {
		for i := range 100_000 {
			longest = max(longest, l.When(strconv.Itoa(i)))
		}
		return longest.Round(time.Second)
	})
}

func TestBucketLimiterRejectsZeroBurst(t *testing.T) {
	bucket := rate.NewLimiter(10, 0)
	upstream := workqueue.TypedBucketRateLimiter[string]{Limiter: bucket}
	checkEqual(t, "upstream delay", upstream.When("a"), rate.InfDuration)

	if panicValue(func() { typedqueue.NewBucketRateLimiter[string](bucket) }) == nil {
		t.Error("NewBucketRateLimiter returned, want a panic")
	}
}

// A meteredQueue is a queue together with the provider it reports to.
type meteredQueue struct {
	workQueue
	kube.StatsProvider

	update func() // brings the metrics up to date
}

func (q *meteredQueue) stats() typedqueue.Stats {
	q.update()
	return q.Queue("test").Stats()
}

var meteredQueues = pair[constructor[*meteredQueue]]{
	upstream: func(t *testing.T) *meteredQueue {
		metered := &meteredQueue{update: synctest.Wait}
		metered.workQueue = newClientGoQueue("test", metered)
		t.Cleanup(metered.ShutDown)
		return metered
	},
	typedqueue: func(*testing.T) *meteredQueue {
		q := new(typedqueue.RateLimitingQueue[string])
		metered := &meteredQueue{workQueue: q}
		metered.update = kube.ReportMetrics(metered, "test", &q.Queue)
		return metered
	},
}

func TestDepthExcludesProcessingItems(t *testing.T) {
	wantDepth := pair[int]{upstream: 1, typedqueue: 0}
	compare(t, meteredQueues, wantDepth, func(q *meteredQueue) int {
		q.Add("a")
		q.Get()
		q.Add("a")
		return q.stats().Ready
	})
}

func TestAddAfterIsNotARetry(t *testing.T) {
	wantRetries := pair[uint64]{upstream: 1, typedqueue: 0}
	compare(t, meteredQueues, wantRetries, func(q *meteredQueue) uint64 {
		q.AddAfter("a", time.Second)
		return q.stats().Retries
	})
}

var priorityQueues = pair[constructor[priorityQueue]]{
	upstream: func(t *testing.T) priorityQueue {
		q := newControllerRuntimeQueue("test", newLimiter())
		t.Cleanup(func() {
			if !q.ShuttingDown() { // a second ShutDown would panic
				q.ShutDown()
			}
		})
		return q
	},
	typedqueue: func(t *testing.T) priorityQueue {
		q := kube.NewPriorityQueue("test", newLimiter(), nil)
		t.Cleanup(q.ShutDown)
		return q
	},
}

// nextPriority dequeues an item and returns its priority.
func nextPriority(q priorityQueue) int {
	_, priority, _ := q.GetWithPriority()
	return priority
}

func TestLowPriorityDoesNotStarve(t *testing.T) {
	wantPosition := pair[int]{upstream: 101, typedqueue: 16}
	compare(t, priorityQueues, wantPosition, func(q priorityQueue) int {
		q.Add("low")
		for i := range 100 {
			q.AddWithOpts(withPriority(1), strconv.Itoa(i))
		}
		return slices.Index(processAll(q), "low") + 1
	})
}

func TestRetryInheritsPriority(t *testing.T) {
	wantPriority := pair[int]{upstream: 0, typedqueue: 5}
	compare(t, priorityQueues, wantPriority, func(q priorityQueue) int {
		q.AddWithOpts(withPriority(5), "a")
		q.Get()
		q.AddRateLimited("a")
		q.Done("a")
		return nextPriority(q)
	})
}

func TestScheduledAndImmediateAdditionsAreIndependent(t *testing.T) {
	wantAttempts := pair[int]{upstream: 1, typedqueue: 2}
	compare(t, priorityQueues, wantAttempts, func(q priorityQueue) int {
		q.Add("a")
		q.AddAfter("a", time.Second)
		return len(processAll(q))
	})
	compare(t, priorityQueues, wantAttempts, func(q priorityQueue) int {
		q.AddAfter("a", time.Second)
		q.Add("a")
		return len(processAll(q))
	})
}

func TestRateLimitedAndAfterAreIndependent(t *testing.T) {
	wantAttempts := pair[int]{upstream: 1, typedqueue: 2}
	compare(t, priorityQueues, wantAttempts, func(q priorityQueue) int {
		q.AddWithOpts(priorityqueue.AddOpts{RateLimited: true, After: 5 * time.Second}, "a")
		return len(processAll(q))
	})
}

func TestScheduledPriorityDoesNotApplyEarly(t *testing.T) {
	wantPriority := pair[int]{upstream: 5, typedqueue: 0}
	compare(t, priorityQueues, wantPriority, func(q priorityQueue) int {
		q.AddWithOpts(priorityqueue.AddOpts{After: time.Second, Priority: ptr.To(5)}, "a")
		q.Add("a")
		return nextPriority(q)
	})
}

func TestItemLeavingBackoffGoesToTheBack(t *testing.T) {
	want := pair[[]string]{upstream: []string{"a", "b"}, typedqueue: []string{"b", "a"}}
	compare(t, priorityQueues, want, func(q priorityQueue) []string {
		q.AddRateLimited("a")
		q.Add("b")
		q.Add("a")
		return processAll(q)
	})
}

func TestPriorityQueueShutDownIsIdempotent(t *testing.T) {
	wantPanic := pair[bool]{upstream: true, typedqueue: false}
	compare(t, priorityQueues, wantPanic, func(q priorityQueue) bool {
		q.ShutDown()
		return panicValue(q.ShutDown) != nil
	})
}

func TestPriorityQueueDrainWaitsForAttempts(t *testing.T) {
	wantReturned := pair[bool]{upstream: true, typedqueue: false}
	compare(t, priorityQueues, wantReturned, func(q priorityQueue) bool {
		q.Add("a")
		q.Get()
		returned := startCall(q.ShutDownWithDrain)
		return returned()
	})
}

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

// An object is a value for the FIFOs.
type object struct {
	Key     string
	Version int
}

var (
	a1 = object{Key: "a", Version: 1}
	a2 = object{Key: "a", Version: 2}
	b1 = object{Key: "b", Version: 1}
)

func objectKey(obj object) string         { return obj.Key }
func upstreamKey(obj any) (string, error) { return obj.(object).Key, nil }

type deltas = typedqueue.Deltas[object]

// An objectQueue is a FIFO if P is object, and a DeltaFIFO if P is deltas.
type objectQueue[P any] interface {
	typedqueue.Sink[object]
	Pop(ctx context.Context, process func(key string, payload P, initial bool) error) error
	ShutDown()
}

// An upstreamQueue adapts a client-go queue to objectQueue. It drops the errors
// of writes, which could come only from upstreamKey.
type upstreamQueue[P any] struct {
	queue cache.Queue
}

func (q upstreamQueue[P]) Add(obj object)    { q.queue.Add(obj) }
func (q upstreamQueue[P]) Update(obj object) { q.queue.Update(obj) }
func (q upstreamQueue[P]) Delete(obj object) { q.queue.Delete(obj) }

func (q upstreamQueue[P]) Replace(objs []object) {
	var list []any
	for _, obj := range objs {
		list = append(list, obj)
	}
	q.queue.Replace(list, "")
}

func (q upstreamQueue[P]) ShutDown() { q.queue.Close() }

func (q upstreamQueue[P]) Pop(_ context.Context, process func(string, P, bool) error) error {
	_, err := q.queue.Pop(func(payload any, initial bool) error {
		if upstream, ok := payload.(cache.Deltas); ok {
			var converted deltas
			for _, d := range upstream {
				converted = append(converted, typedqueue.Delta[object]{
					Type:   typedqueue.DeltaType(d.Type),
					Object: d.Object.(object),
				})
			}
			payload = converted
		}
		return process("", payload.(P), initial)
	})
	return err
}

var fifos = pair[constructor[objectQueue[object]]]{
	upstream: func(*testing.T) objectQueue[object] {
		return upstreamQueue[object]{queue: cache.NewFIFO(upstreamKey)}
	},
	typedqueue: func(*testing.T) objectQueue[object] {
		return typedqueue.NewFIFO(objectKey)
	},
}

var deltaFIFOs = pair[constructor[objectQueue[deltas]]]{
	upstream: func(*testing.T) objectQueue[deltas] {
		opts := cache.DeltaFIFOOptions{KeyFunction: upstreamKey}
		return upstreamQueue[deltas]{queue: cache.NewDeltaFIFOWithOptions(opts)}
	},
	typedqueue: func(*testing.T) objectQueue[deltas] {
		return typedqueue.NewDeltaFIFO(objectKey)
	},
}

// popAll shuts q down and returns everything that it still delivers.
func popAll[P any](q objectQueue[P]) []P {
	q.ShutDown()
	var payloads []P
	for {
		err := q.Pop(context.Background(), func(_ string, payload P, _ bool) error {
			payloads = append(payloads, payload)
			return nil
		})
		if err != nil {
			return payloads
		}
	}
}

func TestFailedPopRequeues(t *testing.T) {
	want := pair[int]{upstream: 0, typedqueue: 1}
	compare(t, fifos, want, pendingAfterFailedPop[object])
	compare(t, deltaFIFOs, want, pendingAfterFailedPop[deltas])
}

func pendingAfterFailedPop[P any](q objectQueue[P]) int {
	q.Add(a1)
	q.Pop(context.Background(), func(string, P, bool) error { return errFailed })
	return len(popAll(q))
}

func TestShutDownRejectsWrites(t *testing.T) {
	want := pair[int]{upstream: 1, typedqueue: 0}
	compare(t, fifos, want, pendingAfterLateAdd[object])
	compare(t, deltaFIFOs, want, pendingAfterLateAdd[deltas])
}

func pendingAfterLateAdd[P any](q objectQueue[P]) int {
	q.ShutDown()
	q.Add(a1)
	return len(popAll(q))
}

func TestFIFODeleteGivesUpPosition(t *testing.T) {
	want := pair[[]object]{upstream: []object{a2, b1}, typedqueue: []object{b1, a2}}
	compare(t, fifos, want, func(q objectQueue[object]) []object {
		q.Add(a1)
		q.Add(b1)
		q.Delete(a1)
		q.Add(a2)
		return popAll(q)
	})
}

func TestDeltaFIFOReplaceRecordsReplaced(t *testing.T) {
	want := pair[typedqueue.DeltaType]{upstream: typedqueue.Sync, typedqueue: typedqueue.Replaced}
	compare(t, deltaFIFOs, want, func(q objectQueue[deltas]) typedqueue.DeltaType {
		q.Replace([]object{a1})
		return popAll(q)[0].Newest().Type
	})
}

func TestDeltaFIFOWithoutKnownObjectsRecordsDelete(t *testing.T) {
	want := pair[[]deltas]{upstream: nil, typedqueue: []deltas{{{Type: typedqueue.Deleted, Object: a1}}}}
	compare(t, deltaFIFOs, want, func(q objectQueue[deltas]) []deltas {
		q.Delete(a1)
		return popAll(q)
	})
}
