package informer

import (
	"context"
	"fmt"
	"math"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"example.com/typedqueue/internal/check"
)

// This file tests callbacks that block without regard to their context, as a read
// from a socket or a file does.

const (
	failedPrefix  = `level=WARN msg="typedqueue: source failed" err=`
	failingPrefix = `level=WARN msg="typedqueue: source is failing" err=`
	hungListLine  = failingPrefix + `"list is ignoring its context, so the cache is stale; canceled by: context deadline exceeded"`
	hungWatchLine = failingPrefix + `"watch is ignoring its context, so the cache is stale; canceled by: typedqueue: the watch is being replaced: context canceled"`
	lateWatchLine = failingPrefix + `"watch after version 1: returned long after its context was done"`
	blockedLine   = `level=WARN msg="typedqueue: a handler is blocking the cache" after=1m0s`
	slowStopLine  = `level=WARN msg="typedqueue: still waiting for the canceled source to return" after=1m0s`
)

// Lists.

func TestHungListIsReportedUntilItReturns(t *testing.T) {
	const discarded = "discarded a list that exceeded its timeout of 5m0s: context deadline exceeded"
	wantLogs := map[string][]string{ // without repeats or retryIn, which is random
		"ListSource":  {slowListLine, hungListLine, failedPrefix + `"` + discarded + `"`, recoveredLine},
		"WatchSource": {hungListLine, failingPrefix + `"list: ` + discarded + `"`, recoveredLine},
	}
	for name, source := range listingSources {
		check.Bubble(t, name, func(t *testing.T) {
			hanging, release := make(chan struct{}), make(chan struct{})
			lists := 0
			inf := New(revisionKey, source(func(context.Context) ([]revision, error) {
				lists++
				if lists == 2 {
					close(hanging)
					<-release
				}
				return []revision{{Key: "a", Version: lists}}, nil
			}))
			inf.Interval = time.Hour
			logs, failures := startRecorded(t.Context(), inf)

			<-hanging
			synctest.Sleep(6 * time.Minute)
			check.Equal(t, "calls to OnError a minute after the timeout", failures.Load(), 1)
			synctest.Sleep(time.Hour)
			check.Equal(t, "calls to OnError an hour later", failures.Load(), 61)
			checkStoreContents(t, inf, a1)

			close(release)
			synctest.Wait()
			checkStoreContents(t, inf, a1)

			synctest.Sleep(20 * time.Minute)
			checkStoreContents(t, inf, a3)
			check.Equal(t, "calls to OnError after the next list", failures.Load(), 62)
			lines := slices.Compact(logs.Lines())
			for i, line := range lines {
				lines[i], _, _ = strings.Cut(line, " retryIn=")
			}
			check.Equal(t, "log", lines, wantLogs[name])
		})
	}
}

func TestListThatReturnsDuringItsReportWaitsForOnError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		source := ListSource(func(context.Context) ([]int, error) {
			<-release
			return nil, nil
		})
		results := make(chan error, 1)
		inf := selfKeyedInformer(func(ctx context.Context, sink Sink[int]) error {
			err := source(ctx, sink)
			results <- err
			return err
		})
		releaseSlowly := sync.OnceFunc(func() {
			close(release)
			time.Sleep(time.Second)
		})
		inf.OnError = func(error) { releaseSlowly() }
		go inf.Run(t.Context())

		check.ErrorIs(t, "source()", <-results, context.DeadlineExceeded)
		check.Equal(t, "time of return", check.Elapsed(), 6*time.Minute+time.Second)
		check.ErrorIs(t, "WaitSynced()", inf.WaitSynced(stopAfter(t, time.Hour)), nil)
	})
}

// Watches.

