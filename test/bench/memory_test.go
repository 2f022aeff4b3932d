package bench

import (
	"runtime"
	"testing"
)

const memoryItems = 1_000_000

func BenchmarkMemory(b *testing.B) {
	items := makeItems(memoryItems)

	b.Run("Ready", func(b *testing.B) {
		compare(b, queues, func(b *testing.B, newQueue func() queue) {
			measureMemory(b, func() queue {
				q := newQueue()
				addAll(q, items)
				return q
			})
		})
	})

	b.Run("Scheduled", func(b *testing.B) {
		compare(b, delayingQueues, func(b *testing.B, newQueue func() delayingQueue) {
			measureMemory(b, func() queue {
				q := newQueue()
				scheduleAll(q, items)
				return q
			})
		})
	})
}

// measureMemory reports the live heap per item of the queue that fill returns,
// which must hold memoryItems items.
func measureMemory(b *testing.B, fill func() queue) {
	baseline := liveHeap()
	queueSize := func() int64 {
		q := fill()
		defer q.ShutDown()
		return liveHeap() - baseline
	}

	var total int64
	for b.Loop() {
		total += queueSize()
		waitForRelease(b, baseline)
	}
	b.ReportMetric(float64(total)/float64(b.N)/memoryItems, "B/item")
}

// waitForRelease collects garbage until the live heap is back near baseline.
// Goroutines and timers can keep a queue alive for a moment after ShutDown,
// which would distort the next measurement.
func waitForRelease(b *testing.B, baseline int64) {
	const (
		tolerance      = 100 << 10 // bytes
		maxCollections = 100
	)
	for range maxCollections {
		if liveHeap() <= baseline+tolerance {
			return
		}
	}
	b.Fatalf("%d bytes are still live after ShutDown", liveHeap()-baseline)
}

// liveHeap collects garbage and returns the size of what remains, in bytes.
func liveHeap() int64 {
	runtime.GC()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}
