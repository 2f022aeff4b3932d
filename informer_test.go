package typedqueue

import (
	"context"
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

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

// start calls Run in a new goroutine and returns the Sink to write to.
func (w *watchInformer) start(ctx context.Context) Sink[revision] {
	go func() { w.result <- w.Run(ctx) }()
	return <-w.sinks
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

func TestInformerAppliesListAndWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := newWatchInformer()
		events := recordEvents(inf, 0)
		sink := inf.start(t.Context())

		sink.Replace([]revision{a1, b1})
		events.check(t, onInitialAdd(a1), onInitialAdd(b1))

		sink.Add(c1)
		sink.Update(a2)
		sink.Delete(revision{Key: "b"}) // the handler gets the stored version
		events.check(t, onAdd(c1), onUpdate(a1, a2), onDelete(b1))
		checkStoreContents(t, inf.Store(), a2, c1)
	})
}

func TestInformerDerivesEventTypeFromStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := newWatchInformer()
		events := recordEvents(inf, 0)
		sink := inf.start(t.Context())
		sink.Replace(nil)

		sink.Update(a1)
		sink.Add(a2)
		sink.Delete(b1)
		events.check(t, onAdd(a1), onUpdate(a1, a2))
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
