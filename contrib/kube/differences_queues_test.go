package kube_test

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/time/rate"
	"k8s.io/client-go/util/workqueue"
	"k8s.io/utils/ptr"
	"sigs.k8s.io/controller-runtime/pkg/controller/priorityqueue"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/kube"
)

type (
	queue   = workqueue.TypedRateLimitingInterface[string]
	limiter = workqueue.TypedRateLimiter[string]
)

// queueMakers creates the work queues and limiters of one library.
type queueMakers struct {
	newQueue       func(limiter) queue
	defaultLimiter func() limiter
	bucketLimiter  func(*rate.Limiter) limiter
}

// queue returns a new queue with delays of 1 s, 2 s, 4 s and so on for items that fail.
func (m queueMakers) queue(t *testing.T) queue {
	q := m.newQueue(typedqueue.NewItemExponentialFailureRateLimiter[string](time.Second, time.Hour))
	t.Cleanup(func() { panics(q.ShutDown) }) // a second ShutDown of controller-runtime's queue panics
	return q
}

var ourQueues = queueMakers{
	newQueue: func(l limiter) queue {
		q := &typedqueue.RateLimitingQueue[string]{Limiter: l, RetryOnAdd: true}
		q.TrackTime = true
		return q
	},
	defaultLimiter: func() limiter { return typedqueue.NewDefaultControllerRateLimiter[string]() },
	bucketLimiter:  func(l *rate.Limiter) limiter { return typedqueue.NewBucketRateLimiter[string](l) },
}

var clientGoQueues = queueMakers{
	newQueue: func(l limiter) queue {
		m := new(meters)
		config := workqueue.TypedRateLimitingQueueConfig[string]{Name: "test", MetricsProvider: m}
		return meteredQueue{workqueue.NewTypedRateLimitingQueueWithConfig(l, config), m}
	},
	defaultLimiter: workqueue.DefaultTypedControllerRateLimiter[string],
	bucketLimiter:  func(l *rate.Limiter) limiter { return &workqueue.TypedBucketRateLimiter[string]{Limiter: l} },
}

func newOurPriorityQueue(l limiter) queue { return kube.NewQueue("test", l) }

func newTheirPriorityQueue(l limiter) queue {
	return priorityqueue.New("test", func(o *priorityqueue.Opts[string]) { o.RateLimiter = l })
}

var queueScenarios = []scenario{
	{"Call `Done` for an item that is ready, and that no worker has", func(t *testing.T, lib library) string {
		q := lib.queue(t)
		q.Add("a")
		q.Done("a")
		return "it is in the queue " + times(q.Len())
	}, "Two workers could have the item at once. `Stats.StrayDones` counts such calls."},
	{"Call `ShutDownWithDrain` while items are ready, but no worker is busy", func(t *testing.T, lib library) string {
		q := lib.queue(t)
		q.Add("a")
		return drain(q)
	}, "Draining a queue means finishing what is in it. `Drain` finishes retries, too."},
	{"Call `ShutDownWithDrain` twice at the same time", func(t *testing.T, lib library) string {
		q := lib.queue(t)
		q.Add("a")
		q.Get()
		first, second := begin(q.ShutDownWithDrain), begin(q.ShutDownWithDrain)
		synctest.Wait()
		q.Done("a")
		if first() && second() {
			return "both calls return"
		}
		return "one call never returns"
	}, "Both wait until the queue is empty."},
	{"Call `AddAfter`, and then `Add` before the item is due", func(t *testing.T, lib library) string {
		q := lib.queue(t)
		q.AddAfter("a", time.Second)
		q.Add("a")
		return runs(q)
	}, ""},
	{"Call `AddAfter` for a, b, c, d and e, with the same delay", func(t *testing.T, lib library) string {
		q := lib.queue(t)
		for item := range strings.SplitSeq("abcde", "") {
			q.AddAfter(item, time.Second)
		}
		time.Sleep(time.Second)
		return "the order is " + strings.Join(startWorker(q)(), " ")
	}, "First in, first out."},
	{"Create a queue with metrics", func(t *testing.T, lib library) string {
		before := goroutines()
		lib.queue(t)
		return fmt.Sprint("new goroutines: ", goroutines()-before)
	}, "Without goroutines, a queue that is no longer used is garbage-collected, even if nobody shuts it down."},
	{"Process 100,000 items that were added at once", func(t *testing.T, lib library) string {
		if keptMemory(lib.queue(t), 100_000) < 1<<20 {
			return "the memory is given back"
		}
		return "the queue keeps more than 1 MiB"
	}, "The queue may never hold so many items again."},
	{"Add an item twice, and again while it is being processed", func(t *testing.T, lib library) string {
		q := lib.queue(t)
		q.Add("a")
		q.Add("b")
		q.Add("a")
		q.Get()
		q.Add("a")
		items := startWorker(q)
		before := items()
		q.Done("a")
		return fmt.Sprint(before, items())
	}, ""},
	{"Call `AddAfter` three times", func(t *testing.T, lib library) string {
		q := lib.queue(t)
		items := startWorker(q)
		q.AddAfter("a", 2*time.Second)
		q.AddAfter("a", time.Second)
		q.AddAfter("a", 3*time.Second)
		time.Sleep(time.Second)
		return fmt.Sprint(items(), runs(q))
	}, ""},
	{"Call `AddAfter` for an item that is ready", addAfterAdd, ""},
	{"Call `ShutDown` while `ShutDownWithDrain` waits", func(t *testing.T, lib library) string {
		q := lib.queue(t)
		q.Add("a")
		q.Get()
		drained := begin(q.ShutDownWithDrain)
		synctest.Wait()
		q.ShutDown()
		return fmt.Sprint(drained())
	}, ""},
	{"Shut down while items are ready, being processed and due later", func(t *testing.T, lib library) string {
		q := lib.queue(t)
		q.Add("a")
		q.Get()
		q.Add("a")
		q.Add("b")
		q.AddAfter("c", time.Second)
		q.ShutDown()
		q.Add("d")
		q.Done("a")
		time.Sleep(time.Minute)
		return fmt.Sprint(startWorker(q)(), q.ShuttingDown())
	}, ""},
}

