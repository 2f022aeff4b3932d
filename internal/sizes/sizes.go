// Package sizes generates workloads of every order of magnitude, and its tests check
// the basic rules of package typedqueue with them.
//
// The properties of that package use a few keys and whole seconds, so that calls
// collide. But code that saves time or memory often changes course at a threshold,
// so these grow a value to thousands of entries, shrink it, and go on using it.
package sizes

import (
	"math"
	"math/rand/v2"

	"pgregory.net/rapid"
)

// Any generates a size of up to 5,000. Each order of magnitude is about as likely
// as the next.
var Any = rapid.Custom(func(t *rapid.T) int {
	limit := rapid.SampledFrom([]int{10, 5000, 40, 150, 600, 2500}).Draw(t, "limit")
	return limit - rapid.IntRange(0, limit).Draw(t, "less") // which is usually little
})

// A Workload is a series of phases, in which a value grows and shrinks by turns.
//
// Rapid draws the sizes and a seed, from which the individual calls follow. It would
// take too long to draw and shrink thousands of them.
type Workload struct {
	*rand.Rand

	// Sizes holds the size at the end of each phase.
	Sizes []int

	noise int // the percentage of calls that go against the trend, or sideways
	churn int // the number of entries that pass through at a small size
}

// Draw draws a Workload.
func Draw(t *rapid.T) Workload {
	w := Workload{
		Rand:  rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0)),
		noise: rapid.SampledFrom([]int{20, 0, 2}).Draw(t, "noise"),
	}
	for _, peak := range rapid.SliceOfN(Any, 1, 3).Draw(t, "peaks") {
		divisor := rapid.SampledFrom([]int{math.MaxInt, 100, 10, 3}).Draw(t, "divisor")
		w.Sizes = append(w.Sizes, peak, peak/divisor)
	}
	w.Sizes = append(w.Sizes, 5)

	if rapid.IntRange(0, 30).Draw(t, "age") == 30 {
		w.churn = 1 << 16 // enough to overflow a small counter
	}
	return w
}

// Noisy reports whether the next call should be out of the ordinary.
func (w Workload) Noisy() bool {
	return w.IntN(100) < w.noise
}

// A Subject is a value under test, together with what it should hold. Each method
// makes some calls, and checks their results.
type Subject interface {
	Len() int // the number of entries that it should have
	Grow()    // adds an entry
	Shrink()  // removes an entry, of which there is at least one
	Disturb() // does something else to the entries, of which there is at least one
	Verify()  // checks all the entries, at the end of a phase
}

// Run takes s through the phases, and then empties it.
func (w Workload) Run(s Subject) {
	for _, size := range w.Sizes {
		w.resize(s, size)
		s.Verify()
	}
	for range w.churn {
		s.Grow()
		s.Shrink()
	}
	w.resize(s, 0)
	s.Verify()
}

func (w Workload) resize(s Subject, size int) {
	for s.Len() != size {
		for s.Len() > 0 && w.Noisy() {
			s.Disturb()
		}

		grow := s.Len() < size
		if w.Noisy() {
			grow = !grow
		}
		if grow || s.Len() == 0 {
			s.Grow()
		} else {
			s.Shrink()
		}
	}
}
