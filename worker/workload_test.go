package worker_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"pgregory.net/rapid"

	"example.com/typedqueue"
	"example.com/typedqueue/internal/check"
	"example.com/typedqueue/internal/trace"
	"example.com/typedqueue/worker"
)

// This file runs the random workloads that the properties examine.

// With few items and few durations, collisions are common.
var (
	allItems = numberedItems(6)
	anyItem  = rapid.SampledFrom(allItems)
	anyDelay = rapid.Map(rapid.IntRange(0, 3), func(n int) time.Duration {
		return time.Duration(n) * time.Second
	})

	runMethods = []string{"Run", "RunUntilIdle", "RunWhile", "Serve"}

	errTerminal  = worker.Terminal(errTest)
	errPostponed = worker.RetryAfter(postponement, errTest)
)

const (
	postponement = 5 * time.Second
	callbackTime = 10 * time.Millisecond // of OnDone and OnFailure
	ampleTime    = time.Hour             // for any workload to finish
)

// drawPool returns a pool with random settings, but no function to call. Its backoff
// is 1s, 2s and then 4s. Each setting shrinks toward its default.
func drawPool(t *rapid.T) *worker.Pool[int] {
	p := &worker.Pool[int]{
		Workers:      pickOne(t, "Workers", 0, 2, 3),
		Capacity:     pickOne(t, "Capacity", 0, 3, 6, 1),
		BatchSize:    pickOne(t, "BatchSize", 0, 3, 0, 2),
		BatchWait:    pickOne(t, "BatchWait", 0, 2250*time.Millisecond),
		MaxAttempts:  pickOne(t, "MaxAttempts", 0, 2, 0, 1, 3),
		MaxRetryTime: pickOne(t, "MaxRetryTime", 0, 3*time.Second, time.Second),
		RetryOnAdd:   pickOne(t, "RetryOnAdd", false, true),
		Timeout:      pickOne(t, "Timeout", 0, 1600*time.Millisecond),
		GracePeriod:  pickOne(t, "GracePeriod", 0, 2750*time.Millisecond, 2750*time.Millisecond),
		RateLimit:    drawRateLimit(t),
		Limiter:      typedqueue.NewItemExponentialFailureRateLimiter[int](time.Second, 4*time.Second),
		Logger:       slog.New(slog.DiscardHandler),
	}
	groups, maxPerGroup := pickOne(t, "groups", 0, 2, 3), pickOne(t, "MaxPerGroup", 0, 1, 2)
	if groups > 0 {
		p.GroupBy = func(item int) string { return strconv.Itoa(item % groups) }
		p.MaxPerGroup = maxPerGroup
	}
	return p
}

// A workload is one run of a pool, during which random items are added at random times.
// A property draws one, changes the settings that it depends on, and calls run. All
// times are since the start of the bubble.
type workload struct {
	// The settings.
	pool     *worker.Pool[int]
	method   string        // one of runMethods
	results  []error       // to draw from for an item's first attempts; later ones succeed
	patience time.Duration // between the last addition and the cancellation of the run
	linger   time.Duration // between that and the return of the producer, which goes on adding

	// What has happened.
	mu         sync.Mutex              // guards calls and attempts during the run
	added      map[int][]time.Duration // by item
	attempts   map[int][]*attempt      // by item
	calls      []*call
	canceledAt time.Duration
	returnedAt time.Duration
	err        error
}

// A call is a call to Process or ProcessBatch. It ignores its cancellation.
type call struct {
	items      []int
	start, end time.Duration
	doneAt     time.Duration // when its context was, or zero if not before the end
}

// An attempt is one item's share of a call.
type attempt struct {
	*call
	item       int
	result     error
	callbacks  []string      // the names of those that have reported it
	reportedAt time.Duration // when the last of them returned
	discarded  bool          // according to OnFailure
}

func (a *attempt) String() string {
	return fmt.Sprintf("the attempt on item %d at %v", a.item, a.start)
}

func drawWorkload(t *rapid.T) *workload {
	return &workload{
		pool:     drawPool(t),
		method:   pickOne(t, "method", runMethods...),
		results:  []error{errTest, nil, errPostponed, errTerminal},
		patience: pickOne(t, "patience", 0, time.Second, 4*time.Second, ampleTime),
		added:    make(map[int][]time.Duration),
		attempts: make(map[int][]*attempt),
	}
}

// forEachMethod checks property for each of the given ways to run.
func forEachMethod(t *testing.T, methods []string, property func(t *rapid.T, method string)) {
	for _, method := range methods {
		t.Run(method, func(t *testing.T) {
			trace.Check(t, func(t *rapid.T) { property(t, method) })
		})
	}
}

