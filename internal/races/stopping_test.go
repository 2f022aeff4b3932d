package races

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"time"

	"example.com/typedqueue"
	"example.com/typedqueue/internal/interleave"
	"example.com/typedqueue/worker"
)

// However two events interleave with the end of a run, it keeps to its grace period,
// reports each attempt before the next one and before it returns, and accounts for its work.
func TestPropertyStoppingPoolKeepsItsRules(t *testing.T) {
	t.Parallel()
	runScheduled(t, runMethods, func(t *testing.T, method *subject) (n tally) {
		for _, sc := range stopScenarios {
			must(t, n.checkSchedules(t, sc.name, 1, func(s *interleave.Scheduler) error {
				return raceStop(s, method.name, sc)
			}))
		}
		return n
	})
}

const (
	gracePeriod = time.Second
	longBackoff = time.Hour
)

type stopEvent = event[*stoppingPool]

var (
	succeeds  = stopEvent{"lets the call succeed", func(p *stoppingPool) { p.results <- nil }}
	fails     = stopEvent{"lets the call fail", func(p *stoppingPool) { p.results <- errFailed }}
	discards  = stopEvent{"lets the call return Terminal", func(p *stoppingPool) { p.results <- worker.Terminal(errFailed) }}
	adds      = stopEvent{"calls Add(a)", (*stoppingPool).add}
	offers    = stopEvent{"calls TryAdd(a)", (*stoppingPool).tryAdd}
	cancels   = stopEvent{"cancels the run", (*stoppingPool).cancelRun}
	graceEnds = stopEvent{"sleeps for GracePeriod", func(*stoppingPool) { interleave.Advance(gracePeriod) }}

	errFailed = errors.New("failed")
)

// A stopScenario begins with a call in flight for the only item, a.
type stopScenario struct {
	name   string
	before []stopEvent // one after the other
	racers []stopEvent
}

var stopScenarios = []stopScenario{
	{name: "a succeeds at the stop", racers: []stopEvent{succeeds, cancels}},
	{name: "a fails at the stop", racers: []stopEvent{fails, cancels}},
	{name: "a is discarded at the stop", racers: []stopEvent{discards, cancels}},
	{name: "a is added as it succeeds", racers: []stopEvent{succeeds, adds}},
	{name: "a is added at the stop", before: []stopEvent{succeeds}, racers: []stopEvent{adds, cancels}},
	{name: "a is offered at the stop", before: []stopEvent{succeeds}, racers: []stopEvent{offers, cancels}},
	{name: "a is added as it succeeds, after the stop", before: []stopEvent{cancels}, racers: []stopEvent{succeeds, adds}},
	{name: "a succeeds as time runs out", before: []stopEvent{cancels}, racers: []stopEvent{succeeds, graceEnds}},
	{name: "a fails as time runs out", before: []stopEvent{cancels}, racers: []stopEvent{fails, graceEnds}},
}

// A stoppingPool is a Pool with one item, whose calls last until an event ends them.
type stoppingPool struct {
	worker.Pool[string]
	method  string
	cancel  func()
	results chan error

	// The scheduler runs one goroutine at a time, so these need no lock.
	stopsAt, cancelsAt time.Time       // when calls may no longer start, and are canceled
	call               context.Context // of the call in flight, or nil
	unreported         bool            // OnDone has yet to return for the latest attempt
	added              bool            // since the start of the latest call
	addedTooLate       bool            // for this run
	failed, discarded  bool            // in the latest attempt
	accepted           bool            // by TryAdd
	returned, reported bool            // the run has, and lists the item as remaining
	rules
}

func hasPassed(t time.Time) bool { return !t.IsZero() && !t.After(time.Now()) }

func (p *stoppingPool) add() {
	p.added, p.addedTooLate = true, hasPassed(p.stopsAt)
	p.Add("a")
}

func (p *stoppingPool) tryAdd() {
	p.added, p.addedTooLate = true, hasPassed(p.stopsAt)
	if p.accepted = p.TryAdd("a") == nil; !p.accepted {
		p.added = false
	}
}

