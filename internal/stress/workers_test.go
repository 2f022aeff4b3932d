package stress

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"example.com/typedqueue"
)

// While producers add items and the README's workers process and retry them, each item
// keeps the guarantees of history_test.go. In virtual time, no worker sleeps while an
// item should be ready.
func TestWorkersKeepTheGuarantees(t *testing.T) {
	onBothClocks(t, func(r *run) {
		p := newQueueProgram(r)
		workers := startGroup("workers", p.shape.Workers, p.worker)
		producers := startGroup("producers", p.shape.Producers, p.producer)

		r.eventually(func() error {
			if r.clock == virtualTime {
				p.failIfLate()
			}
			if err := producers.checkReturned(); err != nil {
				return err
			}
			return p.checkFinished()
		})

		p.q.ShutDown()
		r.eventually(workers.checkReturned)
	})
}

// A queueShape holds the random settings of a queueProgram.
type queueShape struct {
	Items, Producers, Workers int

	Wait           waitMode
	WorkTicks      int // the most that an attempt takes, unless it is slow
	SlowPercent    int // of the attempts
	FailPercent    int // of the attempts
	DelayPercent   int // of the bursts, which then use AddAfter
	DefaultLimiter bool
	FairOrder      bool // with groups and priorities that keep changing
}

// A waitMode is how the workers wait for an item.
type waitMode string

const (
	waitGet     waitMode = "Get"
	waitContext waitMode = "GetContext"
	waitTimeout waitMode = "timeout" // GetContext with a timeout, and then without
)

// A queueProgram has producers and workers that share a queue.
type queueProgram struct {
	*run
	shape queueShape

	q                      typedqueue.RateLimitingQueue[string]
	minBackoff, maxBackoff time.Duration // of q's Limiter

	histories map[string]*history // of every item; the map itself does not change
	waiting   atomic.Int64        // workers that are in get
}

func newQueueProgram(r *run) *queueProgram {
	shape := queueShape{
		Items:          pickSize(),
		Producers:      pick(1, 3),
		Workers:        pick(1, 4, 50),
		Wait:           pick(waitGet, waitContext, waitTimeout),
		WorkTicks:      pick(1, 30),
		SlowPercent:    pick(0, 2, 5),
		FailPercent:    pick(0, 10, 30),
		DelayPercent:   pick(0, 50, 80, 100),
		DefaultLimiter: r.clock == virtualTime && chance(50), // too slow for real time
		FairOrder:      chance(30),
	}
	r.label = shape

	p := &queueProgram{run: r, shape: shape, histories: make(map[string]*history)}
	for i := range p.shape.Items {
		p.histories[keyOf(i)] = new(history)
	}
	if p.shape.FairOrder {
		p.q.Order = &typedqueue.FairOrder[string]{
			Priority: func(string) int { return pick(0, 0, -100, math.MaxInt) },
			GroupBy:  func(item string) string { return pick("", item) },
		}
	}
	if p.shape.DefaultLimiter {
		p.minBackoff, p.maxBackoff = 500*time.Millisecond, time.Minute
		r.timeout += 1000 * p.maxBackoff // which does not scale with the tick
	} else {
		p.minBackoff, p.maxBackoff = r.tick, 100*r.tick
		p.q.Limiter = typedqueue.NewItemExponentialFailureRateLimiter[string](p.minBackoff, p.maxBackoff)
	}
	return p
}

func (p *queueProgram) producer() {
	const bursts = 8
	for range bursts {
		p.addBurst()
		time.Sleep(p.randomDelay(pick(1, 30, 1000)))
	}
}

// addBurst adds or schedules random items from one range.
func (p *queueProgram) addBurst() {
	var (
		size    = pick(1, 20, p.shape.Items)
		first   = rand.IntN(p.shape.Items)
		span    = pick(p.shape.Items, 1+p.shape.Items/10) // a narrow range has many duplicates
		paced   = chance(30)                              // so that the workers may keep up
		delayed = chance(p.shape.DelayPercent)
		delay   = p.randomDelay(pick(10, 1000))
		spread  = pick(1, 1000) // in ticks; with 1, all items have the same delay
	)
	for range size {
		if paced {
			p.work(1)
		}
		item := keyOf((first + rand.IntN(span)) % p.shape.Items)
		if delayed {
			p.addAfter(item, delay+p.randomDelay(spread))
		} else {
			p.add(item)
		}
	}
}

