package ctrlqueue_test

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp/cmpopts"
	"k8s.io/client-go/util/workqueue"
	"k8s.io/utils/ptr"
	"sigs.k8s.io/controller-runtime/pkg/controller/priorityqueue"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/kube/ctrlqueue"
	"example.com/typedqueue/internal/check"
)

// Both queues get the random calls of a controller and its handlers, from before its
// workers start until after they stop.
func TestOneGroupBehavesLikeControllerRuntime(t *testing.T) {
	for seed := range uint64(30) {
		check.Bubble(t, fmt.Sprint("seed ", seed), func(t *testing.T) {
			c := newComparison(t, seed)
			c.run(10, c.event)
			c.compareMetrics()

			// The workers fall behind, and catch up.
			for range 2 {
				c.run(40, c.event, c.event, c.get, c.finish, c.wait)
				c.compareMetrics()
				c.run(60, c.event, c.get, c.get, c.finish, c.finish, c.wait)
				c.compareMetrics()
			}

			c.shutDown()
			c.run(20, c.event, c.get, c.finish, c.wait)
			c.compareMetrics()
		})
	}
}

const metricsPeriod = 500 * time.Millisecond

// A comparison makes each call on both queues.
//
// It avoids the cases in DIFFERENCES.md. An item that has been delayed, or added during
// its attempt, is made ready only when no other is, so its position does not matter.
type comparison struct {
	t            *testing.T
	random       *rand.Rand
	ours, theirs *side
	priorities   []int
	plainGet     bool // the workers call Get, not GetWithPriority

	steps     int
	log       []string
	waiting   int // workers
	inFlight  []delivery
	delayed   typedqueue.Set[string] // since their last Get
	addedBusy typedqueue.Set[string] // during their attempts
}

// A side is one of the queues.
type side struct {
	queue
	name       string
	before     map[string]float64 // the metrics of earlier queues with that name
	deliveries chan delivery
}

type delivery struct {
	Item     string
	Priority int
	ShutDown bool
	At       time.Duration
}

func newComparison(t *testing.T, seed uint64) *comparison {
	random := rand.New(rand.NewPCG(seed, 0))
	newLimiter := pick(random, newLimiter, func() workqueue.TypedRateLimiter[string] {
		return workqueue.NewTypedItemFastSlowRateLimiter[string](0, time.Minute, 2)
	})
	groupBy := pick(random, nil, func(string) string { return "all" })

	newSide := func(name string, newQueue func(name string) queue) *side {
		return &side{name: name, before: gather(t, name), queue: newQueue(name), deliveries: make(chan delivery, maxWaiting)}
	}
	c := &comparison{
		t:      t,
		random: random,
		ours: newSide("ours", func(name string) queue {
			return ctrlqueue.FairBy(groupBy)(name, newLimiter()).(queue)
		}),
		theirs: newSide("theirs", func(name string) queue {
			return priorityqueue.New(name, func(o *priorityqueue.Opts[string]) { o.RateLimiter = newLimiter() })
		}),
		priorities: []int{-100, pick(random, check.Priorities()...), pick(random, check.Priorities()...)},
		plainGet:   random.IntN(5) == 0,
		delayed:    typedqueue.SetOf[string](),
		addedBusy:  typedqueue.SetOf[string](),
	}
	t.Cleanup(func() {
		c.ours.ShutDown()
		if !c.theirs.ShuttingDown() { // or it panics
			c.theirs.ShutDown()
		}
	})
	return c
}

// run takes n steps, each of which is one of actions.
func (c *comparison) run(n int, actions ...func()) {
	for range n {
		// Each step has its own offset from the refreshes of the metrics, so that
		// no deadline coincides with one of those, or with that of another step.
		c.steps++
		c.advance(time.Duration(c.steps)*time.Microsecond - check.Elapsed()%metricsPeriod)
		pick(c.random, actions...)()
	}
}

func (c *comparison) advance(d time.Duration) {
	time.Sleep(d)
	c.compare()
}

// do calls f for both queues, and compares them.
func (c *comparison) do(what string, f func(*side)) {
	c.log = append(c.log, fmt.Sprint(check.Elapsed(), ": ", what))
	f(c.ours)
	f(c.theirs)
	c.compare()
}

// event adds one of a few objects, and perhaps some new ones in the same call.
func (c *comparison) event() {
	item := pick(c.random, "a", "b", "c", "d", "A", "")
	opts := priorityqueue.AddOpts{RateLimited: c.random.IntN(6) == 0}
	if c.random.IntN(3) == 0 {
		opts.After = c.anyDelay()
	}
	if c.random.IntN(3) > 0 {
		opts.Priority = new(pick(c.random, c.priorities...))
	}
	mayBeImmediate := opts.After <= 0 || opts.RateLimited
	if mayBeImmediate && c.delayed.Contains(item) && c.ours.Len() > 0 {
		return
	}

	items := []string{item}
	for i := range pick(c.random, 0, 0, 0, 0, 2) {
		items = append(items, fmt.Sprint("new", c.steps, "-", i))
	}
	if slices.ContainsFunc(c.inFlight, func(d delivery) bool { return d.Item == item }) {
		c.addedBusy.Insert(item)
	}
	c.add(opts, items...)
}

