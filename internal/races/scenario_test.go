package races

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"example.com/typedqueue/internal/interleave"
)

// A scenario is a small concurrent program. Its goroutines are named g1, g2 and so
// on, with the waiters first.
type scenario struct {
	subject *subject
	options bool
	state   state

	waiters     []call   // each is made by a goroutine of its own, before the race
	racers      [][]call // the calls of each of the other goroutines
	cancel      bool     // g1's context is canceled during the race
	preemptions int
}

// setUp creates the value and brings it into the scenario's state.
func (sc scenario) setUp() {
	sc.subject.callbacks = journal{}
	sc.subject.reset(sc.options)
	sc.state.enter()
}

// goroutines returns the calls of each goroutine.
func (sc scenario) goroutines() [][]call {
	return append(slices.Collect(slices.Chunk(sc.waiters, 1)), sc.racers...)
}

func goroutineName(i int) string { return "g" + fmt.Sprint(i+1) }

// GoString keeps rapid from printing the scenario, which a failure describes better.
func (sc scenario) GoString() string { return "(see below)" }

// A tally counts what has been checked.
type tally struct{ scenarios, schedules int }

// checkAll stops the test at the first of scenarios that fails.
func (n *tally) checkAll(t *testing.T, scenarios []scenario) {
	for _, sc := range scenarios {
		if err := n.check(t, sc); err != nil {
			t.Fatal(err)
		}
	}
}

// check looks for the outcome of each schedule among those of the serial schedules.
func (n *tally) check(t *testing.T, sc scenario) error {
	n.scenarios++

	var allowed []outcome
	for serial := (&interleave.Search{Serial: true}); serial.Next(); {
		n.schedules++
		r := newRun(sc, serial)
		if err := serial.Run(t, r.program); err != nil {
			return r.explain(t, serial, err)
		}
		if !slices.ContainsFunc(allowed, r.outcome.equal) {
			allowed = append(allowed, r.outcome)
		}
	}

	for search := (&interleave.Search{Preemptions: sc.preemptions}); search.Next(); {
		n.schedules++
		r := newRun(sc, search)
		if err := search.Run(t, r.program); err != nil {
			return r.explain(t, search, err)
		}
		if !slices.ContainsFunc(allowed, r.outcome.equal) {
			return r.explain(t, search, r.outcome.notAmong(allowed))
		}
	}
	return nil
}

// An outcome is all that can be observed of a run, with one observation per line.
type outcome []string

func (o outcome) equal(other outcome) bool { return slices.Equal(o, other) }

// without returns the lines of o that other lacks.
func (o outcome) without(other outcome) outcome {
	return slices.DeleteFunc(slices.Clone(o), func(line string) bool { return slices.Contains(other, line) })
}

// notAmong returns an error that says how o differs from the nearest of allowed.
func (o outcome) notAmong(allowed []outcome) error {
	nearest := slices.MinFunc(allowed, func(a, b outcome) int {
		return len(o.without(a)) - len(o.without(b))
	})
	return fmt.Errorf("the calls cannot have this outcome one at a time. The nearest differs in that:%s",
		indent(nearest.without(o)))
}

// A run is one execution of a scenario.
type run struct {
	scenario
	serial bool

	invocations []*invocation // of all the calls, in order of goroutines
	over        bool          // no more of them may start

	outcome outcome
}

// An invocation is a call that a goroutine makes, or is to make.
type invocation struct {
	call
	goroutine string
	ctx       context.Context

	started, returned bool
	result            string
}

func (in *invocation) make() {
	in.started = true
	in.result = withResult(in.do(in.ctx))
	in.returned = true
}

func (in *invocation) String() string {
	switch {
	case in.returned:
		return in.goroutine + " returns from " + in.name + in.result
	case in.started:
		return in.goroutine + " is blocked in " + in.name
	default:
		return in.goroutine + " never calls " + in.name
	}
}

func newRun(sc scenario, search *interleave.Search) *run {
	return &run{scenario: sc, serial: search.Serial}
}

// program runs the scenario under s, and sets r.outcome.
func (r *run) program(s *interleave.Scheduler) error {
	ctx, cancelAll := context.WithCancel(context.Background())
	defer cancelAll()

	s.Go("the set-up", r.setUp)
	r.startGoroutines(ctx, s)
	s.Race()
	r.recordResults()
	problem := cmp.Or(r.checkInterrupt(), r.checkBlockedCalls(s))

	// The inspection makes calls of its own, which must wake the waiters too.
	r.over = true
	r.recordFinalState(s)
	if err := r.checkBlockedCalls(s); err != nil && problem == nil {
		problem = fmt.Errorf("after the writes of the final inspection, %w", err)
	}

	cancelAll()
	r.subject.endCalls(s)
	return problem
}

