package ctrlqueue_test

import (
	"fmt"
	"go/build"
	"math/rand/v2"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"sigs.k8s.io/controller-runtime/pkg/controller/priorityqueue"

	"example.com/typedqueue/contrib/kube/ctrlqueue"
	"example.com/typedqueue/internal/check"
	"example.com/typedqueue/internal/interleave"
)

// Whatever the order in which overlapping calls take their locks, each request leads to
// an attempt that starts after it, on time and at its priority. No item is processed twice
// at once, and nothing hangs or panics.
//
// The orders that matter have one call between two steps of another, where the queue runs
// no callback that could hold it. So the scheduler of the root's tests forces them.
func TestOverlappingCallsKeepTheGuarantees(t *testing.T) {
	const scheduled = "TYPEDQUEUE_SCHEDULED"
	if os.Getenv(scheduled) != "" {
		for _, sc := range scenarios() {
			sc.checkSchedules(t)
		}
		checkStrayDone(t)
		checkNoDeadlineOutlivesItsRequest(t)
		return
	}

	binary := filepath.Join(t.TempDir(), "scheduled.exe")
	interleave.Build(t, binary, scheduledFiles(t))
	cmd := exec.CommandContext(t.Context(), binary, "-test.run=^"+t.Name()+"$", "-test.timeout=10m")
	cmd.Env = append(os.Environ(), scheduled+"=1", "GOMAXPROCS=1", "GOGC=400")
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("under the scheduler:\n%s%v", output, err)
	}
}

// scheduledFiles returns the source files of this package and the root. It omits the Meter,
// whose lock would only add schedules, since nothing else is locked while it is held.
func scheduledFiles(t *testing.T) (files []string) {
	for _, dir := range []string{".", "../../.."} {
		pkg, err := build.ImportDir(dir, 0)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range pkg.GoFiles {
			files = append(files, filepath.Join(dir, name))
		}
	}
	return slices.DeleteFunc(files, func(file string) bool { return filepath.Base(file) == "metrics.go" })
}

// tick is the unit of a scenario's delays. They all end before the metrics are refreshed.
const tick = 10 * time.Millisecond

// An addition is a call to AddWithOpts.
type addition struct {
	Item     string
	Priority int
	After    time.Duration
}

// A scenario is a small controller, in which everything happens at once.
type scenario struct {
	Before   []addition // made a tick earlier
	Handlers []addition // each has a goroutine
	Workers  int
	Requeues []time.Duration // the first attempts each ask for another, after these delays
	ShutDown bool

	Preemptions int
}

// Each further goroutine or preemption multiplies the number of schedules, so a scenario
// has more of only one kind.
func scenarios() (all []scenario) {
	var (
		ready   = []addition{{Item: "a", Priority: -1}}
		delayed = []addition{{Item: "a", Priority: -1, After: 3 * tick}}
		due     = []addition{{Item: "a", Priority: -1, After: tick}}
		bothDue = []addition{{Item: "b", Priority: 1, After: tick}, due[0]}

		change = addition{Item: "a", Priority: 1}
		resync = addition{Item: "a", Priority: -2}
		sooner = addition{Item: "a", Priority: -3, After: tick}
		later  = addition{Item: "a", Priority: 2, After: 3 * tick}
		events = []addition{change, resync, sooner, later}

		poll   = []time.Duration{2 * tick}
		atOnce = []time.Duration{0}
	)
	for i, first := range events {
		one := []addition{first}
		for _, before := range [][]addition{nil, ready, delayed, due, bothDue} {
			all = append(all, scenario{Before: before, Handlers: one, Workers: 1, Requeues: poll, Preemptions: 1})
		}
		for _, before := range [][]addition{nil, ready} {
			all = append(all,
				scenario{Before: before, Handlers: one, Workers: 1, Preemptions: 2},
				scenario{Before: before, Handlers: one, Workers: 2, Preemptions: 1},
				scenario{Before: before, Handlers: one, Workers: 1, ShutDown: true, Preemptions: 1},
			)
			for _, second := range events[i+1:] {
				all = append(all, scenario{Before: before, Handlers: []addition{first, second}, Workers: 1, Preemptions: 1})
			}
		}
	}
	return append(all,
		scenario{Before: due, Workers: 1, Requeues: poll, ShutDown: true, Preemptions: 1},
		scenario{Before: bothDue, Workers: 2, Preemptions: 1},
		scenario{Before: ready, Handlers: []addition{change}, Workers: 2, ShutDown: true},

		// The other worker can get the item before Done has returned, and then it changes.
		scenario{Before: ready, Handlers: []addition{change}, Workers: 2, Requeues: atOnce, Preemptions: 1},
	)
}