var retryScenarios = []scenario{
	{"Call `AddRateLimited` three times for an item that nobody is processing", func(t *testing.T, lib library) string {
		q := lib.queue(t)
		for range 3 {
			q.AddRateLimited("a")
		}
		return fmt.Sprint("failures: ", q.NumRequeues("a"))
	}, "An item that has not been processed since cannot have failed again, so its backoff does not grow."},
	{"Call `AddRateLimited` for an item that is ready", func(t *testing.T, lib library) string {
		q := lib.queue(t)
		q.Add("a")
		q.AddRateLimited("a")
		return runs(q)
	}, "The next run is the retry."},
	{"Call `Add` for an item that waits for its retry", func(t *testing.T, lib library) string {
		q := lib.queue(t)
		q.AddRateLimited("a")
		q.Add("a")
		return runs(q)
	}, "The first run is the retry. It comes at once if `RetryOnAdd` is set, as here, and otherwise when the retry is due."},
	{"Call `AddRateLimited` after `ShutDown`", func(t *testing.T, lib library) string {
		q := lib.queue(t)
		q.ShutDown()
		q.AddRateLimited("a")
		return fmt.Sprint("failures: ", q.NumRequeues("a"))
	}, "There will be no retry, so it does not count as a failure. The limiter may be shared with other queues."},
	{"Let 100,000 items fail at once, with the default limiter", func(t *testing.T, lib library) string {
		l := lib.defaultLimiter()
		var longest time.Duration
		for i := range 100_000 {
			longest = max(longest, l.When(fmt.Sprint(i)))
		}
		return fmt.Sprintf("the last one waits %.0f s", longest.Seconds())
	}, "No item waits longer than 1000 s."},
	{"Use a token bucket with a burst of 0", func(t *testing.T, lib library) string {
		var delay time.Duration
		if panics(func() { delay = lib.bucketLimiter(rate.NewLimiter(10, 0)).When("a") }) {
			return "`NewBucketRateLimiter` panics"
		}
		return fmt.Sprintf("a retry comes after %d years", delay/time.Hour/24/365)
	}, "Such a bucket never grants a token, so items would be lost."},
	{"Let an item fail three times, and then succeed", func(t *testing.T, lib library) string {
		q, start := lib.queue(t), time.Now()
		q.Add("a")
		for range 3 {
			q.Get()
			q.AddRateLimited("a")
			q.Done("a")
		}
		q.Get()
		failures := q.NumRequeues("a")
		q.Forget("a")
		return fmt.Sprint(time.Since(start), failures, q.NumRequeues("a"))
	}, ""},
	{"Ask limiters for delays", func(t *testing.T, lib library) string {
		l, bucket := lib.defaultLimiter(), lib.bucketLimiter(rate.NewLimiter(10, 1))
		return fmt.Sprint(l.When("a"), l.When("a"), l.When("b"), l.NumRequeues("a"), bucket.When("a"), bucket.When("b"))
	}, ""},
}

