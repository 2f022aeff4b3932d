package typedqueue

import (
	"context"
	"errors"
	"math"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"weak"
)

// Applying changes.

func TestInformerAppliesListAndWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := newWatchInformer()
		inf.AddHandler(revisionHandler{}) // nil functions are skipped
		events := recordEvents(inf, 0)
		sink := inf.start(t.Context())

		sink.Replace([]revision{a1, b1})
		events.check(t, onInitialAdd(a1), onInitialAdd(b1))

		// The type of an event depends on the Store, not on the method.
		sink.Update(c1)
		sink.Add(a2)
		sink.Delete(revision{Key: "unknown"})
		sink.Delete(b1)
		events.check(t, onAdd(c1), onUpdate(a1, a2), onDelete(b1))
		checkStoreContents(t, inf.Store(), a2, c1)
	})
}

func TestOnDeleteGetsFinalStateOrElseStoredVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := newWatchInformer()
		events := recordEvents(inf, 0)
		sink := inf.start(t.Context())
		sink.Replace([]revision{a1, b1, c1})
		events.check(t, onInitialAdd(a1), onInitialAdd(b1), onInitialAdd(c1))

		keyOnly := revision{Key: "b"}
		sink.Delete(a2)
		sink.Delete(keyOnly)
		sink.(interface{ DeleteKey(string) }).DeleteKey("c")
		events.check(t, onDelete(a2), onDelete(keyOnly), onDelete(c1))
		checkEqual(t, "Len()", inf.Store().Len(), 0)
	})
}

func TestInformerComparesLaterListWithStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := newWatchInformer()
		events := recordEvents(inf, 0)
		sink := inf.start(t.Context())
		sink.Replace([]revision{a1, b1})
		events.check(t, onInitialAdd(a1), onInitialAdd(b1))

		sink.Replace([]revision{b1, c1})
		events.check(t, onUpdate(b1, b1), onAdd(c1), onDelete(a1))
		checkStoreContents(t, inf.Store(), b1, c1)
	})
}

func TestInformerIgnoresEqualUpdates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := newWatchInformer()
		inf.Equal = func(old, new revision) bool { return new.Version <= old.Version }
		events := recordEvents(inf, 0)
		sink := inf.start(t.Context())
		sink.Replace([]revision{a2, b1})
		events.check(t, onInitialAdd(a2), onInitialAdd(b1))

		sink.Replace([]revision{a2, b2})
		sink.Update(a1)
		events.check(t, onUpdate(b1, b2))
		checkStoreContents(t, inf.Store(), a2, b2)
	})
}

func TestInformerTransformsEachObjectOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := newWatchInformer()
		inf.Transform = nextVersion
		events := recordEvents(inf, 0)
		sink := inf.start(t.Context())

		sink.Replace([]revision{a1})
		sink.Update(a2)
		sink.Replace(nil)
		events.check(t, onInitialAdd(a2), onUpdate(a2, a3), onDelete(a3))
	})
}

func TestInformerResyncsRegardlessOfEqual(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := newWatchInformer()
		inf.Resync = time.Hour
		inf.Equal = sameRevision
		events := recordEvents(inf, 0)
		inf.start(t.Context()).Replace([]revision{a1})
		events.check(t, onInitialAdd(a1))

		for range 2 {
			time.Sleep(time.Hour - time.Nanosecond)
			events.check(t)
			time.Sleep(time.Nanosecond)
			events.check(t, onUpdate(a1, a1))
		}
	})
}

func TestInformerNeverResyncsWithExtremePeriod(t *testing.T) {
	for _, period := range []time.Duration{math.MinInt64, 0, math.MaxInt64} {
		runInBubble(t, period.String(), func(t *testing.T) {
			inf := newWatchInformer()
			inf.Resync = period
			events := recordEvents(inf, 0)
			inf.start(t.Context()).Replace([]revision{a1})

			time.Sleep(1000 * time.Hour)
			events.check(t, onInitialAdd(a1))
		})
	}
}

