//go:build unix

package bench

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
)

// The producers here sleep between items. One that spun would keep its core from
// the worker that it has just woken, and so measure the Go scheduler.
const (
	addInterval = time.Millisecond
	pacedItems  = 400
)

func BenchmarkLatency(b *testing.B) {
	items := makeItems(pacedItems)

	b.Run("AddToGet", func(b *testing.B) {
		compare(b, queuePools, func(b *testing.B, newPool newPoolFunc) {
			measureLatency(b, func() []time.Duration { return lateness(newPool, items, 0) })
		})
	})

	b.Run("Deadline", func(b *testing.B) {
		compare(b, queuePools, func(b *testing.B, newPool newPoolFunc) {
			measureLatency(b, func() []time.Duration { return lateness(newPool, items, 10*time.Millisecond) })
		})
	})
}

// lateness adds an item every addInterval, and returns how long after it was due
// each reached a worker. The delays are between minDelay and twice that, in the
// same sequence on every call.
func lateness(newPool newPoolFunc, items []string, minDelay time.Duration) []time.Duration {
	due := make([]time.Time, len(items))
	late := make([]time.Duration, len(items))

	var remaining sync.WaitGroup
	remaining.Add(len(items))
	p := newPool(defaultWorkers, func(_ context.Context, item string) error {
		now := time.Now()
		i := itemNumber(item)
		late[i] = now.Sub(due[i])
		remaining.Done()
		return nil
	})
	defer p.stop()

	p.start()
	random := rand.New(rand.NewPCG(1, 1))
	for i, item := range items {
		time.Sleep(addInterval)
		delay := time.Duration(float64(minDelay) * (1 + random.Float64()))
		due[i] = time.Now().Add(delay)
		if delay == 0 {
			p.add(item)
		} else {
			p.addAfter(item, delay)
		}
	}
	remaining.Wait()
	return late
}

// The other configurations of RealFIFO block writers, as client-go's DeltaFIFO does.
var writerFIFOs = map[string]newFIFOFunc{
	"typedqueue":      newTypedDeltaFIFO,
	"client-go":       newClientGoDeltaFIFO,
	"RealFIFO-atomic": newAtomicRealFIFO,
}

func BenchmarkSlowConsumer(b *testing.B) {
	pods := makePods(pacedItems/2, 0)
	compare(b, writerFIFOs, func(b *testing.B, newFIFO newFIFOFunc) {
		measureLatency(b, func() []time.Duration { return timeWrites(newFIFO, pods) })
	})
}

// timeWrites adds a pod every addInterval, while a consumer takes twice as long
// for each. It returns the duration of each call to add.
func timeWrites(newFIFO newFIFOFunc, pods []*pod) []time.Duration {
	var written atomic.Bool
	pending := len(pods)
	q := newFIFO(func(*pod, bool) {
		if !written.Load() {
			time.Sleep(2 * addInterval)
		}
		pending--
	})

	var consumer sync.WaitGroup
	consumer.Go(func() {
		for pending > 0 {
			q.pop()
		}
	})

	calls := make([]time.Duration, len(pods))
	for i, p := range pods {
		time.Sleep(addInterval)
		start := time.Now()
		q.add(p)
		calls[i] = time.Since(start)
	}
	written.Store(true)
	consumer.Wait()
	return calls
}

func TestLatenessIsZeroInVirtualTime(t *testing.T) {
	items := makeItems(testItems)
	for name, newPool := range queuePools {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				want := make([]time.Duration, len(items))
				for _, minDelay := range []time.Duration{0, time.Second} {
					if diff := cmp.Diff(want, lateness(newPool, items, minDelay)); diff != "" {
						t.Errorf("lateness with a delay of %v (-want +got):\n%s", minDelay, diff)
					}
				}
			})
		})
	}
}