var metricsScenarios = []scenario{
	{"Shut down while an item is being processed, and look at the unfinished work after its `Done`", func(t *testing.T, lib library) string {
		q := lib.queue(t)
		q.Add("a")
		q.Get()
		time.Sleep(1100 * time.Millisecond)
		q.ShutDown()
		q.Done("a")
		time.Sleep(time.Minute)
		return stats(q).UnfinishedWork.String()
	}, "Otherwise an alert on unfinished work would never end."},
	{"Add an item while it is being processed, and look at the depth", func(t *testing.T, lib library) string {
		q := lib.queue(t)
		q.Add("a")
		q.Get()
		q.Add("a")
		return fmt.Sprint(stats(q).Ready)
	}, "The depth is the same as `Len`: the number of items that workers could get now."},
	{"Call `AddAfter`, and look at the retries", func(t *testing.T, lib library) string {
		q := lib.queue(t)
		q.AddAfter("a", time.Second)
		return fmt.Sprint(stats(q).Retries)
	}, "No item has failed."},
}

var priorityScenarios = []scenario{
	{"Call `ShutDown` twice", func(t *testing.T, lib library) string {
		q := lib.queue(t)
		q.ShutDown()
		if panics(q.ShutDown) {
			return "it panics"
		}
		return "nothing happens"
	}, "As in client-go."},
	{"Call `ShutDownWithDrain` while a worker is busy", func(t *testing.T, lib library) string {
		q := lib.queue(t)
		q.Add("a")
		q.Get()
		return drain(q)
	}, "As in client-go."},
	{"Add an item with priority 0, and then 100 with priority 1", func(t *testing.T, lib library) string {
		q := lib.queue(t)
		q.Add("low")
		for i := range 100 {
			addWithPriority(q, fmt.Sprint(i), 1)
		}
		return fmt.Sprintf("it is handed out as number %d", 1+slices.Index(startWorker(q)(), "low"))
	}, "Items with a low priority must not wait forever, so every sixteenth item is the one that has been ready for longest."},
	{"Call `AddRateLimited` for an item that was handed out with priority 5", func(t *testing.T, lib library) string {
		q := lib.queue(t).(priorityqueue.PriorityQueue[string])
		addWithPriority(q, "a", 5)
		q.Get()
		q.AddRateLimited("a")
		q.Done("a")
		_, priority, _ := q.GetWithPriority()
		return fmt.Sprintf("its retry has priority %d", priority)
	}, "A retry is as urgent as the first run."},
	{"Call `AddAfter` for an item that is ready", addAfterAdd, "As in client-go. The caller wants the item to be processed at that time."},
	{"Call `AddWithOpts` with both `RateLimited` and `After`", func(t *testing.T, lib library) string {
		q := lib.queue(t).(priorityqueue.PriorityQueue[string])
		q.AddWithOpts(priorityqueue.AddOpts{RateLimited: true, After: 5 * time.Second}, "a")
		return runs(q)
	}, "It is the same as `AddRateLimited` and `AddAfter`."},
	{"Add an item now that is to be added later with priority 5", func(t *testing.T, lib library) string {
		q := lib.queue(t).(priorityqueue.PriorityQueue[string])
		q.AddWithOpts(priorityqueue.AddOpts{After: time.Second, Priority: ptr.To(5)}, "a")
		q.Add("a")
		_, priority, _ := q.GetWithPriority()
		return fmt.Sprintf("it has priority %d now", priority)
	}, "It has priority 5 when it is added later."},
	{"Add a, which waits for its retry, after b", func(t *testing.T, lib library) string {
		q := lib.queue(t)
		q.AddRateLimited("a")
		q.Add("b")
		q.Add("a")
		return "the order is " + strings.Join(startWorker(q)(), " ")
	}, "First in, first out: b was ready before."},
	{"Shut down while an item is ready", func(t *testing.T, lib library) string {
		q := lib.queue(t)
		q.Add("a")
		synctest.Wait()
		q.ShutDown()
		return runs(q)
	}, ""},
	{"Add items with priorities, and raise one", func(t *testing.T, lib library) string {
		q := lib.queue(t)
		for i, item := range []string{"a", "b", "c", "a"} {
			addWithPriority(q, item, []int{0, 5, -5, 5}[i])
		}
		return fmt.Sprint(startWorker(q)())
	}, ""},
	{"Raise the priority of a ready item with `AddRateLimited`", func(t *testing.T, lib library) string {
		q := lib.queue(t).(priorityqueue.PriorityQueue[string])
		q.Add("a")
		q.AddWithOpts(priorityqueue.AddOpts{RateLimited: true, Priority: ptr.To(5)}, "a")
		_, priority, _ := q.GetWithPriority()
		return fmt.Sprint(priority)
	}, ""},
}

