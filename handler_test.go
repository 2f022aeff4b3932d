package typedqueue

import (
	"context"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

type revisionHandler = Handler[string, revision]

// A handlerCall describes one call to a function of a Handler.
type handlerCall struct {
	Func     string
	Key      string
	Old, New revision
	Initial  bool
}

func onAdd(obj revision) handlerCall {
	return handlerCall{Func: "OnAdd", Key: obj.Key, New: obj}
}

func onInitialAdd(obj revision) handlerCall {
	return handlerCall{Func: "OnAdd", Key: obj.Key, New: obj, Initial: true}
}

func onUpdate(old, new revision) handlerCall {
	return handlerCall{Func: "OnUpdate", Key: new.Key, Old: old, New: new}
}

func onDelete(last revision) handlerCall {
	return handlerCall{Func: "OnDelete", Key: last.Key, Old: last}
}

// handleAllWith returns a Handler that passes every call to f.
func handleAllWith(f func(handlerCall)) revisionHandler {
	return revisionHandler{
		OnAdd: func(key string, obj revision, initial bool) {
			f(handlerCall{Func: "OnAdd", Key: key, New: obj, Initial: initial})
		},
		OnUpdate: func(key string, old, new revision) {
			f(handlerCall{Func: "OnUpdate", Key: key, Old: old, New: new})
		},
		OnDelete: func(key string, last revision) {
			f(handlerCall{Func: "OnDelete", Key: key, Old: last})
		},
	}
}

// An eventRecorder collects the calls to a Handler.
type eventRecorder struct {
	mu    sync.Mutex
	calls []handlerCall
}

// recordEvents adds a Handler to inf that sleeps for delay in each call and
// then records it.
func recordEvents(inf interface{ AddHandler(revisionHandler) }, delay time.Duration) *eventRecorder {
	r := new(eventRecorder)
	inf.AddHandler(handleAllWith(func(call handlerCall) {
		time.Sleep(delay)
		r.mu.Lock()
		defer r.mu.Unlock()
		r.calls = append(r.calls, call)
	}))
	return r
}

// check waits until all other goroutines are blocked, and reports an error
// unless the calls since the previous check are those in want.
func (r *eventRecorder) check(t *testing.T, want ...handlerCall) {
	t.Helper()
	synctest.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()

	checkEqual(t, "handler calls", r.calls, want)
	r.calls = nil
}

func TestHandlerFieldsMayBeNil(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := newWatchInformer()
		inf.AddHandler(revisionHandler{})
		ctx := stopAfter(t, time.Second)

		sink := inf.start(ctx)
		sink.Replace([]revision{a1})
		sink.Update(a2)
		sink.Delete(a2)
		checkErrorIs(t, "Run()", <-inf.result, errStopped)
	})
}

func TestHandlerSeesUpdatedStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := newWatchInformer()
		var seen [][]revision
		inf.AddHandler(handleAllWith(func(handlerCall) {
			seen = append(seen, inf.Store().List())
		}))

		sink := inf.start(t.Context())
		sink.Replace([]revision{a1})
		sink.Update(a2)
		sink.Delete(a2)
		synctest.Wait()
		checkEqual(t, "Store during each call", seen, [][]revision{{a1}, {a2}, {}})
	})
}

func TestHandlerMayRegisterHandlersAndQueues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := newWatchInformer()
		var events *eventRecorder
		var q Queue[string]
		inf.AddHandler(revisionHandler{OnAdd: func(string, revision, bool) {
			events = recordEvents(inf, 0)
			inf.Feed(&q)
		}})

		sink := inf.start(t.Context())
		sink.Replace([]revision{a1})
		checkFed(t, &q, fedBackground("a"))

		sink.Delete(a1)
		events.check(t, onInitialAdd(a1), onDelete(a1))
	})
}