// checkSchedules stops the test at the first schedule on which sc fails.
func (sc scenario) checkSchedules(t *testing.T) {
	for search := (&interleave.Search{Preemptions: sc.Preemptions}); search.Next(); {
		if err := search.Run(t, sc.run); err != nil {
			schedule, _ := search.Trace(t, sc.run)
			t.Fatalf("\nScenario: %+v\nSchedule:\n\t%s\nProblem: %v", sc, strings.Join(schedule, "\n\t"), err)
		}
	}
}

func (sc scenario) run(s *interleave.Scheduler) error {
	h := &history{requeues: sc.Requeues, items: map[string]*itemHistory{"a": {}, "b": {}}}
	s.Go("the set-up", func() {
		h.q = ctrlqueue.FairBy(path.Base)(anyName, newLimiter()).(queue)
		for _, a := range sc.Before {
			h.add(a)
		}
		interleave.Advance(tick)
	})

	start := func(name, step string, f func()) {
		s.Go(name, func() {
			interleave.Boundary(step)
			f()
		})
	}
	for i := range sc.Workers {
		start(fmt.Sprint("worker ", i+1), "starts", h.work)
	}
	for i, a := range sc.Handlers {
		start(fmt.Sprint("handler ", i+1), fmt.Sprintf("adds %+v", a), func() { h.add(a) })
	}
	if sc.ShutDown {
		start("the manager", "shuts down", h.shutDown)
	}
	s.Race()

	settle := func(f func()) {
		h.settled = h.step()
		s.Go("the test", f)
		s.Settle()
	}
	for range 5 {
		settle(func() { interleave.Advance(tick) })
	}
	settle(func() { h.add(addition{Item: "a", Priority: -100}) }) // finds what the race has left behind
	settle(h.q.ShutDown)
	return h.check()
}

// checkStrayDone checks that a second Done, which may come during the item's next Get,
// neither causes a panic nor loses a later addition.
func checkStrayDone(t *testing.T) {
	run := func(s *interleave.Scheduler) (err error) {
		var q queue
		s.Go("the set-up", func() {
			q = ctrlqueue.FairBy(path.Base)(anyName, newLimiter()).(queue)
			q.Add("a")
		})
		s.Go("a worker", func() {
			interleave.Boundary("calls Get")
			q.Get()
		})
		s.Go("an earlier worker", func() {
			interleave.Boundary("adds the item, and calls Done again")
			q.Add("a")
			q.Done("a")
		})
		s.Race()

		s.Go("the test", func() {
			defer q.ShutDown()
			add(q, "a", 1, 0)
			q.Done("a")
			if _, priority, _ := q.GetWithPriority(); priority != 1 {
				err = fmt.Errorf("the next attempt has priority %d, want 1", priority)
			}
		})
		s.Settle()
		return err
	}
	for search := (&interleave.Search{Preemptions: 1}); search.Next(); {
		if err := search.Run(t, run); err != nil {
			t.Fatalf("with a stray Done: %v", err)
		}
	}
}

// checkNoDeadlineOutlivesItsRequest checks that a delayed addition leaves nothing behind
// if an attempt serves it before the call has returned. A busy item would leak memory.
func checkNoDeadlineOutlivesItsRequest(t *testing.T) {
	run := func(s *interleave.Scheduler) (err error) {
		var q queue
		attempt := func() {
			q.Add("a")
			q.Get()
			q.Done("a")
		}
		s.Go("the set-up", func() { q = ctrlqueue.FairBy(path.Base)(anyName, newLimiter()).(queue) })
		s.Go("a handler", func() {
			interleave.Boundary("calls AddAfter")
			q.AddAfter("a", tick)
		})
		s.Go("a worker", func() {
			interleave.Boundary("adds the item, and processes it")
			attempt()
		})
		s.Race()

		s.Go("the test", func() {
			attempt() // serves any deadline that is still wanted
			interleave.Advance(2 * tick)
		})
		s.Settle()
		s.Go("the test", func() {
			defer q.ShutDown()
			if n := q.Len(); n != 0 {
				err = fmt.Errorf("Len() = %d after the deadline, want 0", n)
			}
		})
		s.Settle()
		return err
	}
	for search := (&interleave.Search{Preemptions: 2}); search.Next(); {
		if err := search.Run(t, run); err != nil {
			t.Fatalf("with an addition that races with its attempt: %v", err)
		}
	}
}

// A history records the calls to a queue. It needs no lock, since the scheduler runs one
// goroutine at a time. Steps order the events that have the same time.
type history struct {
	q        queue
	requeues []time.Duration // those that remain
	items    map[string]*itemHistory
	problem  error

	steps   int
	settled int // the last step at which no call could continue
	stopped int // the step at which ShutDown returned, or zero
}

type itemHistory struct {
	requests   []call
	attempts   []call
	processing bool
	released   int // the step at which Done was last called
}

// A call is a request or an attempt.
type call struct {
	from, to int // the steps between which it has taken effect
	priority int
	ticks    int // until the request is due, or the attempt starts
}

func ticksAfter(d time.Duration) int { return int((check.Elapsed() + d) / tick) }