// checkEachMethod is like forEachMethod for workloads, whose producers may be slow to stop.
func checkEachMethod(t *testing.T, methods []string, property func(*rapid.T, *workload)) {
	forEachMethod(t, methods, func(t *rapid.T, method string) {
		w := drawWorkload(t)
		w.method = method
		if hasProducer(method) {
			w.linger = pickOne(t, "linger", 0, 1500*time.Millisecond, 5500*time.Millisecond)
		}
		property(t, w)
	})
}

func hasProducer(method string) bool { return method == "RunWhile" || method == "Serve" }

// run runs the workload to its end, and returns w.
func (w *workload) run(t *rapid.T) *workload {
	w.setCallbacks(t)
	if w.method == "Serve" && w.pool.GracePeriod == 0 {
		w.pool.GracePeriod = 7750 * time.Millisecond
	}
	tracePool(t, w.pool)
	if w.pool.Process != nil {
		w.pool.BatchSize = 2 // must have no effect
	}
	w.add(t, drawAddition(t)) // or RunUntilIdle would return at once

	ctx, cancel := context.WithCancel(context.Background())
	returned := make(chan error, 1)
	trace.Logf(t, "go %v", runCode(w.method, w.linger))
	go func() {
		err := runPool(ctx, w.pool, w.method, w.linger)
		trace.Eventf(t, "%v returns %v", trace.Code(w.method), brief{err})
		w.returnedAt = check.Elapsed()
		returned <- err
	}()
	defer func() { // even if rapid abandons the test case
		cancel()
		trace.Advance(t, 2*ampleTime) // for the run to end, and anything that outlives it to show
		w.err = <-returned
	}()

	// Each step comes in a microsecond of its own, and so cannot tie with a deadline.
	for _, a := range anyAdditions.Draw(t, "additions") {
		trace.Advance(t, a.pause+time.Microsecond)
		if len(returned) == 0 {
			w.add(t, a)
		}
	}
	trace.Advance(t, w.patience+time.Microsecond)
	w.canceledAt = check.Elapsed()
	trace.Logf(t, "cancel(ctx) // at %v", brief{w.canceledAt})
	cancel()
	for range w.linger / time.Second {
		trace.Advance(t, time.Second+time.Microsecond)
		w.add(t, drawAddition(t))
	}
	return w
}

// runPool runs p in the given way. Any producer returns nil, linger after it is canceled.
func runPool(ctx context.Context, p *worker.Pool[int], method string, linger time.Duration) error {
	produce := func(ctx context.Context) error {
		<-ctx.Done()
		time.Sleep(linger)
		return nil
	}
	switch method {
	case "Run":
		return p.Run(ctx)
	case "RunUntilIdle":
		return p.RunUntilIdle(ctx)
	case "RunWhile":
		return p.RunWhile(ctx, produce)
	default:
		return p.Serve(ctx, produce)
	}
}

// refusesToRun reports whether p panics because it is running already.
func refusesToRun(p *worker.Pool[int], method string) bool {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return check.PanicValue(func() { runPool(ctx, p, method, 0) }) == "typedqueue: Pool is running already"
}

// An addition is a step of a workload. It is drawn whole, so that shrinking can remove it.
type addition struct {
	pause    time.Duration // before it
	method   string
	items    []int // several only for AddAll
	priority int   // for AddWithPriority
}

var (
	anyItems     = rapid.SliceOf(anyItem)
	anyAddMethod = rapid.SampledFrom([]string{"AddAll", "AddWithPriority", "TryAdd"})
	anyAdditions = rapid.SliceOfN(rapid.Custom(drawAddition), 0, 20)
)

func drawAddition(t *rapid.T) addition {
	a := addition{pause: anyDelay.Draw(t, "pause"), items: []int{anyItem.Draw(t, "item")}, method: anyAddMethod.Draw(t, "method")}
	switch a.method {
	case "AddAll":
		a.items = append(a.items, anyItems.Draw(t, "more items")...)
	case "AddWithPriority":
		a.priority = pickOne(t, "priority", 1, -1)
	}
	return a
}

// add makes an addition now, and records its items if they are accepted.
func (w *workload) add(t *rapid.T, a addition) {
	switch a.method {
	case "AddAll":
		trace.Logf(t, "p.AddAll(%v)", itemList{a.items})
		w.pool.AddAll(a.items...)
	case "AddWithPriority":
		trace.Logf(t, "p.AddWithPriority(%v, %v)", a.items[0], a.priority)
		w.pool.AddWithPriority(a.items[0], a.priority)
	case "TryAdd":
		trace.Logf(t, "p.TryAdd(%v)", a.items[0])
		err := w.pool.TryAdd(a.items[0])
		trace.Eventf(t, "TryAdd returns %v", brief{err})
		if err != nil {
			return
		}
	}
	for _, item := range a.items {
		w.added[item] = append(w.added[item], check.Elapsed())
	}
}