// Each request is recorded before it is made, since its attempt may start at once.

func (p *queueProgram) add(item string) {
	p.histories[item].record(request{method: "Add", at: p.now()})
	p.q.Add(item)
}

func (p *queueProgram) addAfter(item string, delay time.Duration) {
	p.histories[item].record(request{method: "AddAfter", at: p.now(), minDelay: delay, maxDelay: delay})
	p.q.AddAfter(item, delay)
}

func (p *queueProgram) addRateLimited(item string) {
	p.histories[item].record(request{method: "AddRateLimited", at: p.now(), minDelay: p.minBackoff, maxDelay: p.maxBackoff})
	p.q.AddRateLimited(item)
}

// worker makes the calls of the README's workers, and records each attempt.
func (p *queueProgram) worker() {
	for {
		item, err := p.get()
		if err != nil {
			if !errors.Is(err, typedqueue.ErrShutDown) || !p.q.ShuttingDown() {
				p.failf("a worker got %q, want only ErrShutDown, after ShutDown", err)
			}
			return
		}
		h, ok := p.histories[item]
		if !ok {
			p.failf("a worker got %q, which was never added", item)
			return
		}
		if err := h.startAttempt(p.now()); err != nil {
			p.failf("%s: %v", item, err)
			return
		}

		if p.attempt() {
			p.q.Forget(item)
		} else {
			p.addRateLimited(item)
		}
		h.endAttempt()
		p.q.Done(item)
	}
}

// get waits for an item as p.shape.Wait says.
func (p *queueProgram) get() (string, error) {
	p.waiting.Add(1)
	defer p.waiting.Add(-1)

	switch p.shape.Wait {
	case waitGet:
		item, shutdown := p.q.Get()
		if shutdown {
			return "", typedqueue.ErrShutDown
		}
		return item, nil
	case waitTimeout:
		// Time out only once, or the next timeout would hide a missed wake-up.
		ctx, cancel := context.WithTimeout(p.ctx, p.randomDelay(100))
		defer cancel()
		if item, err := p.q.GetContext(ctx); !errors.Is(err, context.DeadlineExceeded) {
			return item, err
		}
	}
	return p.q.GetContext(p.ctx)
}

// attempt takes some time, and reports whether it has succeeded.
func (p *queueProgram) attempt() bool {
	if chance(p.shape.SlowPercent) {
		p.work(1000) // long enough for whole bursts to come and go
	} else {
		p.work(p.shape.WorkTicks)
	}
	return !chance(p.shape.FailPercent)
}

// failIfLate fails the run if a worker sleeps while an item is ready, or
// should be. It needs virtual time, in which nothing is merely slow.
func (p *queueProgram) failIfLate() {
	synctest.Wait()
	sleeping := p.waiting.Load()
	if sleeping == 0 {
		return
	}
	if ready := p.q.Len(); ready > 0 {
		p.failf("%d workers sleep beside %d ready items, want none", sleeping, ready)
	}
	now := p.now()
	for item, h := range p.histories {
		if req, ok := h.unserved(now); ok && !h.isProcessing() {
			p.failf("%s: %v is late or lost, while %d workers sleep", item, req, sleeping)
		}
	}
}

// checkFinished returns an error if any item is processing, or is still owed an attempt.
func (p *queueProgram) checkFinished() error {
	const forever = time.Duration(math.MaxInt64)
	for item, h := range p.histories {
		if h.isProcessing() {
			return fmt.Errorf("%s: an attempt has not ended", item)
		}
		if req, ok := h.unserved(forever); ok {
			return fmt.Errorf("%s: %v is lost", item, req)
		}
	}
	return nil
}