func TestInformerResyncWithSlowHandlerDoesNotStarvePolling(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		remote := newRevisionStore(a1, b1, c1)
		time.AfterFunc(time.Minute, func() { remote.Delete(a1) })

		inf := NewInformer(revisionKey, ListSource(func(context.Context) ([]revision, error) {
			return remote.List(), nil
		}))
		inf.Resync = time.Second
		inf.Equal = sameRevision
		recordEvents(inf, 700*time.Millisecond) // a resync takes longer than its period

		runInformerFor(t, inf, time.Minute+10*time.Second)
		checkStoreContents(t, inf.Store(), b1, c1)
	})
}

// Run, WaitSynced and Refresh.

func TestInformerRunWaitsForSourceAndReturnsCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := NewInformer(revisionKey, func(ctx context.Context, sink Sink[revision]) error {
			sink.Replace(nil)
			<-ctx.Done()
			time.Sleep(time.Second)
			return ctx.Err()
		})
		inf.Resync = time.Minute
		inf.OnError = func(err error) { t.Errorf("unexpected OnError(%v)", err) }
		ctx, cancel := context.WithCancelCause(t.Context())
		time.AfterFunc(time.Hour, func() { cancel(errTest) })

		checkErrorIs(t, "Run()", inf.Run(ctx), errTest)
		checkEqual(t, "time of return", elapsed(), time.Hour+time.Second)
	})
}

func TestInformerRunReturnsPanicOfCallback(t *testing.T) {
	setups := map[string]func(*revisionInformer){
		"Equal": func(inf *revisionInformer) {
			inf.Equal = func(_, _ revision) bool { panic("boom") }
		},
		"index function": func(inf *revisionInformer) {
			NewIndex(inf.Store(), func(revision) []int { panic("boom") })
		},
		"FeedFunc": func(inf *revisionInformer) {
			FeedFunc(inf, new(Queue[int]), func(string, revision) []int { panic("boom") })
		},
	}
	for name, setup := range setups {
		runInBubble(t, name, func(t *testing.T) {
			ctx := stopAfter(t, time.Minute)

			inf := NewInformer(revisionKey, listOf(a1))
			setup(inf)
			checkRecoveredPanic(t, inf.Run(ctx), "boom")
		})
	}
}

func TestInformerRejectsConcurrentRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := newWatchInformer()
		var q Queue[string]
		inf.Feed(&q)
		sink := inf.start(t.Context())
		sink.Replace(nil)
		synctest.Wait()

		for range 2 {
			checkErrorIs(t, "concurrent Run()", inf.Run(t.Context()), errAlreadyRunning)
		}

		// The first run is unaffected.
		checkErrorIs(t, "WaitSynced()", inf.WaitSynced(t.Context()), nil)
		if q.Stats().Paused {
			t.Error("Paused = true, want false")
		}
		sink.Add(a1)
		checkFed(t, &q, fedChange("a"))
	})
}

func TestInformerSyncsAgainOnSecondRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := newWatchInformer()
		var q Queue[string]
		inf.Feed(&q)
		events := recordEvents(inf, 0)

		ctx, cancel := context.WithCancel(t.Context())
		inf.start(ctx).Replace([]revision{a1, b1})
		events.check(t, onInitialAdd(a1), onInitialAdd(b1))
		cancel()
		checkErrorIs(t, "first Run()", <-inf.result, context.Canceled)
		checkFed(t, &q, fedBackground("a"), fedBackground("b"))

		sink := inf.start(t.Context())
		events.check(t)
		if !q.Stats().Paused {
			t.Error("Paused before second list = false, want true")
		}

		time.AfterFunc(time.Hour, func() { sink.Replace([]revision{b2, c1}) })
		checkErrorIs(t, "WaitSynced()", inf.WaitSynced(t.Context()), nil)
		checkEqual(t, "time of sync", elapsed(), time.Hour)
		events.check(t, onUpdate(b1, b2), onInitialAdd(c1), onDelete(a1))
		checkFed(t, &q, fedChange("b"), fedChange("a"), fedBackground("c"))
	})
}

