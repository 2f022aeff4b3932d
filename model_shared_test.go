package typedqueue

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"pgregory.net/rapid"

	"example.com/typedqueue/internal/check"
	"example.com/typedqueue/internal/trace"
)

// This file has what the models share: their generators, the harness that
// model_test.go describes, and the helpers and one property that both FIFOs have.

// Generators.

// The generators of property_test.go stay plain, since docs/exercises.md prints their
// values. These add the edge cases: zero values, and keys that differ only in case.
// Those come last, so that they shrink away if they can.
var (
	edgeKeys        = []string{"a", "b", "A", ""}
	anyEdgeKey      = rapid.SampledFrom(edgeKeys)
	anyEdgeVersion  = rapid.SampledFrom([]int{1, 2, 0})
	anyEdgeRevision = rapid.Custom(func(t *rapid.T) revision {
		return revision{Key: anyEdgeKey.Draw(t, "key"), Version: anyEdgeVersion.Draw(t, "version")}
	})
	anyEdgeList = rapid.SliceOfN(anyEdgeRevision, 0, 5) // may repeat a key
)

// noKey is not one of edgeKeys.
const noKey = "none"

// pickOne draws one of values. It shrinks toward the first.
func pickOne[V any](t *rapid.T, label string, values ...V) V {
	return rapid.SampledFrom(values).Draw(t, label)
}

// The harness.

// A modelTest compares a queue with its model.
type modelTest interface {
	// settle lets both finish the last step, and compares their logs. If that step has
	// ended the context, it makes one more call with that context, and then renews it.
	settle(*rapid.T)

	// compareReads calls each method that only reads the queue.
	compareReads(*rapid.T)
}

// compare compares both the events and the reads.
func compare(t *rapid.T, s modelTest) {
	s.settle(t)
	s.compareReads(t)
}

// A readMode says how often a test calls compareReads. Reads show a wrong state at
// once, but in a queue that does some work lazily, they may also repair it.
type readMode string

const (
	readAlways readMode = "reads after each step"
	readSeldom readMode = "few reads"
)

// checkModel checks property in each readMode, until it fails.
func checkModel(t *testing.T, property func(*rapid.T, readMode)) {
	for _, reads := range []readMode{readAlways, readSeldom} {
		if !t.Run(string(reads), trace.MakeCheck(func(t *rapid.T) { property(t, reads) })) {
			return
		}
	}
}

// An actionSet holds the actions that a test chooses from, by name.
type actionSet = map[string]func(*rapid.T)

// nextMonth is an action that must change nothing: an attempt, a backlog or an outage
// may last for any time.
func nextMonth(*rapid.T) { check.AdvanceMonth() }

// runInPhases runs random actions, and checks s after each. Each phase omits
// some of the actions, so that callers pile up or the queue runs dry, which a uniform
// choice seldom achieves (Groce et al., Swarm Testing, 2012).
func runInPhases(t *rapid.T, actions actionSet, s modelTest, reads readMode) {
	const maxPhases = 10
	names := slices.Sorted(maps.Keys(actions))
	read := func(t *rapid.T) {
		trace.Logf(t, "// Len and the other reads are called")
		s.compareReads(t)
	}

	// Names may repeat, since a failure with SliceOfNDistinct does not always shrink.
	anyNames := rapid.SliceOfN(rapid.SampledFrom(names), 0, len(names)-1)

	for _, omitted := range rapid.SliceOfN(anyNames, 0, maxPhases).Draw(t, "actions that each phase omits") {
		phase := maps.Clone(actions)
		for _, name := range omitted {
			delete(phase, name)
		}
		if reads == readAlways {
			phase[""] = func(t *rapid.T) { compare(t, s) }
		} else {
			phase[""] = s.settle
			phase["Read"] = read
		}
		t.Repeat(phase)
	}
	if reads == readSeldom {
		read(t)
	}
}

// A callers makes the calls that may block, and logs their results.
type callers struct {
	t      *rapid.T
	events eventLog

	ctx     context.Context         // of all the calls that are blocked
	cancel  context.CancelCauseFunc // nil if ctx is Background
	timeout time.Duration           // of each context, or zero
}