func (c *comparison) anyDelay() time.Duration {
	return pick(c.random, time.Nanosecond, time.Second, time.Second, 3*time.Second, time.Minute, math.MaxInt64, -time.Second, math.MinInt64)
}

// add uses the plain methods where they can express opts.
func (c *comparison) add(opts priorityqueue.AddOpts, items ...string) {
	if opts.After > 0 || opts.RateLimited {
		c.delayed.Insert(items[0])
	}
	plain := opts.Priority == nil && len(items) == 1
	what := fmt.Sprintf("add %q after %v at priority %d, rate limited: %t", items, opts.After, ptr.Deref(opts.Priority, 0), opts.RateLimited)
	c.do(what, func(q *side) {
		switch {
		case plain && opts == priorityqueue.AddOpts{}:
			q.Add(items[0])
		case plain && !opts.RateLimited:
			q.AddAfter(items[0], opts.After)
		case plain && opts.After == 0:
			q.AddRateLimited(items[0])
		default:
			q.AddWithOpts(opts, items...)
		}
	})
	c.require("NumRequeues()", c.ours.NumRequeues(items[0]), c.theirs.NumRequeues(items[0]))
}

const maxWaiting = 3

func (c *comparison) get() {
	if c.waiting == maxWaiting {
		return
	}
	c.waiting++
	c.do("a worker calls Get", func(q *side) {
		go func() {
			var d delivery
			if c.plainGet {
				d.Item, d.ShutDown = q.Get()
			} else {
				d.Item, d.Priority, d.ShutDown = q.GetWithPriority()
			}
			d.At = check.Elapsed()
			q.deliveries <- d
		}()
	})
}

// finish ends an attempt in one of the ways that a controller does.
func (c *comparison) finish() {
	if len(c.inFlight) == 0 {
		return
	}
	i := c.random.IntN(len(c.inFlight))
	d := c.inFlight[i]
	if c.addedBusy.Contains(d.Item) && c.ours.Len() > 0 {
		return
	}
	c.inFlight = slices.Delete(c.inFlight, i, i+1)

	c.addedBusy.Insert(d.Item)
	forget := func() { c.do("Forget "+d.Item, func(q *side) { q.Forget(d.Item) }) }
	switch pick(c.random, "success", "success", "error", "RequeueAfter", "terminal error") {
	case "success":
		forget()
	case "error":
		c.add(priorityqueue.AddOpts{RateLimited: true, Priority: &d.Priority}, d.Item)
	case "RequeueAfter":
		forget()
		c.add(priorityqueue.AddOpts{After: c.anyDelay(), Priority: &d.Priority}, d.Item)
	}
	c.addedBusy.Delete(d.Item)
	c.do("Done "+d.Item, func(q *side) { q.Done(d.Item) })
}

func (c *comparison) wait() {
	c.advance(pick(c.random, metricsPeriod, time.Second, 5*time.Second))
}

func (c *comparison) shutDown() {
	shutDown := pick(c.random, queue.ShutDown, queue.ShutDownWithDrain)
	c.do("shut down", func(q *side) { shutDown(q.queue) })
}

// compare compares what the workers have received since its last call, and the state.
func (c *comparison) compare() {
	synctest.Wait()
	deliveries := c.ours.takeDeliveries()
	c.require("deliveries", deliveries, c.theirs.takeDeliveries())
	for _, d := range deliveries {
		c.log = append(c.log, fmt.Sprintf("Get returns %+v", d))
		c.waiting--
		if !d.ShutDown {
			c.inFlight = append(c.inFlight, d)
			c.delayed.Delete(d.Item)
		}
	}

	c.require("ShuttingDown()", c.ours.ShuttingDown(), c.theirs.ShuttingDown())
	if c.addedBusy.Len() == 0 {
		c.require("Len()", c.ours.Len(), c.theirs.Len())
	}
}

func (q *side) takeDeliveries() (all []delivery) {
	for len(q.deliveries) > 0 {
		all = append(all, <-q.deliveries)
	}
	slices.SortFunc(all, func(a, b delivery) int { return strings.Compare(a.Item, b.Item) })
	return all
}

// compareMetrics waits for their next refresh.
func (c *comparison) compareMetrics() {
	c.advance(metricsPeriod - check.Elapsed()%metricsPeriod)
	c.require("metrics", c.metrics(c.ours), c.metrics(c.theirs))
}

// metrics returns what q has added to the metrics of its name.
func (c *comparison) metrics(q *side) map[string]float64 {
	values := gather(c.t, q.name)
	isAge := func(metric string, _ float64) bool {
		return metric == "unfinished_work_seconds" || metric == "longest_running_processor_seconds"
	}
	for metric, value := range q.before {
		if !isAge(metric, value) {
			values[metric] -= value
		}
	}
	if q.ShuttingDown() {
		maps.DeleteFunc(values, isAge) // which only our Done still refreshes
	}
	maps.DeleteFunc(values, func(_ string, value float64) bool { return value == 0 })
	return values
}

func (c *comparison) require(what string, ours, theirs any) {
	check.Equal(c.t, what, ours, theirs, cmpopts.EquateApprox(0, 1e-5))
	if c.t.Failed() {
		c.t.Fatalf("at %v, after:\n%s", check.Elapsed(), strings.Join(c.log, "\n"))
	}
}
