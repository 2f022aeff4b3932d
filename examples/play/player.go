package main

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"
)

const (
	pollInterval = 50 * time.Millisecond

	workerStepDelay   = 1500 * time.Millisecond
	scenarioStepDelay = 2 * workerStepDelay // there is more to read
	attemptDuration   = 3 * workerStepDelay
)

// A scenario is a script that demonstrates one guarantee of the queue.
type scenario struct {
	Name  string
	intro string
	steps []operation
}

var scenarios = []scenario{
	{
		Name:  "Deduplication",
		intro: "A file that changes three times needs to be copied only once.",
		steps: []operation{add("a"), add("b"), add("a"), add("a"), get(1), get(2), done(1), done(2)},
	},
	{
		Name:  "Late change",
		intro: "A file that changes during a copy must be copied again, but never by two workers at once.",
		steps: []operation{add("a"), get(1), add("a"), add("a"), done(1), get(2), done(2)},
	},
	{
		Name:  "Backoff",
		intro: "If the disk is full, retrying immediately will not help.",
		steps: []operation{add("a"), get(1), fail(1), add("a"), get(1), fail(1), get(1), done(1)},
	},
	{
		Name:  "Shutdown",
		intro: "A program that is stopping should finish the work in flight and report what remains.",
		steps: []operation{add("a"), add("b"), get(1), stop, done(1), drain, add("c")},
	},
}

// A player plays a simulation at a pace that a person can follow. It is safe for
// concurrent use.
type player struct {
	mu       sync.Mutex
	sim      *simulation
	script   []operation // the remaining steps of the current scenario
	paused   bool        // stops the workers and the script, but not the queue's timers
	lastStep time.Time
}

func newPlayer() *player {
	return &player{sim: newSimulation()}
}

// run plays the simulation until ctx is done.
func (p *player) run(ctx context.Context) {
	ticks := time.Tick(pollInterval)
	for {
		select {
		case <-ticks:
			p.stepIfDue()
		case <-ctx.Done():
			return
		}
	}
}

// stepIfDue takes the next step if it is due.
func (p *player) stepIfDue() {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.sim.logDueItems() {
		p.lastStep = time.Now()
	}
	if !p.paused && p.stepDueLocked() {
		p.stepLocked(attemptDuration)
	}
}

func (p *player) stepDueLocked() bool {
	delay := workerStepDelay
	if len(p.script) > 0 {
		delay = scenarioStepDelay
	}
	return time.Since(p.lastStep) >= delay
}

// stepLocked performs the next operation of the script or, if there is none,
// of the workers. It reports whether anything happened.
func (p *player) stepLocked(workTime time.Duration) bool {
	if len(p.script) > 0 {
		if !p.sim.apply(p.script[0]) {
			return false
		}
		p.script = p.script[1:]
	} else if !p.sim.stepWorkers(workTime) {
		return false
	}
	p.lastStep = time.Now()
	return true
}

// pauseAndStep pauses the player and takes a single step.
func (p *player) pauseAndStep() {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.paused = true
	if !p.stepLocked(0) {
		p.sim.logf("TryGet", "No item is ready.")
	}
}

// intervene abandons the current scenario and applies the user's operation.
func (p *player) intervene(op operation) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.script = nil
	if p.stepDueLocked() {
		p.lastStep = time.Now() // show the result before an idle worker reacts
	}
	p.sim.apply(op)
}

// load starts a scenario on an empty queue. A paused player stays paused, so that
// the user can step through the scenario from the start.
func (p *player) load(s scenario) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.sim = newSimulation()
	p.sim.logf("", "%s", s.intro)
	p.script = s.steps
	p.lastStep = time.Now()
}

func (p *player) reset() {
	p.load(scenario{intro: "The queue is new and empty."})
}

func (p *player) togglePause() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.paused = !p.paused
}

// A view is a copy of the player's state, for display.
type view struct {
	Waiting []countdown
	Ready   []string
	Dirty   []string
	Workers []workerView
	Events  []event // newest first
	Paused  bool
}

type countdown struct {
	Item    string
	Seconds float64
}

type workerView struct {
	ID    int
	Item  string // empty if the worker is idle
	Dirty bool
}

func (p *player) view() view {
	p.mu.Lock()
	defer p.mu.Unlock()

	snapshot := p.sim.queue.Snapshot()
	v := view{
		Ready:  snapshot.Ready,
		Events: slices.Clone(p.sim.events),
		Paused: p.paused,
	}
	for _, w := range snapshot.Waiting {
		v.Waiting = append(v.Waiting, countdown{Item: w.Item, Seconds: math.Ceil(w.DueIn.Seconds())})
	}
	for _, item := range items {
		if statusOf(snapshot, item).dirty() {
			v.Dirty = append(v.Dirty, item)
		}
	}
	for _, id := range workerIDs {
		item := p.sim.working[id]
		dirty := slices.Contains(v.Dirty, item)
		v.Workers = append(v.Workers, workerView{ID: id, Item: item, Dirty: dirty})
	}
	return v
}
