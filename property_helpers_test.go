package typedqueue_test

import (
	"cmp"
	"errors"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"testing"
	"time"

	gocmp "github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"example.com/typedqueue"
	"example.com/typedqueue/internal/check"
)

// This file contains what the properties and their models share.

// The ranges are small, so that calls often share an item or a deadline.
const (
	numSimItems    = 5
	numSimGroups   = 2
	maxSimWorkers  = 3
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
func requireEqual[T any](t rapid.TB, what string, got, want T, opts ...gocmp.Option) {
	if reflect.DeepEqual(got, want) {
		return // much faster than cmp.Diff
	}
	t.Helper()
	if diff := gocmp.Diff(want, got, opts...); diff != "" {
		t.Fatalf("%s mismatch (-want +got):\n%s", what, diff)
	}
}

// processNextOrSkip gets an item from q, calls Done and returns the item. It
// skips the current action if q is empty.
func processNextOrSkip[T comparable](t *rapid.T, q *typedqueue.Queue[T]) T {
	if q.Len() == 0 {
		t.SkipNow()
	}
	item, ok := q.TryGet()
	if !ok {
		t.Fatalf("TryGet() failed with %d items ready", q.Len())
	}
	q.Done(item)
	return item
}

// brokenProperty is the name of the first property that has failed.
var brokenProperty string

// checkProperty calls rapid.Check, unless another property has already failed.
// The containers and the models come first, and run on few goroutines. A bug
// that they find could crash or hang a Runner, and bury their counterexample.
func checkProperty(t *testing.T, property func(*rapid.T)) {
	t.Helper()
	if brokenProperty != "" {
		t.Skipf("%s has failed; use -run to check this property on its own", brokenProperty)
	}
	defer func() {
		if t.Failed() {
			brokenProperty = t.Name()
		}
	}()
	rapid.Check(t, property)
}

// checkModel is like checkProperty but tries five times as many test cases,
// because each has only one configuration, one first write and one shutdown.
func checkModel(t *testing.T, property func(*rapid.T)) {
	t.Helper()
	for range 5 {
		checkProperty(t, property)
	}
}

// persistentFailures is the threshold of Stats.PersistentlyFailing.
const persistentFailures = 10

// doubled returns d doubled n times, or maxSimDelay if that is less.
func doubled(d time.Duration, n int) time.Duration {
	for range n {
		d = min(2*d, maxSimDelay)
	}
	return d
}

// without removes item from items.
func without(items []int, item int) []int {
	return slices.DeleteFunc(items, func(other int) bool { return other == item })
}

// deadlines models a timer heap as a list, soonest first. Ties keep the order in
// which they were requested.
type deadlines []deadline

type deadline struct {
	item int
	at   time.Duration // since the start of the bubble
}

// request gives item a deadline after delay, unless it has one that is no later.
func (ds *deadlines) request(item int, delay time.Duration) {
	if ds.contains(item) && ds.dueIn(item) <= delay {
		return
	}
	ds.remove(item)
	*ds = append(*ds, deadline{item: item, at: check.Elapsed() + delay})
	slices.SortStableFunc(*ds, func(a, b deadline) int { return cmp.Compare(a.at, b.at) })
}

func (ds *deadlines) remove(item int) {
	*ds = slices.DeleteFunc(*ds, func(d deadline) bool { return d.item == item })
}

func (ds *deadlines) contains(item int) bool {
	return slices.ContainsFunc(*ds, func(d deadline) bool { return d.item == item })
}

// dueIn returns the time until item's deadline, or zero if it has none.
func (ds *deadlines) dueIn(item int) time.Duration {
	for _, d := range *ds {
		if d.item == item {
			return d.at - check.Elapsed()
		}
	}
	return 0
}

// takeDue removes the deadlines that have passed, and returns their items.
func (ds *deadlines) takeDue() []int {
	var items []int
	for len(*ds) > 0 && (*ds)[0].at <= check.Elapsed() {
		items = append(items, (*ds)[0].item)
		*ds = (*ds)[1:]
	}
	return items
}

// A modelObject is an object for a FIFO, DeltaFIFO or Store.
type modelObject struct {
	Key   int
	Value string
}

func (o modelObject) key() int { return o.Key }

func drawObject(t *rapid.T) modelObject {
	values := []string{"a", "b", "c", "ab", "bb", ""}
	return modelObject{Key: drawItem(t), Value: rapid.SampledFrom(values).Draw(t, "value")}
}

// drawObjects draws a list in which a key may be repeated.
func drawObjects(t *rapid.T) []modelObject {
	objs := make([]modelObject, rapid.IntRange(0, numSimItems).Draw(t, "length"))
	for i := range objs {
		objs[i] = drawObject(t)
	}
	return objs
}

// An objectMap models a Store. It implements KnownObjects, and lists its keys in
// a predictable order.
type objectMap map[int]modelObject

func (m objectMap) Keys() []int {
	return slices.Sorted(maps.Keys(m))
}

func (m objectMap) Get(key int) (modelObject, bool) {
	obj, ok := m[key]
	return obj, ok
}

func (m objectMap) replace(objs []modelObject) {
	clear(m)
	for _, obj := range objs {
		m[obj.Key] = obj
	}
}