func TestSlowHandlerSkipsVersionsButNoDeletion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := newWatchInformer()
		events := recordEvents(inf, time.Minute)
		sink := inf.start(t.Context())
		sink.Replace([]revision{a1})
		synctest.Wait()

		sink.Update(a2)
		sink.Update(a3)
		sink.Delete(a3)
		sink.Add(a4)
		time.Sleep(time.Hour)
		events.check(t, onInitialAdd(a1), onUpdate(a1, a3), onDelete(a3), onAdd(a4))
	})
}

func TestLateHandlersSeeStoreThenLaterChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := newWatchInformer()
		sink := inf.start(t.Context())
		sink.Replace([]revision{a1})
		sink.Update(a2)
		synctest.Wait()

		// More listeners and a change arrive during the first handler's replay.
		first := recordEvents(inf, time.Minute)
		synctest.Wait()
		sink.Update(a3)
		second := recordEvents(inf, time.Minute)
		var q Queue[string]
		inf.Feed(&q)

		advanceTime(time.Minute)
		if !q.Stats().Paused {
			t.Error("Paused before replay to queue = false, want true")
		}

		inf.WaitSynced(t.Context())
		first.check(t, onInitialAdd(a2))
		second.check(t, onInitialAdd(a2))
		checkFed(t, &q, fedBackground("a"))

		time.Sleep(time.Hour)
		first.check(t, onUpdate(a2, a3))
		second.check(t, onUpdate(a2, a3))
	})
}

func TestHandlerPanicEndsRunAfterOtherHandlersAreNotified(t *testing.T) {
	runs := []struct {
		list []revision
		want handlerCall
	}{
		{list: []revision{a1}, want: onInitialAdd(a1)},
		{list: []revision{a2}, want: onUpdate(a1, a2)},
		{list: nil, want: onDelete(a2)},
	}
	synctest.Test(t, func(t *testing.T) {
		inf := newWatchInformer()
		inf.AddHandler(handleAllWith(func(handlerCall) { panic("first") }))
		inf.AddHandler(handleAllWith(func(handlerCall) { panic("second") }))
		events := recordEvents(inf, 0)

		for _, run := range runs {
			inf.start(t.Context()).Replace(run.list)
			checkRecoveredPanic(t, <-inf.result, "first")
			events.check(t, run.want)
		}
	})
}

func TestHandlerPanicDuringReplayLosesNoObject(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := NewInformer(revisionKey, listOf(a1, b1))
		inf.Equal = sameRevision
		runInformerFor(t, inf, time.Minute)

		var panicking, healthy []revision
		inf.AddHandler(handleAllWith(func(call handlerCall) {
			panicking = append(panicking, call.New)
			panic("boom")
		}))
		inf.AddHandler(handleAllWith(func(call handlerCall) {
			healthy = append(healthy, call.New)
		}))
		checkRecoveredPanic(t, inf.Run(t.Context()), "boom")

		runInformerFor(t, inf, time.Minute)
		checkSameElements(t, "objects seen by panicking handler", panicking, []revision{a1, b1})
		checkSameElements(t, "objects seen by healthy handler", healthy, []revision{a1, b1})
	})
}

func TestHandlerGoexitStopsInformerImmediately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := newWatchInformer()
		inf.AddHandler(revisionHandler{OnAdd: func(string, revision, bool) { runtime.Goexit() }})
		events := recordEvents(inf, 0)

		// This context is never canceled, so a leaked Source fails the test.
		inf.start(context.Background()).Replace([]revision{a1})
		events.check(t)
		checkEqual(t, "number of runs that returned", len(inf.result), 0)

		inf.start(t.Context()).Replace([]revision{a2})
		events.check(t, onUpdate(a1, a2))
	})
}

// A fedItem is an item that an Informer has added to a queue.
type fedItem struct {
	Item     string
	Priority int
}

func fedChange(item string) fedItem     { return fedItem{Item: item, Priority: 0} }
func fedBackground(item string) fedItem { return fedItem{Item: item, Priority: -1} }

// checkFed waits until all other goroutines are blocked, and reports an error
// unless q then delivers exactly the items in want.
func checkFed(t *testing.T, q *Queue[string], want ...fedItem) {
	t.Helper()
	synctest.Wait()
	var got []fedItem
	for q.Len() > 0 && !q.Stats().Paused {
		item, priority, _ := q.GetWithPriority()
		q.Done(item)
		got = append(got, fedItem{Item: item, Priority: priority})
	}
	checkEqual(t, "delivered items", got, want)
}