func TestInformerWaitSyncedWaitsForListAndHandlers(t *testing.T) {
	const (
		listTime  = time.Hour
		eventTime = time.Minute
	)
	tests := []struct {
		name       string
		list       []revision
		handlersAt []time.Duration
		want       time.Duration
	}{
		{name: "empty list", want: listTime},
		{name: "no handler", list: []revision{a1, b1}, want: listTime},
		{
			name:       "one handler",
			list:       []revision{a1, b1},
			handlersAt: []time.Duration{0},
			want:       listTime + 2*eventTime,
		},
		{
			name:       "second handler added during sync",
			list:       []revision{a1, b1},
			handlersAt: []time.Duration{0, listTime + eventTime/2},
			want:       listTime + 4*eventTime,
		},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			inf := newWatchInformer()
			sink := inf.start(t.Context())
			time.AfterFunc(listTime, func() { sink.Replace(tt.list) })
			for _, at := range tt.handlersAt {
				time.AfterFunc(at, func() { recordEvents(inf, eventTime) })
			}

			checkErrorIs(t, "WaitSynced()", inf.WaitSynced(t.Context()), nil)
			checkEqual(t, "time of sync", elapsed(), tt.want)
			checkStoreContents(t, inf.Store(), tt.list...)
		})
	}
}

// The process loop can apply a list just after it has looked for new listeners.
// That window is too short to hit, so this test takes the loop's steps itself.
func TestRefreshWaitsForHandlerThatMissedTheList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := informerListingAfter(0)
		inf.AddHandler(Handler[string, string]{})
		go func() {
			time.Sleep(time.Second)
			inf.state.markListStarted()
			inf.state.markListApplied()

			time.Sleep(time.Second)
			inf.subscribe(inf.state.firstUnsubscribed())
			inf.state.markSynced()
		}()

		checkErrorIs(t, "Refresh()", inf.Refresh(t.Context()), nil)
		checkEqual(t, "time of return", elapsed(), 2*time.Second)
	})
}

func TestInformerWaitSyncedAndRefreshBlockWhileNotRunning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := NewInformer(revisionKey, listOf(a1))
		checkBlocks := func(what string, wait func(context.Context) error) {
			ctx := stopAfter(t, time.Hour)
			checkErrorIs(t, what, wait(ctx), context.DeadlineExceeded)
		}

		checkBlocks("WaitSynced() before Run", inf.WaitSynced)
		checkBlocks("Refresh() before Run", inf.Refresh)
		runInformerFor(t, inf, time.Minute)
		checkBlocks("WaitSynced() after Run", inf.WaitSynced)
		checkBlocks("Refresh() after Run", inf.Refresh)
	})
}

func TestInformerFailureReachesWaitersAsOrdinaryError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := selfKeyedInformer(func(context.Context, Sink[string]) error {
			time.Sleep(time.Second)
			return Terminal(errTest)
		})
		checkFails := func(what string, call func(context.Context) error) {
			err := call(t.Context())
			checkErrorIs(t, what, err, errTest)

			backend := fakeBackend[string]{results: []error{err}}
			outer := newTestRunner(what)
			outer.Process = backend.call
			runToSuccess(t, outer) // a Terminal error would not be retried
		}

		var waiters sync.WaitGroup
		waiters.Go(func() { checkFails("WaitSynced()", inf.WaitSynced) })
		waiters.Go(func() { checkFails("Refresh()", inf.Refresh) })
		checkFails("Run()", inf.Run)
		waiters.Wait()
		checkFails("WaitSynced() after Run", inf.WaitSynced)
	})
}

func TestInformerRefreshObservesEarlierWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const listTime = time.Second
		remote := newRevisionStore(a1)
		var lists atomic.Int32
		inf := NewInformer(revisionKey, ListSource(func(ctx context.Context) ([]revision, error) {
			lists.Add(1)
			objs := remote.List()
			sleep(ctx, listTime)
			return objs, nil
		}))
		inf.Interval = time.Hour
		inf.Equal = sameRevision
		events := recordEvents(inf, 0)
		go inf.Run(t.Context())
		time.Sleep(time.Minute)

		refresh := func(want revision) {
			checkErrorIs(t, "Refresh()", inf.Refresh(t.Context()), nil)
			checkStoreContents(t, inf.Store(), want)
		}
		remote.Update(a2)
		go refresh(a2)

		// The list in progress misses this write, so these calls share another.
		time.Sleep(listTime / 2)
		remote.Update(a3)
		for range 10 {
			go refresh(a3)
		}
		advanceTime(time.Minute)
		checkEqual(t, "lists", lists.Load(), 3)
		events.check(t, onInitialAdd(a1), onUpdate(a1, a2), onUpdate(a2, a3))

		// Without Refresh, Equal would have hidden this revert.
		remote.Update(a1)
		time.Sleep(inf.Interval)
		events.check(t, onUpdate(a3, a1))
	})
}

