package typedqueue

import (
	"maps"
	"math"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"example.com/typedqueue/internal/check"
)

func TestIndexReturnsNilForAbsentValue(t *testing.T) {
	index := NewIndex(NewStore(articleID), articleTags)
	check.Equal(t, "Get()", index.Get("absent"), nil)
	check.Equal(t, "Keys()", index.Keys("absent"), nil)
}

func TestIndexAgreesWithLinearScan(t *testing.T) {
	tags := rapid.SliceOfN(rapid.SampledFrom([]string{"go", "sql", "web"}), 0, 3)
	const numIDs = 4
	articles := rapid.Custom(func(t *rapid.T) *article {
		return newArticle(rapid.IntRange(1, numIDs).Draw(t, "id"), tags.Draw(t, "tags")...)
	})

	rapid.Check(t, func(t *rapid.T) {
		model := make(map[int]*article)
		s := NewStore(articleID)
		oldest := NewIndex(s, articleTags)
		newest := oldest

		t.Repeat(map[string]func(*rapid.T){
			"Add": func(t *rapid.T) {
				a := articles.Draw(t, "article")
				s.Add(a)
				model[a.ID] = a
			},
			"Delete": func(t *rapid.T) {
				a := articles.Draw(t, "article")
				s.Delete(a)
				delete(model, a.ID)
			},
			"Replace": func(t *rapid.T) {
				list := rapid.SliceOfN(articles, 0, numIDs).Draw(t, "list")
				s.Replace(list)
				clear(model)
				for _, a := range list {
					model[a.ID] = a
				}
			},
			"NewIndex": func(*rapid.T) {
				newest = NewIndex(s, articleTags)
			},
			"": func(t *rapid.T) { // runs after every action
				if diff := cmp.Diff(model, maps.Collect(s.All())); diff != "" {
					t.Fatalf("Store mismatch (-want +got):\n%s", diff)
				}

				if got := s.Len(); got != len(model) {
					t.Fatalf("Len() = %d, want %d", got, len(model))
				}
				for id := range numIDs + 1 {
					if got, _ := s.Get(id); got != model[id] {
						t.Fatalf("Get(%d) = %v, want %v", id, got, model[id])
					}
				}

				want := make(map[string][]int)
				for _, id := range slices.Sorted(maps.Keys(model)) {
					for tag := range SetOf(model[id].Tags...) {
						want[tag] = append(want[tag], id)
					}
				}
				checkTagIndex(t, oldest, want)
				checkTagIndex(t, newest, want)
			},
		})
	})
}

func TestIndexToleratesObjectsModifiedInPlace(t *testing.T) {
	s := NewStore(articleID)
	createdBefore := NewIndex(s, articleTags)
	first := newArticle(1, "old")
	second := newArticle(2, "old")
	s.Add(first)
	s.Add(second)
	createdAfter := NewIndex(s, articleTags)

	first.Tags[0] = "new"
	second.Tags[0] = "new"
	s.Update(first)
	s.Delete(second)

	checkTagIndex(t, createdBefore, map[string][]int{"new": {1}})
	checkTagIndex(t, createdAfter, map[string][]int{"new": {1}})
}

func TestIndexFuncFailureChangesNothing(t *testing.T) {
	brokenFuncs := map[string]func(*article) []any{
		"panic":      func(*article) []any { panic("boom") },
		"NaN":        func(*article) []any { return []any{"valid", math.NaN()} },
		"unhashable": func(*article) []any { return []any{"valid", []int{}} },
	}
	for name, broken := range brokenFuncs {
		t.Run(name, func(t *testing.T) {
			s := NewStore(articleID)
			healthy := NewIndex(s, articleTags)
			fragile := NewIndex(s, func(a *article) []any {
				if slices.Contains(a.Tags, "bad") {
					return broken(a)
				}
				return []any{a.ID}
			})
			s.Add(newArticle(1, "go"))

			calls := map[string]func(){
				"Add":      func() { s.Add(newArticle(2, "bad")) },
				"Update":   func() { s.Update(newArticle(1, "bad")) },
				"Replace":  func() { s.Replace([]*article{newArticle(2), newArticle(3, "bad")}) },
				"NewIndex": func() { NewIndex(s, broken) },
			}
			for name, call := range calls {
				if check.PanicValue(call) == nil {
					t.Errorf("%s did not panic", name)
				}
				check.Equal(t, "List() after "+name, s.List(), []*article{newArticle(1, "go")})
				check.Equal(t, "Values() after "+name, fragile.Values(), []any{1})
				checkTagIndex(t, healthy, map[string][]int{"go": {1}})
			}

			s.Update(newArticle(1, "sql"))
			checkTagIndex(t, healthy, map[string][]int{"sql": {1}})
		})
	}
}