func newCallers(t *rapid.T) *callers {
	return &callers{t: t, ctx: context.Background()}
}

// drawContext chooses the kind of context that the calls have.
func (c *callers) drawContext(t *rapid.T) {
	switch pickOne(t, "context", "WithCancel", "distant deadline", "near deadline", "Background") {
	case "distant deadline":
		c.timeout = 100 * 365 * 24 * time.Hour // further than AdvanceMonth goes
	case "near deadline":
		c.timeout = time.Millisecond // expires in the next sleep, before any item is due
	case "Background":
		trace.Logf(t, "ctx = context.Background()")
		return
	}
	c.newContext()
}

// newContext makes a context for the next calls. Its cause differs from its Err, to
// catch a call that returns the cause.
func (c *callers) newContext() {
	trace.Logf(c.t, "ctx, cancel = context.WithCancelCause(t.Context())")
	c.ctx, c.cancel = context.WithCancelCause(c.t.Context())
	if c.timeout > 0 {
		trace.Logf(c.t, "ctx, _ = context.WithTimeoutCause(ctx, %v, errTest)", c.timeout)
		ctx, stop := context.WithTimeoutCause(c.ctx, c.timeout, errTest)
		c.t.Cleanup(stop)
		c.ctx = ctx
	}
}

func (c *callers) renewContextIfDone() {
	if c.ctx.Err() != nil {
		c.newContext()
	}
}

// cancelAll cancels the context of the calls so far, unless it is Background.
func (c *callers) cancelAll(t *rapid.T) {
	if c.cancel != nil {
		trace.Logf(t, "cancel(errTest)")
		c.cancel(errTest)
	}
}

// start runs call in a new goroutine.
func (c *callers) start(method string, call func(context.Context) any) {
	ctx := c.ctx
	go func() {
		var result any = exited // unless call returns or panics
		defer func() {
			if v := recover(); v != nil {
				result = abort("panic(" + trace.Format(v) + ")")
			}
			trace.Logf(c.t, "// %v", trace.Code(describeEnd(method, result)))
			c.events.returned(method, result)
		}()
		result = call(ctx)
	}()
}

// returned logs that a call to method has ended with result.
func (l *eventLog) returned(method string, result any) {
	l.add(describeEnd(method, result))
}

func describeEnd(method string, result any) string {
	switch result := result.(type) {
	case abort:
		return method + " ends with " + string(result)
	case error:
		return method + " returns " + string(errorName(result))
	}
	return method + " returns " + trace.Format(result)
}

// release logs that all the blocked calls to method return result.
func (l *eventLog) release(blocked *int, method string, result any) {
	for range *blocked {
		l.returned(method, result)
	}
	*blocked = 0
}

// processed logs a call to the process function of a Pop.
func (l *eventLog) processed(key string, payload any, initial bool) {
	l.add(fmt.Sprintf("process(%q, %s, %t)", key, trace.Format(payload), initial))
}

// requireSameEvents empties both logs, and stops the test case if they differ other
// than in order.
func requireSameEvents(t *rapid.T, got, want *eventLog) {
	t.Helper()
	gotEvents := strings.Join(slices.Sorted(slices.Values(got.take())), "; ")
	wantEvents := strings.Join(slices.Sorted(slices.Values(want.take())), "; ")
	if gotEvents != wantEvents {
		t.Fatalf("events of the last step (callbacks, and blocked calls that returned) = [%s], want [%s]", gotEvents, wantEvents)
	}
}

// Both FIFOs.

// drawWrite draws a change to key.
func drawWrite(t *rapid.T, key string) write {
	return write{
		Method: pickOne(t, "method", "Add", "Update", "Delete", "DeleteKey"),
		Object: revision{Key: key, Version: anyEdgeVersion.Draw(t, "version")},
	}
}

// unlisted returns those of keys that no object of list has.
func unlisted(keys []string, list []revision) []string {
	keys = slices.Clone(keys)
	for _, obj := range list {
		keys = slices.DeleteFunc(keys, func(key string) bool { return key == obj.Key })
	}
	return keys
}

