package informer

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"example.com/typedqueue/internal/check"
)

func TestAllIteratesOverSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := newWatchInformer()
		sink := inf.start(t.Context())
		sink.Replace(users(1))
		synctest.Wait()

		seen := newRevisionStore()
		for _, obj := range inf.All() {
			seen.Add(obj)
			if seen.Len() == 1 {
				sink.Replace([]revision{c1})
				synctest.Wait()
			}
		}
		checkStoreContents(t, seen, users(1)...)
	})
}

func TestWaitForEndsWithConditionOrContextOrRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := newWatchInformer()
		sink := inf.start(stopAfter(t, time.Hour))
		sink.Replace([]revision{a1})
		time.AfterFunc(time.Second, func() { sink.Update(a2) })
		waitForVersion := func(ctx context.Context, version int) error {
			return inf.WaitFor(ctx, "a", func(r revision, _ bool) bool { return r.Version >= version })
		}

		check.ErrorIs(t, "WaitFor(a2)", waitForVersion(t.Context(), 2), nil)
		check.Equal(t, "time of the update", check.Elapsed(), time.Second)

		check.ErrorIs(t, "WaitFor(a3) with a timeout", waitForVersion(stopAfter(t, time.Minute), 3), context.DeadlineExceeded)
		check.Equal(t, "time of the timeout", check.Elapsed(), time.Second+time.Minute)

		check.ErrorIs(t, "WaitFor(a3) as Run ends", waitForVersion(t.Context(), 3), errStopped)
		check.ErrorIs(t, "WaitFor(a3) after Run", waitForVersion(t.Context(), 3), errStopped)
		check.ErrorIs(t, "WaitFor(a2) after Run", waitForVersion(t.Context(), 2), nil)
		check.Equal(t, "end of Run", check.Elapsed(), time.Hour)
	})
}

func TestWaitForDoesNotWaitForLateHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := newWatchInformer()
		inf.start(stopAfter(t, time.Hour)).Replace([]revision{a1})
		synctest.Wait()
		recordEvents(inf, time.Minute)

		exists := func(_ revision, ok bool) bool { return ok }
		check.ErrorIs(t, "WaitFor()", inf.WaitFor(t.Context(), "a", exists), nil)
		check.Equal(t, "time of return", check.Elapsed(), 0)
		<-inf.result
	})
}

func TestWaitForDoesNotJudgeCacheBeforeInitialSync(t *testing.T) {
	isGone := func(_ string, exists bool) bool { return !exists }
	tests := map[string]struct {
		key             string
		runFor, timeout time.Duration
		want            error
		wantAt          time.Duration
	}{
		"object is gone":  {key: "b", runFor: time.Hour, timeout: time.Hour, wantAt: time.Minute},
		"object exists":   {key: "a", runFor: time.Hour, timeout: 2 * time.Hour, want: errStopped, wantAt: time.Hour},
		"Run ends first":  {key: "b", runFor: time.Second, timeout: time.Hour, want: errStopped, wantAt: time.Second},
		"wait ends first": {key: "b", runFor: time.Hour, timeout: time.Second, want: context.DeadlineExceeded, wantAt: time.Second},
	}
	for name, tt := range tests {
		check.Bubble(t, name, func(t *testing.T) {
			inf := informerListingAfter(time.Minute, "a")
			go inf.Run(stopAfter(t, tt.runFor))

			check.ErrorIs(t, "WaitFor()", inf.WaitFor(stopAfter(t, tt.timeout), tt.key, isGone), tt.want)
			check.Equal(t, "time of return", check.Elapsed(), tt.wantAt)
		})
	}
}
