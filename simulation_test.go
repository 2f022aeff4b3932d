package typedqueue_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"example.com/typedqueue"
)

// This file generates the inputs for property_test.go. It makes calls and
// records them, but predicts nothing about their results.

// The ranges are small, so that calls often share an item or a deadline.
const (
	numSimItems    = 5
	numSimGroups   = 2
	maxSimWorkers  = 5
	maxSimPriority = 1
	maxSimDelay    = 4 * time.Second
)

// numSimRounds multiplies the number of steps in a test case. The default of
// rapid, about 30, seldom reaches the states that take several specific calls.
const numSimRounds = 4

func drawItem(t *rapid.T) int {
	return rapid.IntRange(0, numSimItems-1).Draw(t, "item")
}

func drawPriority(t *rapid.T) int {
	return rapid.IntRange(-maxSimPriority, maxSimPriority).Draw(t, "priority")
}

func drawDelay(t *rapid.T, label string) time.Duration {
	seconds := rapid.IntRange(0, int(maxSimDelay/time.Second)).Draw(t, label)
	return time.Duration(seconds) * time.Second
}

func simGroup(item int) string {
	return strconv.Itoa(item % numSimGroups)
}

var errTest = errors.New("test error")

// elapsed returns the time since the start of the bubble.
func elapsed() time.Duration {
	return time.Since(time.Date(2000, time.January, 1, 0, 0, 0, 0, time.UTC))
}

// canceledContext returns a context that is already canceled.
func canceledContext() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}

func fixedBackoff(d time.Duration) typedqueue.RateLimiter[int] {
	return typedqueue.NewItemExponentialFailureRateLimiter[int](d, d)
}

// repeatActions runs a long random sequence of actions.
func repeatActions(t *rapid.T, actions map[string]func(*rapid.T)) {
	for range numSimRounds {
		t.Repeat(actions)
	}
}

// requireEqual fails the test case if got and want differ.
func requireEqual[T any](t rapid.TB, what string, got, want T, opts ...cmp.Option) {
	t.Helper()
	if diff := cmp.Diff(want, got, opts...); diff != "" {
		t.Fatalf("%s mismatch (-want +got):\n%s", what, diff)
	}
}

// processNextOrSkip gets an item from q, calls Done and returns the item. It
// skips the current action if q is empty.
func processNextOrSkip[T comparable](t *rapid.T, q *typedqueue.Queue[T]) T {
	if q.Len() == 0 {
		t.Skip("the queue is empty")
	}
	item, ok := q.TryGet()
	if !ok {
		t.Fatalf("TryGet() failed with %d items ready", q.Len())
	}
	q.Done(item)
	return item
}

// A simOp is a kind of event.
type simOp string

// Operations on an item.
const (
	opAdd            simOp = "Add"
	opAddAfter       simOp = "AddAfter"
	opDebounce       simOp = "Debounce"
	opAddRateLimited simOp = "AddRateLimited" // of an item that is not processing
	opForget         simOp = "Forget"
	opCancel         simOp = "Cancel"
	opGet            simOp = "Get"          // an attempt starts
	opFail           simOp = "Fail"         // an attempt asks for a retry
	opFailCanceled   simOp = "FailCanceled" // a canceled attempt does so
	opDone           simOp = "Done"         // an attempt ends
)

// Operations on the whole queue.
const (
	opPause    simOp = "Pause"
	opResume   simOp = "Resume"
	opSettle   simOp = "Settle" // workers have had time to process everything
	opShutDown simOp = "ShutDown"
)

// A simEvent is something that a user of the queue did or observed.
type simEvent struct {
	op    simOp
	item  int
	at    time.Duration // since the start of the simulation
	delay time.Duration // for an addition, the least time until it is due
}

func (e simEvent) String() string {
	switch e.op {
	case opPause, opResume, opSettle, opShutDown:
		return fmt.Sprintf("%s at %v", e.op, e.at)
	case opAddAfter, opDebounce:
		return fmt.Sprintf("%s(%d, %v) at %v", e.op, e.item, e.delay, e.at)
	default:
		return fmt.Sprintf("%s(%d) at %v", e.op, e.item, e.at)
	}
}

