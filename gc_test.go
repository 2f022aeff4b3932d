package typedqueue

import (
	"context"
	"errors"
	"runtime"
	"testing"
	"testing/synctest"
	"time"
	"weak"
)

// Nothing in the package has to be emptied or shut down to be garbage collected.
func TestAbandonedValuesAreGarbageCollected(t *testing.T) {
	keyFunc := func(obj string) string { return obj }

	runInBubble(t, "Queue with an attempt in flight", func(t *testing.T) {
		q := new(Queue[string])
		q.AddAll("a", "b")
		q.Get()
		checkGarbageCollected(t, weak.Make(q))
	})

	runInBubble(t, "RateLimitingQueue after a run", func(t *testing.T) {
		q := new(RateLimitingQueue[string])
		q.Add("a")
		r := Runner[string]{
			Queue:   q,
			Process: func(context.Context, string) error { return RequeueAfter(time.Hour) },
		}
		if err := r.RunUntilIdle(t.Context()); err != nil {
			t.Fatalf("RunUntilIdle() = %v, want nil", err)
		}
		checkGarbageCollected(t, weak.Make(q))
	})

	runInBubble(t, "FIFO with a key in backoff", func(t *testing.T) {
		q := NewFIFO(keyFunc)
		q.Add("a")
		err := q.Pop(t.Context(), func(string, string, bool) error { return errTest })
		if !errors.Is(err, errTest) {
			t.Fatalf("Pop() = %v, want %v", err, errTest)
		}
		checkGarbageCollected(t, weak.Make(q))
	})

	runInBubble(t, "DeltaFIFO", func(t *testing.T) {
		q := NewDeltaFIFO(keyFunc)
		q.Add("a")
		checkGarbageCollected(t, weak.Make(q))
	})

	runInBubble(t, "Store with an Index", func(t *testing.T) {
		s := NewStore(keyFunc)
		NewIndex(s, func(obj string) []int { return []int{len(obj)} })
		s.Add("a")
		checkGarbageCollected(t, weak.Make(s))
	})

	runInBubble(t, "Informer after a run", func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		informer := NewInformer(keyFunc, func(_ context.Context, sink Sink[string]) error {
			sink.Replace([]string{"a"})
			cancel()
			return nil
		})
		if err := informer.Run(ctx); !errors.Is(err, context.Canceled) {
			t.Fatalf("Run() = %v, want %v", err, context.Canceled)
		}
		checkGarbageCollected(t, weak.Make(informer))
	})
}

// checkGarbageCollected reports an error if the target of ref stays reachable.
func checkGarbageCollected[T any](t *testing.T, ref weak.Pointer[T]) {
	t.Helper()
	const maxCycles = 10
	for range maxCycles {
		synctest.Wait()
		runtime.GC()
		if ref.Value() == nil {
			return
		}
	}
	t.Errorf("value is still reachable after %d garbage collections", maxCycles)
}