func (w *workload) setCallbacks(t *rapid.T) {
	// The workers cannot draw, so their results are drawn now.
	results := make(map[int][]error)
	latencies := make(map[int]time.Duration)
	anyResults := rapid.SliceOfN(rapid.SampledFrom(w.results), 0, 12)
	for _, item := range allItems {
		results[item] = anyResults.Draw(t, "results")
		latencies[item] = time.Second + anyDelay.Draw(t, "latency")
	}
	process := func(ctx context.Context, items []int) error {
		trace.Eventf(t, "%v starts", processCall{w.pool, items})
		c := &call{items: items, start: check.Elapsed(), end: check.Elapsed() + latencies[items[0]]}
		errs := w.recordCall(c, results)
		sleepOrDone(ctx, c.end-c.start)
		if ctx.Err() != nil {
			trace.Eventf(t, "the context of %v is done", processCall{w.pool, items})
			c.doneAt = check.Elapsed()
			time.Sleep(c.end - c.doneAt)
		}

		var err error = errs
		if w.pool.ProcessBatch == nil {
			err = errs[items[0]]
		}
		trace.Eventf(t, "%v returns %v", processCall{w.pool, items}, brief{err})
		return err
	}

	p := w.pool
	if p.BatchSize > 0 {
		p.ProcessBatch = process
	} else {
		p.Process = func(ctx context.Context, item int) error { return process(ctx, []int{item}) }
	}
	p.OnDone = func(item int, _, _ time.Duration) {
		w.recordCallback("OnDone", item)
		trace.Eventf(t, "OnDone(%v) returns", item)
	}
	p.OnFailure = func(f worker.Failure[int]) {
		w.recordCallback("OnFailure", f.Item).discarded = f.Discarded
		trace.Eventf(t, "OnFailure(%v) returns", brief{f})
	}
}

// recordCall records c, and returns the next result of each of its items.
func (w *workload) recordCall(c *call, results map[int][]error) worker.ItemErrors[int] {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.calls = append(w.calls, c)
	errs := make(worker.ItemErrors[int])
	for _, item := range c.items {
		if n := len(w.attempts[item]); n < len(results[item]) {
			errs[item] = results[item][n]
		}
		w.attempts[item] = append(w.attempts[item], &attempt{call: c, item: item, result: errs[item]})
	}
	return errs
}

// recordCallback takes callbackTime, and then adds name to the latest attempt on item.
func (w *workload) recordCallback(name string, item int) *attempt {
	time.Sleep(callbackTime)
	w.mu.Lock()
	defer w.mu.Unlock()

	a := last(w.attempts[item])
	a.callbacks = append(a.callbacks, name)
	a.reportedAt = check.Elapsed()
	return a
}

// consecutiveAttempts yields each attempt on an item together with the one before it.
func (w *workload) consecutiveAttempts(item int) iter.Seq2[*attempt, *attempt] {
	return func(yield func(previous, next *attempt) bool) {
		attempts := w.attempts[item]
		for i := 1; i < len(attempts); i++ {
			if !yield(attempts[i-1], attempts[i]) {
				return
			}
		}
	}
}

// callsAt returns the calls that were in flight at the given time.
func (w *workload) callsAt(at time.Duration) []*call {
	return slices.DeleteFunc(slices.Clone(w.calls), func(c *call) bool { return at < c.start || c.end <= at })
}

// unfinished returns the items whose last addition has led to neither a success nor a discard.
func (w *workload) unfinished() (items []int) {
	for item, added := range w.added {
		finishes := func(a *attempt) bool { return a.start >= last(added) && (a.result == nil || a.discarded) }
		if !slices.ContainsFunc(w.attempts[item], finishes) {
			items = append(items, item)
		}
	}
	return inOrder(items)
}

// requireFinished checks that no item is unfinished.
func (w *workload) requireFinished(t *rapid.T) {
	if items := w.unfinished(); len(items) > 0 {
		t.Fatalf("item %d was added at %v, but no attempt that started from then on finished it", items[0], last(w.added[items[0]]))
	}
}

// discarded returns the items that were discarded, and did not succeed later.
func (w *workload) discarded() []int {
	items := typedqueue.SetOf[int]()
	for item, attempts := range w.attempts {
		for _, a := range attempts {
			if a.discarded {
				items.Insert(item)
			} else if a.result == nil {
				items.Delete(item)
			}
		}
	}
	return slices.Sorted(items.All())
}

// reportedIn returns the items that the error of a run lists.
func reportedIn(err error) (failed, remaining []int) {
	var e *worker.IncompleteError[int]
	if !errors.As(err, &e) {
		return nil, nil
	}
	for _, f := range e.Failed {
		failed = append(failed, f.Item)
	}
	return inOrder(failed), inOrder(e.Remaining)
}

func last[E any](s []E) E { return s[len(s)-1] }