func TestWatchOnSocketMustCloseItWhenCanceled(t *testing.T) {
	tests := map[string]struct {
		followsGuide bool
		wantLen      int
		wantLog      []string // without repeats
	}{
		"closed by AfterFunc":  {followsGuide: true, wantLen: 10 + 200},
		"closed only by defer": {wantLen: 10, wantLog: []string{hungWatchLine}},
	}
	for name, tt := range tests {
		check.Bubble(t, name, func(t *testing.T) {
			watch := watchFunc(func(ctx context.Context, after int, emit func(revisionEvent)) error {
				conn := dialFeed(t.Context(), after)
				defer conn.Close()
				if tt.followsGuide {
					context.AfterFunc(ctx, func() { conn.Close() })
				}

				emit(revisionEvent{Type: Bookmark})
				for {
					var obj revision
					if _, err := fmt.Fscanln(conn, &obj.Key, &obj.Version); err != nil {
						return err
					}
					emit(revisionEvent{Type: Updated, Object: obj, Version: obj.Version})
				}
			})
			inf := New(revisionKey, WatchSource(watch))
			logs, _ := startRecorded(t.Context(), inf)

			synctest.Sleep(7 * time.Minute)
			check.Equal(t, "Len()", inf.Len(), tt.wantLen)
			check.Equal(t, "log", slices.Compact(logs.Lines()), tt.wantLog)
		})
	}
}

// dialFeed returns a connection on which a server sends the objects that are created
// after a version: ten at the start of the test, and 200 after four quiet minutes. The
// server closes it only when ctx is done.
func dialFeed(ctx context.Context, after int) net.Conn {
	client, server := net.Pipe()
	go func() {
		defer server.Close()
		for n := after; n <= 210; n++ {
			if n > 10 {
				time.Sleep(4*time.Minute - check.Elapsed())
			}
			fmt.Fprintf(server, "user%d %d\n", n, n+1) // the empty list has version 1
		}
		<-ctx.Done()
	}()
	return client
}

// The watch is canceled after its idle timeout, which is two to three minutes by
// default and an hour at most. Reports follow at that interval, but at least a
// minute apart.
func TestHungWatchIsReportedRepeatedly(t *testing.T) {
	tests := map[string]struct {
		reflector    revisionReflector
		fewest, most int // reports in two hours
	}{
		"defaults":            {fewest: 39, most: 59},
		"short IdleTimeout":   {reflector: revisionReflector{IdleTimeout: time.Second}, fewest: 119, most: 119},
		"longest IdleTimeout": {reflector: revisionReflector{IdleTimeout: math.MaxInt64}, fewest: 1, most: 1},
	}
	for name, tt := range tests {
		check.Bubble(t, name, func(t *testing.T) {
			tt.reflector.Client = watchFunc(func(context.Context, int, func(revisionEvent)) error {
				return blockUntilDone(t.Context()) // hangs until the test ends
			})
			_, failures := startRecorded(t.Context(), New(revisionKey, tt.reflector.Source()))

			synctest.Sleep(2 * time.Hour)
			check.Between(t, "calls to OnError", int(failures.Load()), tt.fewest, tt.most)
		})
	}
}

func TestEndOfHungWatchIsNoRecovery(t *testing.T) {
	tests := map[string]struct {
		dead     bool
		lastLine string
	}{
		"server is dead":  {dead: true, lastLine: failingPrefix + `"watch after version 1: test error"`},
		"server is alive": {lastLine: recoveredLine},
	}
	for name, tt := range tests {
		check.Bubble(t, name, func(t *testing.T) {
			watch := watchFunc(func(ctx context.Context, _ int, emit func(revisionEvent)) error {
				switch {
				case check.Elapsed() == 0:
					emit(revisionEvent{Type: Bookmark})
					time.Sleep(20 * time.Minute)
					return nil
				case tt.dead:
					return errTest
				default:
					emit(revisionEvent{Type: Bookmark})
					return blockUntilDone(ctx)
				}
			})
			logs, _ := startRecorded(t.Context(), New(revisionKey, WatchSource(watch)))

			synctest.Sleep(2 * time.Hour)
			check.Equal(t, "log", slices.Compact(logs.Lines()), []string{hungWatchLine, lateWatchLine, tt.lastLine})
		})
	}
}

func TestLongPollsThatIgnoreTheirContextAreNotReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		watch := watchFunc(func(ctx context.Context, _ int, emit func(revisionEvent)) error {
			for ctx.Err() == nil {
				sleep(t.Context(), 119*time.Second) // just under IdleTimeout, ignoring ctx
				emit(revisionEvent{Type: Bookmark})
			}
			return ctx.Err()
		})
		logs, _ := startRecorded(t.Context(), New(revisionKey, WatchSource(watch)))

		synctest.Sleep(24 * time.Hour)
		check.Equal(t, "log", logs.Lines(), nil)
	})
}