// The first index has already made a bucket for the object when the second one
// panics.
func TestIndexFuncPanicLeavesNoValueInOtherIndex(t *testing.T) {
	s := NewStore(articleID)
	byTag := NewIndex(s, articleTags)
	NewIndex(s, func(a *article) []int {
		if len(a.Tags) > 1 {
			panic("boom")
		}
		return nil
	})
	s.Add(newArticle(1, "go"))

	update := func() { s.Update(newArticle(1, "go", "sql", "sql")) }
	check.Equal(t, "panic value", check.PanicValue(update), "boom")
	check.Equal(t, "Values()", byTag.Values(), []string{"go"})
	check.Equal(t, "Get()", byTag.Get("go"), []*article{newArticle(1, "go")})
}

func TestIndexUpdateWithUnchangedValuesDoesNotAllocate(t *testing.T) {
	values := numberedItems(16_000)
	s := newRevisionStore(a1)
	index := NewIndex(s, func(revision) []int { return values })
	check.Equal(t, "allocations", testing.AllocsPerRun(10, func() { s.Update(a2) }), 0)
	check.Equal(t, "Get(1)", index.Get(1), []revision{a2})
}

func TestStoreAndIndexShrinkWhenNearlyEmpty(t *testing.T) {
	const (
		objects  = 50_000
		maxBytes = 256 << 10
	)

	indexFuncs := map[string]func(int) []int{
		"no values": func(obj int) []int {
			if obj == 0 {
				return []int{0}
			}
			return nil
		},
		"one value for all objects": func(int) []int { return []int{0} },
		"one value per object":      func(obj int) []int { return []int{obj} },
		"many values for one object": func(obj int) []int {
			if obj == 1 {
				return numberedItems(50_000)
			}
			return []int{0}
		},
	}
	for name, indexFunc := range indexFuncs {
		t.Run(name, func(t *testing.T) {
			s := NewStore(selfKey[int])
			index := NewIndex(s, indexFunc)
			before := liveHeapBytes()
			for i := range objects {
				s.Add(i)
			}
			for i := 1; i < objects; i++ {
				s.Delete(i)
			}

			if got := liveHeapBytes() - before; got > maxBytes {
				t.Errorf("Store retains %d bytes, want at most %d", got, maxBytes)
			}
			check.Equal(t, "List()", s.List(), []int{0})
			check.Equal(t, "Values()", index.Values(), []int{0})
			check.Equal(t, "Keys(0)", index.Keys(0), []int{0})
		})
	}
}

// Helpers.

// An article is an object with any number of index values.
type article struct {
	ID   int
	Tags []string
}

func newArticle(id int, tags ...string) *article { return &article{ID: id, Tags: tags} }
func articleID(a *article) int                   { return a.ID }
func articleTags(a *article) []string            { return a.Tags }

// checkTagIndex stops the test unless index maps exactly the tags in want to
// the given IDs, which must be sorted.
func checkTagIndex(t rapid.TB, index *Index[string, int, *article], want map[string][]int) {
	t.Helper()
	fromKeys := make(map[string][]int)
	fromGet := make(map[string][]int)
	for _, tag := range index.Values() {
		fromKeys[tag] = slices.Sorted(slices.Values(index.Keys(tag)))
		for _, a := range index.Get(tag) {
			fromGet[tag] = append(fromGet[tag], a.ID)
		}
		slices.Sort(fromGet[tag])
	}

	if diff := cmp.Diff(want, fromKeys); diff != "" {
		t.Fatalf("Index.Keys mismatch (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff(want, fromGet); diff != "" {
		t.Fatalf("Index.Get mismatch (-want +got):\n%s", diff)
	}
}
