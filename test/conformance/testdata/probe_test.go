package typedqueue

import (
	"testing"
	"testing/synctest"
)

// TestProbe passes one item through a queue. Every mutant must make it fail.
func TestProbe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q Queue[string]
		defer q.ShutDown()
		go func() {
			item, _ := q.Get()
			q.Done(item)
		}()
		synctest.Wait()

		q.Add("a")
		synctest.Wait()

		if got := q.Len(); got != 0 {
			t.Errorf("Len() = %d, want 0", got)
		}
	})
}
