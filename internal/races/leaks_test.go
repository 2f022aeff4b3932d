package races

import (
	"testing"
	"time"

	"example.com/typedqueue"
	"example.com/typedqueue/internal/check"
	"example.com/typedqueue/internal/interleave"
)

// A race leaves nothing reachable that the calls would have released one at a time.
// Each schedule needs a garbage collection, so these subjects have only a few calls.
func TestPropertyRacesLeakNothing(t *testing.T) {
	subjects := []*subject{
		queueLeakSubject(),
		collectionLeakSubject("FIFO", func() trackedCollection { return typedqueue.NewFIFO(sameKey) }),
		collectionLeakSubject("DeltaFIFO", func() trackedCollection { return typedqueue.NewDeltaFIFO(sameKey) }),
		collectionLeakSubject("Store", func() trackedCollection {
			s := typedqueue.NewStore(sameKey)
			typedqueue.NewIndex(s, func(obj *check.Tracked) []*check.Tracked { return []*check.Tracked{obj} })
			return s
		}),
	}
	runScheduled(t, subjects, func(t *testing.T, s *subject) (n tally) {
		n.checkAll(t, pairScenarios(s))
		return n
	})
}

func queueLeakSubject() *subject {
	var q *typedqueue.DelayingQueue[*check.Tracked]
	var tracker check.Tracker

	return &subject{
		name: "DelayingQueue",
		reset: func(bool) {
			q = new(typedqueue.DelayingQueue[*check.Tracked])
			tracker = check.Tracker{}
		},
		states: []state{
			{"it is new", func() {}},
			{"a has just fallen due, and b is due in 1s", func() {
				q.AddAfter(tracker.Get("a"), time.Second)
				q.AddAfter(tracker.Get("b"), 2*time.Second)
				interleave.Advance(time.Second)
			}},
		},
		writes: []call{
			action("Add(c)", func() { q.Add(tracker.Get("c")) }),
			action("AddAfter(c, 1s)", func() { q.AddAfter(tracker.Get("c"), time.Second) }),
			action("ShutDown()", func() { q.ShutDown() }),
			action("ShutDownWithDrain()", func() { q.ShutDownWithDrain() }),
		},
		inspect: func(report func(string, any)) {
			report("Len() is", q.Len())
			report("the reachable items are", tracker.Reachable())
		},
	}
}

// A trackedCollection is a FIFO, DeltaFIFO or Store.
type trackedCollection interface {
	Add(*check.Tracked)
	DeleteKey(string)
	Replace([]*check.Tracked)
	Len() int
}

func sameKey(*check.Tracked) string { return "a" }

func collectionLeakSubject(name string, create func() trackedCollection) *subject {
	var c trackedCollection
	var tracker check.Tracker

	return &subject{
		name: name,
		reset: func(bool) {
			c = create()
			tracker = check.Tracker{}
		},
		states: []state{
			{"it is new", func() {}},
			{"it has a1", func() { c.Add(tracker.Get("a1")) }},
		},
		writes: []call{
			action("Add(a2)", func() { c.Add(tracker.Get("a2")) }),
			action("Replace([a3])", func() { c.Replace([]*check.Tracked{tracker.Get("a3")}) }),
			action("Replace([])", func() { c.Replace(nil) }),
			action("DeleteKey(a)", func() { c.DeleteKey("a") }),
		},
		inspect: func(report func(string, any)) {
			report("Len() is", c.Len())
			report("the reachable objects are", tracker.Reachable())
		},
	}
}