// anyPopResult generates what a process function ends with: nil, an error or an abort.
// Pop's own errors mean nothing special when process returns them.
var anyPopResult = rapid.Custom(func(t *rapid.T) any {
	err := pickOne[error](t, "error", errTest, context.Canceled, context.DeadlineExceeded, ErrShutDown, syscall.ECONNREFUSED)
	compound := pickOne[error](t, "compound error",
		errors.Join(err, ErrRequeue),
		fmt.Errorf("%w", errors.Join(ErrRequeue, err)),
		aggregate{err, ErrRequeue},
		aggregate{err},
	)
	return pickOne[any](t, "result", nil, ErrRequeue, err, compound, panicked, exited)
})

// An abort is the result of a call that does not return: the statement that ends it.
type abort string

const (
	panicked abort = `panic("boom")`
	exited   abort = "runtime.Goexit()"
)

// endWith ends a process function with result.
func endWith(result any) error {
	switch result {
	case panicked:
		panic("boom")
	case exited:
		runtime.Goexit()
	}
	err, _ := result.(error)
	return err
}

// requeues reports whether a process function that ends with result causes a requeue.
func requeues(result any) bool {
	err, _ := result.(error)
	return errors.Is(err, ErrRequeue) || result == panicked || result == exited
}

// badObject makes the key function or Transform panic. The panic value says which.
var badObject = revision{Key: "a", Version: 9}

func keyOrPanic(obj revision) string {
	if obj == badObject {
		panic("keyFunc")
	}
	return obj.Key
}

// writeBadObject makes a write in which callback panics. That must change nothing, so
// the model does not hear of it.
func writeBadObject(t *rapid.T, q objectWriter, callback string) {
	list := anyEdgeList.Draw(t, "list")
	replace := func(obj revision) { q.Replace(append(list, obj)) }
	method := pickOne(t, "method", q.Add, replace, q.Update, q.Delete)

	trace.Logf(t, "// %v panics for %v, and the caller recovers", trace.Code(callback), badObject)
	requireEqual[any](t, "panic value", check.PanicValue(func() { method(badObject) }), callback)
}

// endBlockedCalls shuts q down and empties it, since a call whose context is never
// done would outlive its test case.
func endBlockedCalls[P any](q objectQueue[P], results chan any) {
	q.ShutDown()
	close(results)

	ctx, cancel := context.WithTimeout(context.Background(), time.Second) // in case q is stuck
	defer cancel()
	for range q.Len() {
		q.Pop(ctx, func(string, P, bool) error { return nil })
	}
}

// A list that is empty, or has one object, invites a shortcut that overlooks the key
// that is processing. Long random sequences seldom leave a queue that bare, so each
// case tries each kind of list on a new queue.
func TestPropertyShortListsDuringPopMatchModel(t *testing.T) {
	shortLists := [][]revision{nil, {a1}, {a2}, {b2}}

	t.Run("FIFO", func(t *testing.T) {
		trace.Check(t, func(t *rapid.T) {
			for _, list := range shortLists {
				replaceDuringPop(t, newFIFOTest(t), list)
			}
		})
	})
	t.Run("DeltaFIFO", func(t *testing.T) {
		trace.Check(t, func(t *rapid.T) {
			for _, list := range shortLists {
				replaceDuringPop(t, newDeltaFIFOTest(t), list)
			}
		})
	})
}

// A popTest is a fifoTest or a deltaFIFOTest.
type popTest interface {
	modelTest
	replace([]revision)
	writeProcessing(*rapid.T)
	pop(*rapid.T)
	finish(*rapid.T)
}

func replaceDuringPop(t *rapid.T, s popTest, list []revision) {
	s.replace([]revision{a1})
	s.pop(t)
	compare(t, s)

	if rapid.Bool().Draw(t, "write first") {
		s.writeProcessing(t)
	}
	s.replace(list)
	compare(t, s)
	s.finish(t)
	compare(t, s)
}