func TestOnErrorMayCloseHungWatchAndWaitForItsLastEmit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		subscription, unsubscribe := context.WithCancel(t.Context())
		emitted := make(chan struct{})
		watch := watchFunc(func(ctx context.Context, _ int, emit func(revisionEvent)) error {
			if subscription.Err() != nil { // a later watch
				emit(revisionEvent{Type: Updated, Object: a1})
				return blockUntilDone(ctx)
			}
			<-subscription.Done()
			time.AfterFunc(time.Second, func() { // by then, Watch has returned
				emit(revisionEvent{Type: Updated, Object: b1})
				close(emitted)
			})
			return errClosed
		})
		inf := New(revisionKey, WatchSource(watch))
		inf.Logger = discardLogger
		inf.OnError = func(error) {
			unsubscribe()
			<-emitted
		}

		runInformerFor(t, inf, 7*time.Minute)
		checkStoreContents(t, inf, a1)
	})
}

func TestHungWatchDoesNotHidePanicOfKeyFunction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const hangTime = 10 * time.Minute
		watch := watchFunc(func(_ context.Context, _ int, emit func(revisionEvent)) error {
			emit(revisionEvent{Type: Updated, Object: a1})
			time.Sleep(hangTime)
			return nil
		})
		inf := New(func(revision) string { panic("boom") }, WatchSource(watch))
		var errs []error
		inf.Logger = discardLogger
		inf.OnError = func(err error) { errs = append(errs, err) }

		runInformerFor(t, inf, hangTime+time.Millisecond)
		const want = "watch is ignoring its context, so the cache is stale; canceled by: panic: boom"
		if len(errs) == 0 || !strings.HasPrefix(errs[0].Error(), want) {
			t.Fatalf("errors = %q, want the first to have the prefix %q", errs, want)
		}
		checkRecoveredPanic(t, errs[len(errs)-1], "boom")
	})
}

// Lists and watches alike.

// Reports that went on after a stop would keep the clock of a bubble running, so that
// it could not detect a deadlocked request. An Informer's Sink would hide them.
func TestReportsEndWhenSourceIsCanceled(t *testing.T) {
	list := listFunc(func(context.Context) ([]revision, error) {
		time.Sleep(time.Hour)
		return nil, nil
	})
	watch := watchFunc(func(context.Context, int, func(revisionEvent)) error {
		time.Sleep(time.Hour)
		return nil
	})
	sources := map[string]Source[revision]{"list": ListSource(list), "watch": WatchSource(watch)}
	for name, source := range sources {
		check.Bubble(t, name, func(t *testing.T) {
			source(stopAfter(t, time.Second), strictSink{newRevisionStore(), t})
			check.Equal(t, "time of return", check.Elapsed(), time.Hour)
		})
	}
}

func TestRequestThatPanicsIsNotReportedAsHung(t *testing.T) {
	sources := map[string]Source[revision]{
		"list":  ListSource(func(context.Context) ([]revision, error) { panic("boom") }),
		"watch": WatchSource(watchFunc(func(context.Context, int, func(revisionEvent)) error { panic("boom") })),
	}
	for name, source := range sources {
		check.Bubble(t, name, func(t *testing.T) {
			got := check.PanicValue(func() { source(t.Context(), strictSink{newRevisionStore(), t}) })
			check.Equal(t, "panic value", got, "boom")
			synctest.Sleep(time.Hour) // the sink fails the test at any report
		})
	}
}

// Handlers and stops.

func TestHandlerThatBlocksForAMinuteIsLogged(t *testing.T) {
	wantLogs := map[time.Duration][]string{
		59 * time.Second: nil,
		61 * time.Second: {blockedLine, blockedLine, blockedLine}, // the replay, the update and the resync
		time.Hour:        {blockedLine, blockedLine, blockedLine},
	}
	for delay, want := range wantLogs {
		check.Bubble(t, delay.String(), func(t *testing.T) {
			var logs check.LogRecorder
			inf := newWatchInformer()
			inf.Logger, inf.Resync = logs.Logger(), 20*time.Hour
			sink := inf.start(t.Context())
			sink.Replace([]revision{a1})
			synctest.Wait()

			inf.Notify(func(string) { synctest.Sleep(delay) })
			sink.Update(a2)
			synctest.Sleep(24 * time.Hour)
			check.Equal(t, "log", logs.Lines(), want)
		})
	}
}

