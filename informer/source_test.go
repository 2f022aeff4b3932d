package informer

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"example.com/typedqueue"
	"example.com/typedqueue/internal/check"
)

var (
	_ Sink[int] = (*typedqueue.Store[int, int])(nil)
	_ Sink[int] = (*typedqueue.FIFO[int, int])(nil)
	_ Sink[int] = (*typedqueue.DeltaFIFO[int, int])(nil)
)

func TestListSourceDiscardsPartialList(t *testing.T) {
	source := ListSource(func(context.Context) ([]revision, error) {
		return []revision{a2}, errTest
	})
	s := newRevisionStore(a1, b1)
	check.ErrorIs(t, "source()", source(t.Context(), s), errTest)
	checkStoreContents(t, s, a1, b1)
}

// This is the remedy that Source prescribes for a watch that goes silent.
func TestSourceThatEndsItsWatchIsCalledAgainWithoutFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bounded := sourceCall{lists: true, watchTime: 10 * time.Minute}
		trace := traceSource(t, bounded, bounded)

		check.Equal(t, "delays", trace.delays, []time.Duration{time.Hour, time.Hour})
		check.Equal(t, "calls to OnError", len(trace.errs), 0)
		check.Equal(t, "log", trace.log, nil)
	})
}
