package interleave

import (
	"fmt"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing/synctest"
	"time"
)

// Boundary begins a step of the calling goroutine, which says what it does. Even a
// serial schedule may switch goroutines there. Outside a run, Boundary only yields
// the processor.
func Boundary(step string) {
	if current == nil {
		runtime.Gosched()
		return
	}
	pause(&point{step: step, boundary: true}).wakesLate = false
}

// Yield lets others run in the middle of the caller's step, unless the schedule is
// serial. That does not count as a preemption.
func Yield() {
	pause(&point{op: inYield})
}

const inYield = "in Yield"

// WakeLate declares that the caller's step is really two, if it waits on a Cond:
// even in a serial schedule, others may go first once it has been woken. Outside a
// run, WakeLate does nothing.
func WakeLate() {
	if current != nil {
		current.running.wakesLate = true
	}
}

// Advance moves the clock forward as soon as the caller pauses or returns. Outside
// a run, it sleeps.
func Advance(d time.Duration) {
	if current == nil {
		time.Sleep(d)
		return
	}
	current.elapse += d
}

// A goroutine is what a Scheduler knows about one of the program's goroutines.
type goroutine struct {
	name     string
	id       int  // the runtime's
	callback bool // started not by Scheduler.Go, but by a timer, a context or a go statement

	at        *point // nil if it is running, blocked on a channel or finished
	finished  bool   // unknown for a callback
	locksHeld int
	waiting   bool // for a Signal or Broadcast
	wakesLate bool
}

// ready reports whether g is paused and could continue.
func (g *goroutine) ready() bool {
	return g.at != nil && !g.waiting && (g.at.possible == nil || g.at.possible())
}

// mayHaveReturned reports whether g has returned, or is a callback that could have
// done so unnoticed.
func (g *goroutine) mayHaveReturned() bool {
	return g.finished || (g.callback && g.locksHeld == 0)
}

// pauseAt records that g has paused at p, and whether a new step begins there.
func (g *goroutine) pauseAt(p *point) {
	g.at = p
	if g.waiting && g.wakesLate {
		p.boundary = true
	}

	// If a callback makes calls while it holds a lock of its own, as when several
	// items fall due, each of them is a step.
	if g.callback && g.locksHeld > 0 && p.op == beforeLock {
		p.boundary = true
	}
}

// worthPreempting rules out two common points, which would multiply the schedules
// and add little. A Boundary lies between an Unlock and a Lock, which are points
// too, and others cannot tell when a Signal comes if they must wait for the lock.
func (g *goroutine) worthPreempting() bool {
	if g.at.op == beforeSignal {
		return g.locksHeld == 0
	}
	return g.at.step == ""
}

// A point is where a goroutine has paused.
type point struct {
	op       string      // such as "before Lock", unless this is a call to Boundary
	step     string      // the argument of Boundary
	boundary bool        // a step begins here
	possible func() bool // whether op can proceed; nil if it always can

	commands chan func() // for the goroutine to run; closed to resume it
}

// pause blocks the calling goroutine at p until it is resumed, and returns it.
func pause(p *point) *goroutine {
	s := current
	p.commands = make(chan func())
	s.mu.Lock()
	s.arrived = append(s.arrived, p)
	s.mu.Unlock()

	for f := range p.commands {
		f()
	}
	return s.running
}

// do has the goroutine at p call f, and waits for that.
func (p *point) do(f func()) {
	p.commands <- f
	synctest.Wait()
}

// position returns the file and line of p.
func (p *point) position() (position string) {
	p.do(func() { position = callerPosition() })
	return position
}

// callerPosition returns the innermost caller outside this package and the runtime.
func callerPosition() string {
	for skip := 1; ; skip++ {
		_, file, line, ok := runtime.Caller(skip)
		if !ok {
			return "an unknown place"
		}
		if dir := filepath.Base(filepath.Dir(file)); dir != "interleave" && dir != "runtime" {
			return fmt.Sprintf("%s:%d", filepath.Base(file), line)
		}
	}
}

func goroutineID() int {
	buf := make([]byte, 32)
	runtime.Stack(buf, false) // "goroutine 7 [running]: ..."
	id, err := strconv.Atoi(strings.Fields(string(buf))[1])
	if err != nil {
		panic(err)
	}
	return id
}

// A trace describes a schedule in words. The methods of a nil trace do nothing.
type trace struct {
	lines []string
}

// switchTo records that next is about to run after previous, which may be the same.
func (t *trace) switchTo(previous, next *goroutine) {
	if t == nil {
		return
	}
	p := next.at
	if next == previous {
		if p.step != "" {
			t.extend(p.step)
		}
		return
	}

	t.stop(previous)
	action := p.step
	if action == "" {
		action = "runs from " + p.position()
	}
	t.lines = append(t.lines, next.name+" "+action)
}

// stop records why g runs no further, unless that is because its step has ended.
func (t *trace) stop(g *goroutine) {
	switch {
	case t == nil || g == nil:
	case g.at == nil && !g.finished && !g.callback:
		t.extend("waits for a channel")
	case g.at == nil || g.at.step != "":
	case g.at.op == inYield:
		t.extend("stops halfway")
	case g.waiting:
		t.extend("waits at " + g.at.position())
	case !g.ready():
		t.extend("waits for the lock at " + g.at.position())
	default:
		t.extend("is preempted " + g.at.op + " at " + g.at.position())
	}
}

func (t *trace) extend(action string) {
	t.lines[len(t.lines)-1] += ", " + action
}