// Each replay takes 200ms. An object is deleted during the first.
func TestReplaysThatBlockTheCacheForAMinuteAreLogged(t *testing.T) {
	tests := map[time.Duration]struct { // by the interval between new handlers
		wantLen int
		wantLog []string
	}{
		160 * time.Millisecond: {wantLen: 200, wantLog: []string{blockedLine}},
		250 * time.Millisecond: {wantLen: 199},
	}
	for interval, tt := range tests {
		check.Bubble(t, interval.String(), func(t *testing.T) {
			var logs check.LogRecorder
			inf := newWatchInformer()
			inf.Logger = logs.Logger()
			sink := inf.start(t.Context())
			objs := users(1)[:200]
			sink.Replace(objs)
			synctest.Wait()

			time.AfterFunc(100*time.Millisecond, func() { sink.Delete(objs[0]) })
			slow := revisionHandler{OnAdd: func(string, revision, bool) { time.Sleep(time.Millisecond) }}
			for check.Elapsed() < 61*time.Second {
				remove := inf.AddHandler(slow)
				time.AfterFunc(10*time.Second, remove)
				synctest.Sleep(interval)
			}
			check.Equal(t, "Len()", inf.Len(), tt.wantLen)
			check.Equal(t, "log", logs.Lines(), tt.wantLog)

			synctest.Sleep(time.Hour)
			check.Equal(t, "Len() an hour after the last handler", inf.Len(), 199)
			check.Equal(t, "log an hour after the last handler", logs.Lines(), tt.wantLog)
		})
	}
}

func TestHandlerThatPanicsIsNotLoggedAsBlocking(t *testing.T) {
	handlers := map[string]revisionHandler{
		"in its replay": {OnAdd: func(string, revision, bool) { panic("boom") }},
		"in a change":   {OnUpdate: func(string, revision, revision) { panic("boom") }},
	}
	for name, h := range handlers {
		check.Bubble(t, name, func(t *testing.T) {
			var logs check.LogRecorder
			inf := newWatchInformer()
			inf.Logger = logs.Logger()
			sink := inf.start(t.Context())
			sink.Replace([]revision{a1})
			synctest.Wait()

			inf.AddHandler(h)
			sink.Update(a2)
			synctest.Sleep(time.Hour)
			checkLoggedPanic(t, &logs, "boom")
		})
	}
}

func TestStopThatWaitsAMinuteForSourceIsLogged(t *testing.T) {
	wantLogs := map[time.Duration][]string{
		59 * time.Second: nil,
		61 * time.Second: {slowStopLine},
		time.Hour:        {slowStopLine},
	}
	for delay, want := range wantLogs {
		check.Bubble(t, delay.String(), func(t *testing.T) {
			watch := watchFunc(func(ctx context.Context, _ int, _ func(revisionEvent)) error {
				<-ctx.Done()
				time.Sleep(delay)
				return ctx.Err()
			})
			logs, _ := startRecorded(stopAfter(t, 90*time.Second), New(revisionKey, WatchSource(watch)))

			synctest.Sleep(24 * time.Hour)
			check.Equal(t, "log", logs.Lines(), want)
		})
	}
}

// Helpers.

// startRecorded calls inf.Run in a new goroutine. It returns the log, and the number
// of calls to OnError.
func startRecorded(ctx context.Context, inf *revisionInformer) (*check.LogRecorder, *atomic.Int64) {
	logs, failures := new(check.LogRecorder), new(atomic.Int64)
	inf.Logger = logs.Logger()
	inf.OnError = func(error) { failures.Add(1) }
	go inf.Run(ctx)
	return logs, failures
}

// A listFunc is a ListerWatcher whose watches work, but bring no changes.
type listFunc func(context.Context) ([]revision, error)

func (f listFunc) List(ctx context.Context) ([]revision, int, error) {
	objs, err := f(ctx)
	return objs, 1, err
}

func (listFunc) Watch(ctx context.Context, _ int, emit func(revisionEvent)) error {
	emit(revisionEvent{Type: Bookmark})
	return blockUntilDone(ctx)
}
