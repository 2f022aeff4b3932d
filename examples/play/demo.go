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

// A demo plays a simulation at a pace that a person can follow. It is safe for
// concurrent use.
type demo struct {
	mu       sync.Mutex
	sim      *simulation
	script   []operation // the remaining steps of the current scenario
	paused   bool        // stops the workers and the script, but not the queue's timers
	speed    float64
	lastStep time.Time
}

func newDemo() *demo {
	return &demo{sim: newSimulation(), speed: 1}
}

// run plays the demo until ctx is done.
func (d *demo) run(ctx context.Context) {
	ticks := time.Tick(pollInterval)
	for {
		select {
		case <-ticks:
			d.tick()
		case <-ctx.Done():
			return
		}
	}
}

// tick takes the next step if it is due.
func (d *demo) tick() {
	d.mu.Lock()
	defer d.mu.Unlock()

	if d.sim.logDueItems() {
		d.lastStep = time.Now()
	}
	if !d.paused && d.stepDueLocked() {
		d.advanceLocked(d.scaleLocked(attemptDuration))
	}
}

func (d *demo) stepDueLocked() bool {
	delay := workerStepDelay
	if len(d.script) > 0 {
		delay = scenarioStepDelay
	}
	return time.Since(d.lastStep) >= d.scaleLocked(delay)
}

// scaleLocked adjusts a duration to the current speed.
func (d *demo) scaleLocked(normal time.Duration) time.Duration {
	return time.Duration(float64(normal) / d.speed)
}

// advanceLocked performs the next operation of the script or, if there is none,
// of the workers. It reports whether anything happened.
func (d *demo) advanceLocked(workTime time.Duration) bool {
	if len(d.script) > 0 {
		if !d.sim.apply(d.script[0]) {
			return false
		}
		d.script = d.script[1:]
	} else if !d.sim.advanceWorkers(workTime) {
		return false
	}
	d.lastStep = time.Now()
	return true
}

// step pauses the demo and takes a single step.
func (d *demo) step() {
	d.mu.Lock()
	defer d.mu.Unlock()

	d.paused = true
	if !d.advanceLocked(0) {
		d.sim.logf("TryGet", "No item is ready.")
	}
}

// perform abandons the current scenario and applies the user's operations.
func (d *demo) perform(ops ...operation) {
	d.mu.Lock()
	defer d.mu.Unlock()

	d.script = nil
	if d.stepDueLocked() {
		d.lastStep = time.Now() // show the result before an idle worker reacts
	}
	for _, op := range ops {
		d.sim.apply(op)
	}
}

// load starts a scenario on an empty queue. A paused demo stays paused, so that
// the user can step through the scenario from the start.
func (d *demo) load(s scenario) {
	d.mu.Lock()
	defer d.mu.Unlock()

	d.sim = newSimulation()
	d.sim.logf("", "%s", s.intro)
	d.script = s.steps
	d.lastStep = time.Now()
}

func (d *demo) reset() {
	d.load(scenario{intro: "The queue is new and empty."})
}

func (d *demo) togglePause() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.paused = !d.paused
}

func (d *demo) multiplySpeed(factor float64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.speed = min(max(d.speed*factor, minSpeed), maxSpeed)
}

// A view is a copy of the demo's state, for display.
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

func (d *demo) view() view {
	d.mu.Lock()
	defer d.mu.Unlock()

	snapshot := d.sim.queue.Snapshot()
	v := view{
		Ready:  snapshot.Ready,
		Events: slices.Clone(d.sim.events),
		Paused: d.paused,
		Speed:  d.speed,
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
		item := d.sim.working[id]
		dirty := slices.Contains(v.Dirty, item)
		v.Workers = append(v.Workers, workerView{ID: id, Item: item, Dirty: dirty})
	}
	return v
}
