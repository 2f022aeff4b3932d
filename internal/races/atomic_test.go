// Package races checks that concurrent calls to the queues, FIFOs, stores and
// limiters are atomic. docs/design.md explains the method. For a longer search, run
//
//	go test ./internal/races -run Atomic -timeout 0 -rapid.checks 10000
package races

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"example.com/typedqueue"
	"example.com/typedqueue/internal/interleave"
)

// The outcome of concurrent calls is one that they could have had one at a time, and
// none deadlocks or misses its wake-up, in any schedule with a preemption or two.
//
// The properties of the root package say what calls do one at a time. This one needs
// no model of that, since it compares the code with itself. It tries all the smallest
// scenarios, and then larger ones that rapid draws.
func TestPropertyCallsAreAtomic(t *testing.T) {
	// This test is not parallel, so that it ends before the search for data races begins.
	t.Cleanup(func() { mayDeadlock = t.Failed() })

	runScheduled(t, subjects(), func(t *testing.T, s *subject) (n tally) {
		n.checkAll(t, pairScenarios(s))
		n.checkAll(t, waiterScenarios(s))
		n.checkAll(t, wakeUpScenarios(t, s))

		rapid.Check(t, func(rt *rapid.T) {
			if err := n.check(t, anyScenario(s).Draw(rt, "scenario")); err != nil {
				rt.Log(err)
				rt.Fatal("the calls are not atomic") // the same each time, so that rapid can shrink
			}
		})
		return n
	})
}

// A call that handles many objects is atomic too, although it is tempting to unlock
// now and then, so that others need not wait.
func TestPropertyBulkCallsAreAtomic(t *testing.T) {
	t.Parallel()
	runScheduled(t, bulkSubjects(), func(t *testing.T, s *subject) (n tally) {
		n.checkAll(t, pairScenarios(s))
		return n
	})
}

// A limiter is atomic at its cap too, where it refunds the token that it has just taken.
func TestPropertyCappedLimitersAreAtomic(t *testing.T) {
	t.Parallel()
	runScheduled(t, []*subject{cappedLimiterSubject()}, func(t *testing.T, s *subject) (n tally) {
		for _, sc := range pairScenarios(s) {
			sc.preemptions = 2 // so that two calls can each stop before their refund
			must(t, n.check(t, sc))
		}
		return n
	})
}

// Once Unschedule has returned, its item is ready or will not be added. Comparing with
// serial schedules cannot show that, since the timer takes several steps there too.
func TestPropertyUnscheduleIsFinal(t *testing.T) {
	t.Parallel()
	runScheduled(t, []*subject{{name: "DelayingQueue"}}, func(t *testing.T, _ *subject) (n tally) {
		// overlay_test.go reduces the size of the timer's batches to two.
		for _, due := range [][]string{{"a"}, {"a", "b"}, {"b", "a"}, {"c", "b", "a"}} {
			must(t, n.checkSchedules(t, fmt.Sprint(due, " have just fallen due"), 2, func(s *interleave.Scheduler) error {
				return raceUnschedule(s, due)
			}))
		}
		return n
	})
}

func raceUnschedule(s *interleave.Scheduler, due []string) error {
	var q typedqueue.DelayingQueue[string]
	s.Go("the set-up", func() {
		for _, item := range due {
			q.AddAfter(item, time.Second)
		}
		interleave.Advance(time.Second)
	})

	var atOnce, later []string
	s.Go("g1", func() {
		interleave.Boundary("calls Unschedule(a), and gets the ready items")
		q.Unschedule("a")
		atOnce = takeReady(&q)
	})
	s.Race()
	settle(s, "the inspection", func() { later = takeReady(&q) })

	var r rules
	r.require(!slices.Contains(later, "a"), "a was added after Unschedule(a) had returned")
	for _, item := range due {
		r.require(item == "a" || slices.Contains(atOnce, item) || slices.Contains(later, item), "%s was never added", item)
	}
	return r.problem
}

// pairScenarios races every write with every call, and every wait with its
// cancellation, in every state.
func pairScenarios(s *subject) (scenarios []scenario) {
	for _, sc := range s.startingPoints() {
		for i, first := range s.writes {
			for _, second := range s.calls()[i:] {
				sc.racers = [][]call{{first}, {second}}
				scenarios = append(scenarios, sc)
			}
		}
		for _, wait := range s.waits {
			sc.racers, sc.cancel = [][]call{{wait}}, true
			scenarios = append(scenarios, sc)
		}
	}
	return scenarios
}

