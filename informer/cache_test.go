package informer

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"example.com/typedqueue/internal/check"
)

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
