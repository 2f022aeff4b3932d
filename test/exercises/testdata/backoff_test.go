// This is a solution to the exercise "Backoff, in virtual time".

package typedqueue_test

import (
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"example.com/typedqueue"
	"example.com/typedqueue/internal/trace"
)

func TestEachItemHasItsOwnBackoff(t *testing.T) {
	const base, limit = time.Second, 4 * time.Second
	anyItem := rapid.SampledFrom([]string{"a", "b", "c"})

	trace.Check(t, func(t *rapid.T) {
		var q typedqueue.RateLimitingQueue[string]
		q.Limiter = typedqueue.NewItemExponentialFailureRateLimiter[string](base, limit)
		defer q.ShutDown()
		lastBackoff := make(map[string]time.Duration) // the model

		t.Repeat(map[string]func(*rapid.T){
			"AddRateLimited": func(t *rapid.T) {
				item := anyItem.Draw(t, "item")
				trace.Logf(t, "q.AddRateLimited(%v)", item)
				q.AddRateLimited(item)

				want := base
				if last, ok := lastBackoff[item]; ok {
					want = min(2*last, limit)
				}
				lastBackoff[item] = want

				synctest.Sleep(want - time.Nanosecond)
				if q.Len() != 0 {
					t.Fatalf("the item is ready before %v", want)
				}

				synctest.Sleep(time.Nanosecond)
				if q.Len() != 1 {
					t.Fatalf("the item is not ready after %v", want)
				}

				trace.Logf(t, "q.Get(); q.Done(%v)", item)
				q.Get()
				q.Done(item)
			},
			"Forget": func(t *rapid.T) {
				item := anyItem.Draw(t, "item")
				trace.Logf(t, "q.Forget(%v)", item)
				q.Forget(item)
				delete(lastBackoff, item)
			},
		})
	})
}