func (h *history) step() int {
	h.steps++
	return h.steps
}

func (h *history) add(a addition) {
	// No worker runs before the first tick.
	request := call{from: h.step(), priority: a.Priority, ticks: max(1, ticksAfter(a.After))}
	add(h.q, a.Item, a.Priority, a.After)
	request.to = h.step()
	h.items[a.Item].requests = append(h.items[a.Item].requests, request)
}

func (h *history) shutDown() {
	h.q.ShutDown()
	h.stopped = h.step()
}

func (h *history) work() {
	for {
		called := h.step()
		item, priority, shutdown := h.q.GetWithPriority()
		if shutdown {
			return
		}

		it := h.items[item]
		attempt := call{from: max(called, it.released, h.settled), to: h.step(), priority: priority, ticks: ticksAfter(0)}
		it.attempts = append(it.attempts, attempt)
		if it.processing {
			h.problem = fmt.Errorf("two workers have %s", item)
		}
		if h.stopped != 0 && h.stopped < attempt.from {
			h.problem = fmt.Errorf("%s is delivered after the shutdown", item)
		}

		it.processing = true
		interleave.Yield()
		if len(h.requeues) > 0 {
			delay := h.requeues[0]
			h.requeues = h.requeues[1:]
			h.add(addition{Item: item, Priority: priority, After: delay})
		}
		it.processing, it.released = false, h.step()
		h.q.Done(item)
	}
}

func (h *history) check() error {
	for item, it := range h.items {
		if !h.follow(it.attempts, it.requests) {
			return fmt.Errorf("the attempts on %s do not follow from its requests:\n\trequests %+v\n\tattempts %+v",
				item, it.requests, it.attempts)
		}
	}
	return h.problem
}

// follow reports whether requests can be divided among attempts, so that each attempt has
// the highest priority and the earliest deadline of its share. A request that overlaps an
// attempt's Get may belong to that attempt or to a later one.
func (h *history) follow(attempts, requests []call) bool {
	if len(attempts) == 0 {
		return len(requests) == 0 || h.stopped != 0
	}
	next := attempts[0]
	for share := 1; share < 1<<len(requests); share++ { // a bit for each request
		var priorities, deadlines []int
		var remaining []call
		possible := true
		for i, r := range requests {
			if share&(1<<i) != 0 {
				priorities, deadlines = append(priorities, r.priority), append(deadlines, r.ticks)
				possible = possible && r.from < next.to
			} else {
				remaining = append(remaining, r)
				possible = possible && r.to > next.from
			}
		}
		if possible && slices.Max(priorities) == next.priority && slices.Min(deadlines) == next.ticks &&
			h.follow(attempts[1:], remaining) {
			return true
		}
	}
	return false
}

// The scheduler switches only at locks, and stops the clock. This test has more of
// everything, for the race detector and for time that passes during a call.
func TestBusyControllerSeesEveryChange(t *testing.T) {
	check.Bubble(t, "virtual time", runBusyController)
	t.Run("real time", runBusyController)
}

func runBusyController(t *testing.T) {
	const handlers, eventsEach, numObjects = 4, 250, 20
	type object struct {
		changed, processing atomic.Bool
	}
	objects := make(map[string]*object)
	var names []string
	for i := range numObjects {
		name := fmt.Sprint("namespace", i%3, "/", i)
		objects[name], names = new(object), append(names, name)
	}

	q := ctrlqueue.FairBy(path.Dir)(anyName, newLimiter()).(queue)
	var running sync.WaitGroup
	defer running.Wait()
	defer q.ShutDown()
	shortly := func() time.Duration { return time.Duration(rand.IntN(3)) * 100 * time.Microsecond }

	for range workers {
		running.Go(func() {
			for name, shutdown := q.Get(); !shutdown; name, shutdown = q.Get() {
				obj := objects[name]
				if obj.processing.Swap(true) {
					t.Errorf("two workers have %s", name)
				}
				if obj.changed.Swap(false) && rand.IntN(2) == 0 {
					q.AddAfter(name, shortly())
				}
				obj.processing.Store(false)
				q.Done(name)
			}
		})
	}

	var adding sync.WaitGroup
	for range handlers {
		adding.Go(func() {
			for i := range eventsEach {
				name := names[rand.IntN(numObjects)]
				objects[name].changed.Store(true)
				add(q, name, rand.IntN(3), shortly())
				q.Len()
				if i%10 == 0 {
					time.Sleep(shortly())
				}
			}
		})
	}
	adding.Wait()

	start := time.Now()
	for name, obj := range objects {
		for obj.changed.Load() {
			if time.Since(start) > time.Minute {
				t.Fatalf("no attempt has seen the last change of %s", name)
			}
			time.Sleep(time.Millisecond)
		}
	}
	running.Go(func() { q.AddWithOpts(priorityqueue.AddOpts{After: shortly()}, names...) }) // beside the shutdown
}
