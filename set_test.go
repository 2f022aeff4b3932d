package typedqueue

import (
	"math"
	"slices"
	"testing"
)

// See also TestPropertySetMatchesMap.

func TestSetOfCollapsesDuplicates(t *testing.T) {
	checkEqual(t, "SetOf(a, b, a)", SetOf("a", "b", "a"), Set[string]{"a": {}, "b": {}})
}

func TestNilSetIsEmptyAndReadOnly(t *testing.T) {
	var s Set[string]
	checkEqual(t, "Len()", s.Len(), 0)
	if s.Contains("a") {
		t.Error("Contains(a) = true, want false")
	}
	if s.Delete("a") {
		t.Error("Delete(a) = true, want false")
	}
	checkEqual(t, "All()", slices.Collect(s.All()), nil)
	checkPanics(t, "nil Set", func() { s.Insert("a") })
}

func TestSetAllowsDeleteDuringIteration(t *testing.T) {
	s := SetOf(1, 2, 3, 4)
	for item := range s.All() {
		if item%2 == 0 {
			s.Delete(item)
		}
	}
	checkEqual(t, "set", s, SetOf(1, 3))
}

func TestSetRejectsInvalidItems(t *testing.T) {
	checkPanics(t, "NaN", func() { SetOf(math.NaN()) })

	s := SetOf[any]("a")
	checkPanics(t, "NaN", func() { s.Insert(math.NaN()) })
	checkPanics(t, "NaN", func() { s.Insert([2]float64{0, math.NaN()}) })
	if panicValue(func() { s.Insert([]int{1}) }) == nil {
		t.Error("Insert of an unhashable item did not panic")
	}
	checkEqual(t, "set after the panics", s, SetOf[any]("a"))
}
