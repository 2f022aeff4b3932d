package typedqueue

import "slices"

// A topN selects the n values that sort first, in O(n) memory. It collects 2n
// values, drops the worse half, and repeats. Unlike a Heap, it does no ordering
// work while all the values fit.
type topN[E any] struct {
	n       int
	cmp     func(a, b E) int
	kept    []E
	trimmed bool // kept[:n] is sorted
}

func newTopN[E any](n int, cmp func(a, b E) int) *topN[E] {
	return &topN[E]{n: n, cmp: cmp}
}

func (t *topN[E]) add(v E) {
	if t.trimmed && t.cmp(v, t.kept[t.n-1]) >= 0 {
		return
	}
	t.kept = append(t.kept, v)
	if len(t.kept)/2 == t.n {
		t.kept = t.sorted()
		t.trimmed = true
	}
}

// sorted returns the selected values in order.
func (t *topN[E]) sorted() []E {
	slices.SortFunc(t.kept, t.cmp)
	return t.kept[:min(t.n, len(t.kept))]
}