// A simConfig describes a queue and how a simulation uses it.
type simConfig struct {
	backoff     time.Duration // the same after every failure
	minInterval time.Duration
	retryOnAdd  bool
	grouped     bool // by simGroup
	maxPerGroup int

	useRunner bool  // instead of calling Get and Done
	omit      simOp // if set, a method that is never called
}

// drawSimConfig draws the settings of a queue. It leaves useRunner and omit to
// the caller.
func drawSimConfig(t *rapid.T) simConfig {
	config := simConfig{
		backoff:     drawDelay(t, "backoff"),
		minInterval: drawDelay(t, "MinInterval"),
		retryOnAdd:  rapid.Bool().Draw(t, "RetryOnAdd"),
		grouped:     rapid.Bool().Draw(t, "grouped"),
	}
	if config.grouped {
		config.maxPerGroup = rapid.IntRange(0, 2).Draw(t, "MaxPerGroup")
	}
	return config
}

// A simResult is the record of a simulation.
type simResult struct {
	events    []simEvent       // in order of occurrence
	remaining []int            // the result of Drain
	stats     typedqueue.Stats // after Drain
}

// simulate takes a RateLimitingQueue through its life in virtual time. It first
// alternates between making random calls and letting the queue settle. It then
// shuts the queue down in the middle of more calls, and finally drains it.
func simulate(t *rapid.T, config simConfig) simResult {
	var sim simResult
	rapid.SyncTest(t, func(t *rapid.T) {
		s := newSimulator(config)
		if config.useRunner {
			stop := s.startRunner(t)
			defer stop()
		}

		actions := s.actions()
		for range numSimRounds {
			t.Repeat(actions)
			s.settle(t)
		}

		t.Repeat(actions)
		s.record(simEvent{op: opShutDown})
		s.queue.ShutDown()
		t.Repeat(actions)

		sim.remaining = s.queue.Drain(canceledContext())
		sim.stats = s.queue.Stats()
		sim.events = s.events
	})
	t.Log("events:", sim.events)
	return sim
}

// A simulator makes calls on a queue and records them.
type simulator struct {
	config   simConfig
	queue    typedqueue.RateLimitingQueue[int]
	events   []simEvent
	inFlight map[int]*simAttempt
	started  chan *simAttempt // a Runner's attempts that are not recorded yet
	resumes  []func()         // one for each pause in effect
}

// A simAttempt is an attempt in flight.
type simAttempt struct {
	item     int
	start    time.Duration
	canceled bool
	result   chan error // what a Runner's call is to return
}

func newSimAttempt(item int) *simAttempt {
	return &simAttempt{item: item, start: elapsed(), result: make(chan error)}
}

func newSimulator(config simConfig) *simulator {
	s := &simulator{
		config:   config,
		inFlight: make(map[int]*simAttempt),
		started:  make(chan *simAttempt, maxSimWorkers),
	}
	s.queue.Limiter = fixedBackoff(config.backoff)
	s.queue.MinInterval = config.minInterval
	s.queue.RetryOnAdd = config.retryOnAdd
	if config.grouped {
		s.queue.GroupBy = simGroup
		s.queue.MaxPerGroup = config.maxPerGroup
	}
	return s
}

// actions returns the steps that a simulation chooses from.
func (s *simulator) actions() map[string]func(*rapid.T) {
	actions := map[string]func(*rapid.T){
		"Add":            s.add,
		"AddAfter":       s.addAfter,
		"AddRateLimited": s.addRateLimited,
		"Cancel":         s.cancel,
		"Debounce":       s.debounce,
		"Done":           s.done,
		"Fail":           s.fail,
		"Forget":         s.forget,
		"Get":            s.get,
		"Pause":          s.changePauses,
		"Sleep":          func(t *rapid.T) { time.Sleep(drawDelay(t, "seconds")) },
	}
	delete(actions, string(s.config.omit))

	// Repeat runs the unnamed action before and after each of the others.
	actions[""] = func(*rapid.T) { s.waitForWorkers() }
	return actions
}

func (s *simulator) record(e simEvent) {
	e.at = elapsed()
	s.events = append(s.events, e)
}

func (s *simulator) add(t *rapid.T) {
	item, priority := drawItem(t), drawPriority(t)
	s.record(simEvent{op: opAdd, item: item})
	s.queue.AddWithPriority(item, priority)
}