func addAfterAdd(t *testing.T, lib library) string {
	q := lib.queue(t)
	q.Add("a")
	q.AddAfter("a", time.Second)
	return runs(q)
}

// startWorker starts a worker that processes all items until q is shut down. It returns a function
// that waits until the worker is idle, and returns the items that it has processed since the last
// call.
func startWorker(q queue) (items func() []string) {
	processed := make(chan string, 100_000)
	go func() {
		for {
			item, shutdown := q.Get()
			if shutdown {
				return
			}
			processed <- item
			q.Done(item)
		}
	}()
	return func() (items []string) {
		synctest.Wait()
		for len(processed) > 0 {
			items = append(items, <-processed)
		}
		return items
	}
}

// begin calls f in a goroutine. It returns a function that reports whether f has returned.
func begin(f func()) (returned func() bool) {
	var done atomic.Bool
	go func() {
		f()
		done.Store(true)
	}()
	return func() bool {
		synctest.Wait()
		return done.Load()
	}
}

// drain says whether ShutDownWithDrain waits.
func drain(q queue) string {
	if begin(q.ShutDownWithDrain)() {
		return "it returns at once"
	}
	return "it waits"
}

func panics(f func()) (panicked bool) {
	defer func() { panicked = recover() != nil }()
	f()
	return false
}

// runs says how often a worker gets an item within a minute.
func runs(q queue) string {
	items := startWorker(q)
	time.Sleep(time.Minute)
	return "it is processed " + times(len(items()))
}

func times(n int) string { return []string{"never", "once", "twice", "three times"}[n] }

func addWithPriority(q queue, item string, priority int) {
	q.(priorityqueue.PriorityQueue[string]).AddWithOpts(priorityqueue.AddOpts{Priority: &priority}, item)
}

// goroutines returns the number of goroutines in the bubble.
func goroutines() int {
	synctest.Wait()
	stacks := make([]byte, 1<<20)
	return strings.Count(string(stacks[:runtime.Stack(stacks, true)]), ", synctest bubble")
}

// keptMemory returns how much memory q keeps after n items have been processed.
func keptMemory(q queue, n int) int64 {
	inUse := func() int64 {
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	before := inUse()
	for i := range n {
		q.Add(fmt.Sprint(i))
	}
	for range n {
		item, _ := q.Get()
		q.Done(item)
	}
	defer runtime.KeepAlive(q)
	return inUse() - before
}

func stats(q queue) typedqueue.Stats {
	synctest.Wait()
	return q.(interface{ Stats() typedqueue.Stats }).Stats()
}

// A meteredQueue is a queue of client-go that shows its metrics as Stats.
type meteredQueue struct {
	queue
	*meters
}

type meters struct{ depth, retries, unfinished, other meter }

func (m *meters) Stats() typedqueue.Stats {
	return typedqueue.Stats{
		Ready:          int(m.depth.Load()),
		Retries:        uint64(m.retries.Load()),
		UnfinishedWork: time.Duration(m.unfinished.Load()),
	}
}

func (m *meters) NewDepthMetric(string) workqueue.GaugeMetric            { return &m.depth }
func (m *meters) NewAddsMetric(string) workqueue.CounterMetric           { return &m.other }
func (m *meters) NewRetriesMetric(string) workqueue.CounterMetric        { return &m.retries }
func (m *meters) NewLatencyMetric(string) workqueue.HistogramMetric      { return &m.other }
func (m *meters) NewWorkDurationMetric(string) workqueue.HistogramMetric { return &m.other }
func (m *meters) NewUnfinishedWorkSecondsMetric(string) workqueue.SettableGaugeMetric {
	return &m.unfinished
}
func (m *meters) NewLongestRunningProcessorSecondsMetric(string) workqueue.SettableGaugeMetric {
	return &m.other
}

type meter struct{ atomic.Int64 }

func (m *meter) Inc()                { m.Add(1) }
func (m *meter) Dec()                { m.Add(-1) }
func (m *meter) Set(seconds float64) { m.Store(int64(seconds * float64(time.Second))) }
func (m *meter) Observe(float64)     {}
