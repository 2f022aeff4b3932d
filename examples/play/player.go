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

	// Durations at normal speed.
	workerStepDelay   = 1500 * time.Millisecond
	scenarioStepDelay = 2 * workerStepDelay // there is more to read
	attemptDuration   = 3 * workerStepDelay

	minSpeed = 0.25
	maxSpeed = 4
)

// A player plays a simulation at a pace that a person can follow. It is safe for
// concurrent use.
type player struct {
	mu       sync.Mutex
	sim      *simulation
	script   []operation // the remaining steps of the current scenario
	paused   bool        // stops the workers and the script, but not the queue's timers
	speed    float64
	lastStep time.Time
}

func newPlayer() *player {
	return &player{sim: newSimulation(), speed: 1}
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
		p.stepLocked(p.scaleLocked(attemptDuration))
	}
}

func (p *player) stepDueLocked() bool {
	delay := workerStepDelay
	if len(p.script) > 0 {
		delay = scenarioStepDelay
	}
	return time.Since(p.lastStep) >= p.scaleLocked(delay)
}

// scaleLocked adjusts a duration to the current speed.
func (p *player) scaleLocked(normal time.Duration) time.Duration {
	return time.Duration(float64(normal) / p.speed)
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

// intervene abandons the current scenario and applies the user's operations.
func (p *player) intervene(ops ...operation) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.script = nil
	if p.stepDueLocked() {
		p.lastStep = time.Now() // show the result before an idle worker reacts
	}
	for _, op := range ops {
		p.sim.apply(op)
	}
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

func (p *player) multiplySpeed(factor float64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.speed = min(max(p.speed*factor, minSpeed), maxSpeed)
}

// A view is a copy of the player's state, for display.
type view struct {
	Waiting []countdown
	Ready   []string
	Dirty   []string
	Workers []workerView
	Events  []event // newest first
	Paused  bool
	Speed   float64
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
		Speed:  p.speed,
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
