package races

import (
	"fmt"
	"slices"
	"testing"

	"example.com/typedqueue/internal/interleave"
)

// This file has what the tests of a running Pool or Informer share. Those race events
// with its goroutines, and check its rules directly.

// An event is something that a goroutine does to a T.
type event[T any] struct {
	name string
	do   func(T)
}

// race gives each series of events a goroutine, and runs all until none can continue.
func race[T any](s *interleave.Scheduler, target T, racers [][]event[T]) {
	for i, events := range racers {
		s.Go(goroutineName(i), func() {
			for _, e := range events {
				interleave.Boundary(e.name)
				e.do(target)
			}
		})
	}
	s.Race()
}

// separately returns a racer for each event.
func separately[T any](events ...event[T]) [][]event[T] {
	return slices.Collect(slices.Chunk(events, 1))
}

// settle calls f, and lets the other goroutines do all that follows from it.
func settle(s *interleave.Scheduler, name string, f func()) {
	s.Go(name, f)
	s.Settle()
}

// rules records the first rule that a run breaks.
type rules struct{ problem error }

func (r *rules) require(ok bool, format string, args ...any) {
	if !ok && r.problem == nil {
		r.problem = fmt.Errorf(format, args...)
	}
}

// checkSchedules describes the first schedule on which program fails, if there is one.
func (n *tally) checkSchedules(t *testing.T, start string, preemptions int, program func(*interleave.Scheduler) error) error {
	n.scenarios++
	for search := (&interleave.Search{Preemptions: preemptions}); search.Next(); {
		n.schedules++
		if err := search.Run(t, program); err != nil {
			schedule, _ := search.Trace(t, program)
			return fmt.Errorf("\nStart: %s\nSchedule:%s\nProblem: %w", start, indent(schedule), err)
		}
	}
	return nil
}
