// Package interleave runs a small concurrent program once for each order in which
// its goroutines can run, as CHESS does (Musuvathi and Qadeer, "Iterative Context
// Bounding for Systematic Testing of Multithreaded Programs", 2007).
//
// The program must import this package in place of sync and sync/atomic, which [Build]
// arranges. Each of their operations then pauses its goroutine. Once all are paused or
// blocked, which [synctest.Wait] detects, a [Scheduler] lets one of them continue. Its
// choices form a tree, and a [Search] visits the leaves depth first.
//
// A goroutine's work consists of steps, such as calls, with a [Boundary] before
// each. A serial schedule runs one step at a time, and so shows what the program
// may do if its steps are atomic.
package interleave

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
)

// A Search enumerates the schedules of a program:
//
//	for search.Next() {
//		err := search.Run(t, program)
//	}
//
// Only one Search may run at a time. If the program starts several goroutines at once
// other than with [Scheduler.Go], GOMAXPROCS must be 1.
type Search struct {
	// Preemptions limits how often a schedule may switch away from a goroutine
	// that could continue. Most races need only one or two.
	Preemptions int

	// Serial selects the serial schedules instead. They may switch at any [Boundary],
	// but only once every step in progress has finished or is blocked.
	Serial bool

	started bool
	path    []choice // from the root of the tree to the current leaf
}

type choice struct{ taken, options int }

// Next moves on to the next schedule, and reports whether there is one.
func (s *Search) Next() bool {
	if !s.started {
		s.started = true
		return true
	}
	for len(s.path) > 0 {
		last := &s.path[len(s.path)-1]
		last.taken++
		if last.taken < last.options {
			return true
		}
		s.path = s.path[:len(s.path)-1]
	}
	return false
}

// Run calls program in a new bubble, on the current schedule, and returns its error.
// Run also fails if the program deadlocks, never ends, panics or leaves a goroutine
// behind, or if it uses no lock of this package and so is not under the Scheduler's
// control.
func (s *Search) Run(t *testing.T, program func(*Scheduler) error) error {
	return s.run(t, &Scheduler{search: s}, program)
}

// Trace is like Run, but also describes the schedule, with a line for each switch.
func (s *Search) Trace(t *testing.T, program func(*Scheduler) error) (lines []string, err error) {
	scheduler := &Scheduler{search: s, trace: new(trace)}
	err = s.run(t, scheduler, program)
	return scheduler.trace.lines, err
}

var (
	errNoLocks    = errors.New("the program does not use package interleave in place of sync")
	errLeftBehind = errors.New("a goroutine is still blocked at the end of the program")
)

func (s *Search) run(t *testing.T, scheduler *Scheduler, program func(*Scheduler) error) error {
	current = scheduler
	defer func() { current = nil }()

	err := inBubble(t, func() { scheduler.fail(program(scheduler)) })
	scheduler.fail(err)
	if !scheduler.sawLock {
		scheduler.fail(errNoLocks)
	}
	return scheduler.err
}

// inBubble calls f in a new bubble. If f leaves goroutines behind, inBubble returns an
// error, and they stay blocked for good. Ending them would run their deferred calls,
// which may panic or wait for one another, and so hide why the run has failed.
func inBubble(t *testing.T, f func()) (err error) {
	defer func() {
		if value := recover(); value != nil { // which is how synctest reports them
			err = fmt.Errorf("%w: %v", errLeftBehind, value)
		}
	}()
	synctest.Test(t, func(*testing.T) { f() })
	return nil
}

// choose returns which of some options the current schedule takes at the given
// depth of the tree. Beyond the end of the path, that is the first. It reports
// false if an earlier run had other options there.
func (s *Search) choose(depth, options int) (taken int, ok bool) {
	if depth == len(s.path) {
		s.path = append(s.path, choice{options: options})
	}
	c := s.path[depth]
	return c.taken, c.options == options
}