func (p *stoppingPool) cancelRun() {
	p.cancelsAt = cmp.Or(p.cancelsAt, time.Now().Add(gracePeriod))
	p.stopsAt = p.cancelsAt
	if p.method == "Run" || p.method == "RunUntilIdle" {
		p.stopsAt = time.Now()
	}
	p.cancel()
}

func (p *stoppingPool) process(ctx context.Context, _ string) error {
	p.require(!p.addedTooLate && !p.returned, "a call starts after the stop")
	p.require(!p.unreported, "a call starts before the previous attempt has been reported")
	p.call, p.unreported, p.added = ctx, true, false

	err := <-p.results
	p.require((ctx.Err() != nil) == hasPassed(p.cancelsAt), "a call is canceled early or late")
	p.call, p.failed = nil, err == errFailed
	return err
}

func (p *stoppingPool) onDone(string, time.Duration, time.Duration) {
	p.require(p.Stats().Processing == 1 && !p.returned, "OnDone is called after the attempt has ended")
	p.unreported = false
}

func (p *stoppingPool) onFailure(f worker.Failure[string]) {
	p.require(p.Stats().Processing == 1 && !p.returned, "OnFailure is called after the attempt has ended")
	p.require(!p.unreported && p.call == nil, "OnFailure is called before OnDone, or during the next call")
	p.discarded = f.Discarded
}

// run runs the pool, and checks the result.
func (p *stoppingPool) run(ctx context.Context) {
	err := runPool(ctx, &p.Pool, p.method)
	p.returned = true
	p.require(!p.unreported, "the run returns during an attempt")
	if p.method == "Run" {
		p.require(err == context.Canceled, "Run does not return the cause of its context")
		return
	}

	e := new(worker.IncompleteError[string])
	errors.As(err, &e)
	remains := len(e.Remaining) > 0
	p.reported = remains
	p.require(remains || !p.failed, "the run abandons a retry without saying so")
	p.require(!remains || hasPassed(p.stopsAt), "the run gives up early")
	p.require((len(e.Failed) > 0) == (p.discarded && p.method != "Serve"), "Failed is wrong")
	p.require(err == nil || remains || len(e.Failed) > 0, "the run fails although its work is done")
}

func raceStop(s *interleave.Scheduler, method string, sc stopScenario) error {
	ctx, cancel := context.WithCancel(context.Background())
	p := &stoppingPool{method: method, cancel: cancel, results: make(chan error, 1)}
	p.Pool = worker.Pool[string]{
		Process:     p.process,
		Workers:     2,
		OnDone:      p.onDone,
		OnFailure:   p.onFailure,
		GracePeriod: gracePeriod,
		Limiter:     typedqueue.NewItemExponentialFailureRateLimiter[string](longBackoff, longBackoff),
		Logger:      slog.New(slog.DiscardHandler),
	}

	settle(s, "the set-up", p.add)
	settle(s, "the set-up", func() { go p.run(ctx) })
	for _, event := range sc.before {
		settle(s, "the set-up", func() { event.do(p) })
	}
	race(s, p, separately(sc.racers...))

	// Any further call fails, so that the run has to account for the item.
	settle(s, "the stop", p.cancelRun)
	settle(s, "the stop", func() { interleave.Advance(gracePeriod / 5) })
	p.require(method != "Serve" || p.returned || p.call != nil, "Serve has not shortened a backoff")
	settle(s, "the stop", func() { graceEnds.do(p) })
	settle(s, "the stop", func() { fails.do(p) })
	settle(s, "the inspection", func() {
		p.require(p.returned, "the run does not return")
		p.require(slices.Contains(p.Remaining(), "a") == (p.added || p.failed), "Remaining is wrong")
		p.require(method != "Serve" || !p.accepted || p.reported, "Serve loses an item that TryAdd has accepted")
	})
	return p.problem
}