// waiterScenarios makes every call in every state, while one or two others wait.
func waiterScenarios(s *subject) (scenarios []scenario) {
	for _, st := range s.states {
		sc := scenario{subject: s, options: s.options != "", state: st}
		for _, c := range s.calls() {
			for i, first := range s.waits {
				// The racer goes on to make the waiter's call, and may overtake it.
				sc.waiters, sc.racers, sc.preemptions = []call{first}, [][]call{{c, first}}, 1
				scenarios = append(scenarios, sc)

				for _, second := range s.waits[i:] {
					sc.waiters, sc.racers, sc.preemptions = []call{first, second}, [][]call{{c}}, 0
					scenarios = append(scenarios, sc)
				}
			}
		}
	}
	return scenarios
}

// wakeUpScenarios races every wait with two other calls, in the first state in which
// it blocks.
func wakeUpScenarios(t *testing.T, s *subject) (scenarios []scenario) {
	starts := s.startingPoints()
	writes := slices.DeleteFunc(slices.Clone(s.writes), s.isWait)
	for _, wait := range s.waits {
		first := slices.IndexFunc(starts, func(sc scenario) bool { return blocks(t, sc, wait) })
		if first < 0 {
			t.Fatalf("%s blocks in no state", wait.name)
		}
		sc := starts[first]

		for i, write := range writes {
			// A read may prove that the wait began before the write that should end it.
			for _, read := range s.reads {
				sc.waiters, sc.racers = nil, [][]call{{wait}, {read, write}}
				scenarios = append(scenarios, sc)
			}

			// One write may wake the waiter in vain, and the other come just after
			// it has checked its condition.
			for _, other := range writes[i+1:] {
				sc.waiters, sc.racers = []call{wait}, [][]call{{write}, {other}}
				scenarios = append(scenarios, sc)
			}
		}
	}
	return scenarios
}

// blocks reports whether wait blocks if it is the only call in the state of sc.
func blocks(t *testing.T, sc scenario, wait call) bool {
	var blocked bool
	must(t, new(interleave.Search).Run(t, func(s *interleave.Scheduler) error {
		ctx, cancel := context.WithCancel(context.Background())
		in := invocation{call: wait, ctx: ctx}
		s.Go("the set-up", sc.setUp)
		s.Go("the waiter", in.make)
		s.Settle()
		blocked = !in.returned

		cancel()
		sc.subject.endCalls(s)
		return nil
	}))
	return blocked
}

// A shape is the size of a scenario.
type shape struct {
	waiters     int
	calls       []int // by each racer
	cancel      bool
	preemptions int
}

// The shapes are small so that there can be many scenarios: each further goroutine
// or preemption multiplies the number of schedules.
var shapes = []shape{
	{calls: []int{1, 1}, preemptions: 2},
	{calls: []int{2, 1}, preemptions: 2},
	{calls: []int{2, 2}, preemptions: 1},
	{calls: []int{4, 1}, preemptions: 1},
	{calls: []int{1, 1, 1}, preemptions: 1},
	{waiters: 1, calls: []int{3}, preemptions: 1},
	{waiters: 1, calls: []int{1, 1}, preemptions: 1},
	{waiters: 1, calls: []int{2}, cancel: true},
	{waiters: 2, calls: []int{3}},
	{waiters: 2, calls: []int{2}, preemptions: 1},
	{waiters: 2, calls: []int{1}, cancel: true},
}

// anyScenario generates scenarios of any shape, in which most calls are writes.
func anyScenario(s *subject) *rapid.Generator[scenario] {
	anyStart := rapid.SampledFrom(s.startingPoints())
	anyShape := rapid.SampledFrom(shapes).Filter(func(sh shape) bool { return sh.waiters == 0 || len(s.waits) > 0 })
	anyCall := rapid.OneOf(rapid.SampledFrom(s.writes), rapid.SampledFrom(s.calls()))

	return rapid.Custom(func(t *rapid.T) scenario {
		sc, sh := anyStart.Draw(t, "state"), anyShape.Draw(t, "shape")
		sc.cancel, sc.preemptions = sh.cancel, sh.preemptions
		for range sh.waiters {
			sc.waiters = append(sc.waiters, rapid.SampledFrom(s.waits).Draw(t, "waiter"))
		}
		for _, n := range sh.calls {
			sc.racers = append(sc.racers, rapid.SliceOfN(anyCall, n, n).Draw(t, "calls"))
		}
		return sc
	})
}
