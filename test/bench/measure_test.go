package bench

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp/cmpopts"
)

// The number of items in one pass of a workload.
const (
	benchItems = 100_000
	testItems  = 200
)

const itemPrefix = "default/item-"

// anyOrder makes cmp.Diff ignore the order of items.
var anyOrder = cmpopts.SortSlices(strings.Compare)

// makeItems returns n distinct strings, numbered from zero after itemPrefix.
func makeItems(n int) []string {
	items := make([]string, n)
	for i := range items {
		items[i] = fmt.Sprintf("%s%06d", itemPrefix, i)
	}
	return items
}

// compare runs bench as a sub-benchmark for each implementation. The order is
// random, so that none of them always inherits a cold or a warm process.
func compare[T any](b *testing.B, impls map[string]T, bench func(*testing.B, T)) {
	names := slices.Collect(maps.Keys(impls))
	rand.Shuffle(len(names), func(i, j int) {
		names[i], names[j] = names[j], names[i]
	})
	for _, name := range names {
		b.Run("impl="+name, func(b *testing.B) { bench(b, impls[name]) })
	}
}

// measure repeatedly calls pass, which must handle benchItems items, and
// reports CPU time and elapsed time per item. The CPU time is that of the whole
// process, so it includes background goroutines and the garbage collector.
func measure(b *testing.B, pass func()) {
	runtime.GC() // Don't charge pass for the setup's garbage.

	start := cpuTime(b)
	for b.Loop() {
		pass()
	}
	used := cpuTime(b) - start

	items := float64(b.N) * benchItems
	b.ReportMetric(float64(used.Nanoseconds())/items, "cpu-ns/item")
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/items, "wall-ns/item")
}

// must panics if err is not nil. No call in these workloads should fail.
func must(err error) {
	if err != nil {
		panic(err)
	}
}