func TestInformerRefreshWaitsForHandlers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := NewInformer(revisionKey, listOf(a1))
		events := recordEvents(inf, time.Minute)
		go inf.Run(t.Context())
		inf.WaitSynced(t.Context())

		checkErrorIs(t, "Refresh()", inf.Refresh(t.Context()), nil)
		events.check(t, onInitialAdd(a1), onUpdate(a1, a1))
	})
}

func TestInformerRefreshOutlastsFailuresAndRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const eventTime = 2 * time.Minute
		lists := 0
		inf := NewInformer(revisionKey, ListSource(func(context.Context) ([]revision, error) {
			lists++
			if lists == 2 {
				return nil, RetryAfter(time.Hour, errTest)
			}
			return []revision{a1}, nil
		}))
		inf.Equal = sameRevision
		inf.Logger = discardLogger
		recordEvents(inf, eventTime)

		var callers sync.WaitGroup
		refresh := func() {
			checkErrorIs(t, "Refresh()", inf.Refresh(t.Context()), nil)
			checkEqual(t, "time of return", elapsed(), eventTime+time.Hour)
		}
		callers.Go(refresh)
		synctest.Wait()

		// The first run is canceled before its list has been processed.
		runInformerFor(t, inf, eventTime/2)

		// The second begins with a failure, whose delay Refresh must respect.
		go inf.Run(t.Context())
		time.Sleep(time.Minute)
		callers.Go(refresh)
		callers.Wait()
	})
}

// Queues are attached while the Informer is restarted over and over. Each must
// be resumed, but only after it has received the existing object.
func TestInformerIsSafeForConcurrentUse(t *testing.T) {
	inf := NewInformer(revisionKey, listOf(a1))
	inf.Equal = sameRevision

	var users sync.WaitGroup
	for range 4 {
		users.Go(func() {
			for range 50 {
				var q Queue[string]
				inf.Feed(&q)
				q.Add("probe")
				q.Get()
				checkEqual(t, "ready items", q.Snapshot().Ready, []string{"a"})

				checkErrorIs(t, "Refresh()", inf.Refresh(t.Context()), nil)
				checkErrorIs(t, "WaitSynced()", inf.WaitSynced(t.Context()), nil)
				checkEqual(t, "List()", inf.Store().List(), []revision{a1})
			}
		})
	}
	inUse, finish := context.WithCancel(t.Context())
	go func() {
		users.Wait()
		finish()
	}()

	for inUse.Err() == nil {
		ctx, cancel := context.WithCancel(inUse)
		go func() {
			inf.Refresh(ctx)
			cancel()
		}()
		inf.Run(ctx)
	}
}

func TestInformerPanicsOnNilArgument(t *testing.T) {
	var nilContext context.Context
	inf := NewInformer(revisionKey, listOf())
	checkPanics(t, "nil context", func() { inf.Run(nilContext) })
	checkPanics(t, "nil context", func() { inf.WaitSynced(nilContext) })
	checkPanics(t, "nil context", func() { inf.Refresh(nilContext) })

	var q Queue[string]
	noItems := func(string, revision) []string { return nil }
	checkPanics(t, "nil queue", func() { inf.Feed(nil) })
	checkPanics(t, "nil informer", func() { FeedFunc(nil, &q, noItems) })
	checkPanics(t, "nil items function", func() { FeedFunc(inf, &q, nil) })
	if q.Stats().Paused {
		t.Error("Paused = true, want false")
	}

	checkPanics(t, "nil key function", func() { NewInformer[string](nil, listOf()) })
	checkPanics(t, "nil source", func() { NewInformer(revisionKey, nil) })
	checkPanics(t, "nil list function", func() { ListSource[int](nil) })
}

// Handlers.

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

func TestHandlerMayRemoveItselfAndOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := newWatchInformer()
		calls := 0
		var removeSelf, removeNext func()
		removeSelf = inf.AddHandler(handleAllWith(func(handlerCall) {
			calls++
			removeSelf()
			removeSelf() // has no further effect
			removeNext()
		}))
		removeNext = inf.AddHandler(handleAllWith(func(handlerCall) { calls++ }))
		kept := recordEvents(inf, 0)

		inf.start(t.Context()).Replace([]revision{a1, b1})
		kept.check(t, onInitialAdd(a1), onInitialAdd(b1))
		checkEqual(t, "calls to the removed handlers", calls, 1)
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

// Feeding queues.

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

func TestFeedFuncAddsItemsOfOldAndNewVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		owners := map[revision][]string{a1: {"ann", "bob"}, a2: {"bob", "eve"}, a3: {"joe"}}
		inf := newWatchInformer()
		var q Queue[string]
		FeedFunc(inf.revisionInformer, &q, func(_ string, r revision) []string { return owners[r] })
		sink := inf.start(t.Context())

		sink.Replace([]revision{a1, b1})
		checkFed(t, &q, fedBackground("ann"), fedBackground("bob"))

		sink.Update(a2)
		checkFed(t, &q, fedChange("ann"), fedChange("bob"), fedChange("eve"))

		sink.Delete(a3)
		checkFed(t, &q, fedChange("bob"), fedChange("eve"), fedChange("joe"))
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

func TestRemovingFeedBeforeSyncEndsItsPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := newWatchInformer()
		var q Queue[string]
		remove := inf.Feed(&q)
		q.Add("manual")

		remove()
		sink := inf.start(t.Context())
		checkFed(t, &q, fedChange("manual"))

		sink.Replace([]revision{a1})
		checkFed(t, &q)
	})
}

func TestRunningInformerDoesNotRetainQueueOfRemovedFeed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := newWatchInformer()
		q := new(Queue[string])
		remove := inf.Feed(q)
		inf.start(t.Context()).Replace([]revision{a1})
		checkFed(t, q, fedBackground("a"))

		remove()
		checkGarbageCollected(t, weak.Make(q))
		runtime.KeepAlive(remove)
	})
}

// Helpers.

type revisionInformer = Informer[string, revision]

func sameRevision(a, b revision) bool { return a == b }

// listOf returns a polling Source that always lists objs.
func listOf(objs ...revision) Source[revision] {
	return ListSource(func(context.Context) ([]revision, error) { return objs, nil })
}

// A watchInformer is an Informer for which the test acts as the Source. It must
// be used in a synctest bubble.
type watchInformer struct {
	*revisionInformer
	sinks  chan Sink[revision]
	result chan error // receives the result of each Run
}

// start calls Run in a new goroutine and returns the Sink to write to.
func (w *watchInformer) start(ctx context.Context) Sink[revision] {
	go func() { w.result <- w.Run(ctx) }()
	return <-w.sinks
}

func newWatchInformer() *watchInformer {
	w := &watchInformer{sinks: make(chan Sink[revision]), result: make(chan error, 1)}
	w.revisionInformer = NewInformer(revisionKey, func(ctx context.Context, sink Sink[revision]) error {
		w.sinks <- sink
		<-ctx.Done()
		return ctx.Err()
	})
	w.Logger = discardLogger
	return w
}

// runInformerFor runs inf for d, and reports an error if it stops early.
func runInformerFor(t *testing.T, inf *revisionInformer, d time.Duration) {
	t.Helper()
	ctx := stopAfter(t, d)
	checkErrorIs(t, "Run()", inf.Run(ctx), errStopped)
}

// checkRecoveredPanic reports an error unless err is a *PanicError whose value
// is want.
func checkRecoveredPanic(t *testing.T, err error, want any) {
	t.Helper()
	var p *PanicError
	if !errors.As(err, &p) || p.Value != want {
		t.Errorf("error = %v, want a *PanicError with value %v", err, want)
	}
}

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

// recordEvents adds a Handler to inf that sleeps for delay in each call and
// then records it.
func recordEvents(inf interface{ AddHandler(revisionHandler) func() }, delay time.Duration) *eventRecorder {
	r := new(eventRecorder)
	inf.AddHandler(handleAllWith(func(call handlerCall) {
		time.Sleep(delay)
		r.mu.Lock()
		defer r.mu.Unlock()
		r.calls = append(r.calls, call)
	}))
	return r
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
