package check

import "runtime"

// LiveHeapBytes returns the size of the heap after a garbage collection.
func LiveHeapBytes() int {
	runtime.GC()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc)
}

// MemoryStaysLevel passes many keys through a container that always has a
// backlog, and reports an error if the heap grows. In a busy program a container may
// never be empty, so it must not wait for that to free memory.
func MemoryStaysLevel(t TB, add func(key int), remove func(oldest int)) {
	t.Helper()
	const backlog, numKeys = 100, 100_000
	const maxBytes = 100_000 // a byte per key, to allow for noise
	for key := range backlog {
		add(key)
	}
	before := LiveHeapBytes()

	for oldest := range numKeys {
		add(oldest + backlog)
		remove(oldest)
	}
	if got := LiveHeapBytes() - before; got > maxBytes {
		t.Errorf("the heap grew by %d bytes over %d keys, want at most %d", got, numKeys, maxBytes)
	}
	runtime.KeepAlive(add) // or the container would be collected, along with any leak
}

// AllocatedBytes returns the number of bytes that the program allocates while f runs.
func AllocatedBytes(f func()) int {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return int(after.TotalAlloc - before.TotalAlloc)
}