var (
	_ FeedTarget[int] = (*Queue[int])(nil)
	_ FeedTarget[int] = (*DelayingQueue[int])(nil)
	_ FeedTarget[int] = (*RateLimitingQueue[int])(nil)
)

func TestFeedPutsChangesAheadOfInitialList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := newWatchInformer()
		var q Queue[string]
		inf.Feed(&q)
		sink := inf.start(t.Context())
		sink.Replace([]revision{{Key: "unchanged"}, a1, b1})
		synctest.Wait()

		sink.Update(b2)
		sink.Delete(a1)
		sink.Add(c1)
		checkFed(t, &q, fedChange("b"), fedChange("a"), fedChange("c"), fedBackground("unchanged"))

		stats := q.Stats()
		checkEqual(t, "additions for six events", stats.Adds+stats.Deduplicated, 6)
	})
}

func TestFeedPutsChangesAheadOfResync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := newWatchInformer()
		inf.Resync = time.Hour
		var q Queue[string]
		inf.Feed(&q)
		sink := inf.start(t.Context())
		sink.Replace([]revision{a1, b1})
		checkFed(t, &q, fedBackground("a"), fedBackground("b"))

		sink.Update(b2) // the resync must not lower its priority
		advanceTime(inf.Resync)
		sink.Add(c1)
		checkFed(t, &q, fedChange("b"), fedChange("c"), fedBackground("a"))
	})
}

func TestFeedPausesQueueUntilAllInformersHaveSynced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fast := newWatchInformer()
		slow := newWatchInformer()
		var q Queue[string]
		fast.Feed(&q)
		slow.Feed(&q)
		q.Add("manual")
		checkFed(t, &q)

		fast.start(t.Context()).Replace([]revision{a1})
		slowSink := slow.start(t.Context())
		time.Sleep(time.Hour)
		checkFed(t, &q)

		slowSink.Replace(nil)
		checkFed(t, &q, fedChange("manual"), fedBackground("a"))
	})
}

func TestFeedKeepsQueuePausedIfRunEndsBeforeSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := newWatchInformer()
		var q Queue[string]
		inf.Feed(&q)
		q.Add("manual")

		ctx := stopAfter(t, time.Second)
		inf.start(ctx)
		<-inf.result
		checkFed(t, &q)

		inf.start(t.Context()).Replace(nil)
		checkFed(t, &q, fedChange("manual"))
	})
}

func TestFeedHoldsItemsOfShutDownQueueUntilSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := newWatchInformer()
		var q Queue[string]
		inf.Feed(&q)
		q.Add("manual")
		sink := inf.start(t.Context())
		time.AfterFunc(time.Minute, q.ShutDown)
		time.AfterFunc(time.Hour, func() { sink.Replace([]revision{a1}) })

		item, _ := q.Get()
		checkEqual(t, "first item", item, "manual")
		checkEqual(t, "time of delivery", elapsed(), time.Hour)

		_, shutDown := q.Get()
		if !shutDown {
			t.Error("shutdown reported by second Get = false, want true")
		}
	})
}

func TestFeedFuncAddsItemsOfOldAndNewVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		owners := map[revision][]string{a1: {"ann", "bob"}, a2: {"bob", "eve"}}
		inf := newWatchInformer()
		var q Queue[string]
		FeedFunc(inf.revisionInformer, &q, func(_ string, r revision) []string { return owners[r] })
		sink := inf.start(t.Context())

		sink.Replace([]revision{a1, b1})
		checkFed(t, &q, fedBackground("ann"), fedBackground("bob"))

		sink.Update(a2)
		checkFed(t, &q, fedChange("ann"), fedChange("bob"), fedChange("eve"))

		sink.Delete(revision{Key: "a"})
		checkFed(t, &q, fedChange("bob"), fedChange("eve"))
	})
}