func (s *simulator) addAfter(t *rapid.T) {
	item, delay, priority := drawItem(t), drawDelay(t, "delay"), drawPriority(t)
	s.record(simEvent{op: opAddAfter, item: item, delay: delay})
	s.queue.AddAfterWithPriority(item, delay, priority)
}

func (s *simulator) debounce(t *rapid.T) {
	item, wait := drawItem(t), drawDelay(t, "wait")
	s.record(simEvent{op: opDebounce, item: item, delay: wait})
	s.queue.Debounce(item, wait, maxSimDelay)
}

func (s *simulator) addRateLimited(t *rapid.T) {
	item, priority := drawItem(t), drawPriority(t)
	s.recordRetry(item)
	s.queue.AddRateLimitedWithPriority(item, priority)
}

func (s *simulator) recordRetry(item int) {
	e := simEvent{item: item, delay: s.config.backoff}
	switch a := s.inFlight[item]; {
	case a == nil:
		e.op = opAddRateLimited
	case a.canceled:
		e.op = opFailCanceled
	default:
		e.op = opFail
	}
	s.record(e)
}

func (s *simulator) forget(t *rapid.T) {
	item := drawItem(t)
	s.record(simEvent{op: opForget, item: item})
	s.queue.Forget(item)
}

func (s *simulator) cancel(t *rapid.T) {
	item := drawItem(t)
	if a := s.inFlight[item]; a != nil {
		a.canceled = true
	}
	s.record(simEvent{op: opCancel, item: item})
	s.queue.Cancel(item)
}

// changePauses starts or ends pauses. It favors ending all of them, because
// little happens in a paused queue.
func (s *simulator) changePauses(t *rapid.T) {
	s.setPauses(rapid.SampledFrom([]int{0, 0, 1, 2}).Draw(t, "pauses"))
}

// setPauses starts or ends pauses until n are in effect.
func (s *simulator) setPauses(n int) {
	for len(s.resumes) < n {
		s.record(simEvent{op: opPause})
		s.resumes = append(s.resumes, s.queue.Pause())
	}
	for len(s.resumes) > n {
		s.record(simEvent{op: opResume})
		s.resumes[0]()
		s.resumes = s.resumes[1:]
	}
}

func (s *simulator) get(t *rapid.T) {
	s.getUpTo(rapid.IntRange(1, numSimItems).Draw(t, "count"))
}

// getUpTo starts up to n attempts, unless that is the job of a Runner.
func (s *simulator) getUpTo(n int) {
	if s.config.useRunner {
		return
	}
	for range n {
		if item, ok := s.queue.TryGet(); ok {
			s.recordStart(newSimAttempt(item))
		}
	}
}

// done ends an attempt without a retry.
func (s *simulator) done(t *rapid.T) {
	item := s.drawInFlight(t)
	var err error
	if s.config.useRunner && rapid.Bool().Draw(t, "terminal") {
		err = typedqueue.Terminal(errTest)
	}
	s.endAttempt(item, err)
}

// fail ends an attempt with a retry.
func (s *simulator) fail(t *rapid.T) {
	item := s.drawInFlight(t)
	err := errTest
	if s.config.useRunner && rapid.Bool().Draw(t, "postpone") {
		err = typedqueue.RetryAfter(s.config.backoff, errTest)
	}
	s.recordRetry(item)
	s.endAttempt(item, err)
}

// drawInFlight draws an item that is processing, or skips the current action.
func (s *simulator) drawInFlight(t *rapid.T) int {
	if len(s.inFlight) == 0 {
		t.Skip("no attempt is in flight")
	}
	return rapid.SampledFrom(slices.Sorted(maps.Keys(s.inFlight))).Draw(t, "item")
}

// waitForWorkers waits until the queue's timer and a Runner's workers have
// nothing left to do, and records the attempts that have started.
func (s *simulator) waitForWorkers() {
	synctest.Wait()
	for range len(s.started) {
		s.recordStart(<-s.started)
	}
}

func (s *simulator) recordStart(a *simAttempt) {
	s.events = append(s.events, simEvent{op: opGet, item: a.item, at: a.start})
	s.inFlight[a.item] = a
}

func (s *simulator) endAttempt(item int, err error) {
	a := s.inFlight[item]
	delete(s.inFlight, item)
	s.record(simEvent{op: opDone, item: item})

	if s.config.useRunner {
		a.result <- err
		s.waitForWorkers()
		return
	}
	if err != nil {
		s.queue.AddRateLimited(item)
	}
	s.queue.Done(item)
}