func (r *run) startGoroutines(ctx context.Context, s *interleave.Scheduler) {
	for i, calls := range r.goroutines() {
		ctx := ctx
		if i == 0 && r.cancel {
			ctx = startCanceler(ctx, s)
		}
		var own []*invocation
		for _, c := range calls {
			own = append(own, &invocation{call: c, goroutine: goroutineName(i), ctx: ctx})
		}
		r.invocations = append(r.invocations, own...)

		// A waiter makes its call before the race. But the call takes effect only
		// when it stops waiting, so a serial schedule may start it at any time.
		headStart := i < len(r.waiters) && !r.serial

		s.Go(goroutineName(i), func() {
			for _, in := range own {
				if !headStart {
					interleave.Boundary("calls " + in.name)
				}
				if !r.over {
					in.make()
				}
			}
		})
	}
}

func withResult(result any) string {
	if result == nil {
		return ""
	}
	return " with " + fmt.Sprint(result)
}

// startCanceler returns a context that is canceled during the race. The goroutine that
// does so does nothing else, because a call may succeed although it was canceled
// meanwhile, as if the cancellation had come later.
func startCanceler(parent context.Context, s *interleave.Scheduler) context.Context {
	inner, cancel := context.WithCancel(parent)
	ctx := &cancelingContext{Context: inner}
	s.Go("another goroutine", func() {
		defer cancel()
		interleave.Boundary("cancels g1")
		ctx.err = context.Canceled
		interleave.Yield()
	})
	return ctx
}

// A cancelingContext can be caught in the middle of its cancellation, when Err has
// changed but the functions given to context.AfterFunc have yet to start.
type cancelingContext struct {
	context.Context
	err error
}

func (c *cancelingContext) Err() error { return cmp.Or(c.err, c.Context.Err()) }

// recordResults adds the results of the calls, and their callbacks, to the outcome.
func (r *run) recordResults() {
	for _, in := range r.invocations {
		r.outcome = append(r.outcome, in.String())
	}
	if events := r.subject.callbacks.take(); events != "" {
		r.outcome = append(r.outcome, "the callbacks were "+events)
	}
}

// checkInterrupt looks for a waiter that has outlasted the subject's interrupt.
func (r *run) checkInterrupt() error {
	interrupts := func(in *invocation) bool { return in.name == r.subject.interrupt && in.returned }
	if r.serial || !slices.ContainsFunc(r.invocations, interrupts) {
		return nil
	}
	for _, in := range r.invocations[:len(r.waiters)] {
		if !in.returned {
			return fmt.Errorf("%s should have ended the wait of %s", r.subject.interrupt, in.goroutine)
		}
	}
	return nil
}

// checkBlockedCalls repeats each wait that is blocked, which must block again.
func (r *run) checkBlockedCalls(s *interleave.Scheduler) error {
	for _, in := range r.invocations {
		if !r.subject.isWait(in.call) || !in.started || in.returned {
			continue
		}
		again := *in
		s.Go("the repetition", again.make)
		s.Settle()
		if again.returned {
			return fmt.Errorf("%s has missed its wake-up: a new call to %s does not block", in.goroutine, in.name)
		}
	}
	return nil
}

// recordFinalState adds what the subject's inspection finds to the outcome.
func (r *run) recordFinalState(s *interleave.Scheduler) {
	s.Go("the inspection", func() {
		r.subject.inspect(func(what string, value any) {
			r.outcome = append(r.outcome, "in the end, "+what+" "+fmt.Sprint(value))
		})
	})
	s.Settle()
}

// explain describes r, which has had a problem on the current schedule of search.
func (r *run) explain(t *testing.T, search *interleave.Search, problem error) error {
	schedule, _ := search.Trace(t, newRun(r.scenario, search).program)
	return fmt.Errorf("\nStart:%s\nSchedule:%s\nOutcome:%s\nProblem: %w",
		indent(r.describeStart()), indent(schedule), indent(r.outcome), problem)
}

// describeStart says how things stand when the race begins.
func (sc scenario) describeStart() []string {
	what := sc.subject.name
	if sc.options {
		what += " with " + sc.subject.options
	}
	lines := []string{what + ": " + sc.state.name}
	for i, c := range sc.waiters {
		lines = append(lines, goroutineName(i)+" has called "+c.name)
	}
	return lines
}

func indent(lines []string) string {
	const newline = "\n    "
	return newline + strings.Join(lines, newline)
}