// settle ends all pauses, and lets attempts succeed until none has started for
// longer than any delay. It advances the clock in small steps, so that an early
// delivery is also recorded early.
func (s *simulator) settle(t *rapid.T) {
	const timeout = 10 * time.Minute
	s.setPauses(0)
	s.waitForWorkers()

	start := time.Now()
	lastBusy := start
	for time.Since(lastBusy) <= maxSimDelay {
		if time.Since(start) > timeout {
			t.Fatalf("the queue is still delivering %v after the last addition", timeout)
		}
		s.getUpTo(numSimItems)
		for _, item := range slices.Sorted(maps.Keys(s.inFlight)) {
			s.endAttempt(item, nil)
			lastBusy = time.Now()
		}

		time.Sleep(time.Second)
		s.waitForWorkers()
	}
	s.record(simEvent{op: opSettle})
}

// startRunner starts a Runner whose calls last until endAttempt.
func (s *simulator) startRunner(t *rapid.T) (stop func()) {
	r := typedqueue.Runner[int]{
		Queue:   &s.queue,
		Workers: rapid.IntRange(1, maxSimWorkers).Draw(t, "Workers"),
		Logger:  slog.New(slog.DiscardHandler),
		Process: func(ctx context.Context, item int) error {
			a := newSimAttempt(item)
			s.started <- a
			select {
			case err := <-a.result:
				return err
			case <-ctx.Done():
				return ctx.Err()
			}
		},
	}

	ctx, cancel := context.WithCancel(context.Background())
	errc := make(chan error)
	go func() { errc <- r.Run(ctx) }()
	return func() {
		cancel()
		if err := <-errc; err != nil && !errors.Is(err, context.Canceled) {
			t.Errorf("Run() = %v, want nil or context.Canceled", err)
		}
	}
}

// A simObject is one version of an object in a simSource.
type simObject struct{ Key, Version int }

func (o simObject) key() int { return o.Key }

// A simSource is a collection that reports its changes to a DeltaFIFO.
type simSource struct {
	queue       *typedqueue.DeltaFIFO[int, simObject]
	objects     map[int]simObject
	lastVersion int
}

func newSimSource(q *typedqueue.DeltaFIFO[int, simObject]) *simSource {
	return &simSource{queue: q, objects: make(map[int]simObject)}
}

// put stores and returns a new version of the object with the given key.
func (s *simSource) put(key int) simObject {
	s.lastVersion++
	s.objects[key] = simObject{Key: key, Version: s.lastVersion}
	return s.objects[key]
}

// write makes a random write to the queue, and changes s.objects to match.
func (s *simSource) write(t *rapid.T) {
	methods := []string{"Add", "Update", "Delete", "DeleteKey", "Replace", "Resync"}
	switch rapid.SampledFrom(methods).Draw(t, "method") {
	case "Add":
		s.queue.Add(s.put(drawItem(t)))
	case "Update":
		s.queue.Update(s.put(drawItem(t)))
	case "Delete":
		key := drawItem(t)
		s.queue.Delete(s.put(key))
		delete(s.objects, key)
	case "DeleteKey":
		key := drawItem(t)
		s.queue.DeleteKey(key)
		delete(s.objects, key)
	case "Replace":
		clear(s.objects)
		var list []simObject
		for range rapid.IntRange(0, numSimItems).Draw(t, "length") {
			list = append(list, s.put(drawItem(t)))
		}
		s.queue.Replace(list)
	case "Resync":
		s.queue.Resync()
	}
}

// popWhileWriting calls Pop, and writes to the queue during the attempt. The
// attempt may fail instead of calling process.
func (s *simSource) popWhileWriting(t *rapid.T, process func(int, typedqueue.Deltas[simObject], bool) error) {
	if s.queue.Len() == 0 {
		t.Skip("the queue is empty")
	}
	fail := rapid.Bool().Draw(t, "fail")
	err := s.queue.Pop(t.Context(), func(key int, deltas typedqueue.Deltas[simObject], initial bool) error {
		s.write(t)
		if fail {
			return errTest
		}
		err := process(key, deltas, initial)
		s.write(t)
		return err
	})
	requireEqual(t, "whether Pop failed", err != nil, fail)
}
