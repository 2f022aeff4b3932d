package sizes

import (
	"maps"
	"slices"
	"strconv"
	"testing"

	"pgregory.net/rapid"

	"example.com/typedqueue"
	"example.com/typedqueue/internal/check"
)

// The highest priority is first, its groups take turns, and each group is first in, first
// out, however many there are of each, and however often items move between them.
func TestPropertyFairOrderOfAnySizeTakesTurns(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := &fairSubject{
			t:          t,
			w:          Draw(t),
			groups:     check.Groups(),
			priorities: check.Priorities(),
			buckets:    make(map[int]bucket),
			ready:      make(map[bucket][]int),
			turns:      make(map[int][]string),
		}
		for i := range Any.Draw(t, "further groups") {
			s.groups = append(s.groups, "tenant-"+strconv.Itoa(i))
		}
		for i := range Any.Draw(t, "ten times the further priorities") / 10 {
			s.priorities = append(s.priorities, 1000+i)
		}
		s.groups, s.priorities = some(s.w, s.groups), some(s.w, s.priorities)

		s.o.GroupBy = func(item int) string { return s.buckets[item].group }
		s.o.Priority = func(item int) int { return s.buckets[item].priority }
		s.w.Run(s)
	})
}

// some returns a random part of s, which may be of any size but is not empty.
func some[E any](w Workload, s []E) []E {
	w.Shuffle(len(s), func(i, j int) { s[i], s[j] = s[j], s[i] })
	return s[:magnitude(w, len(s))]
}

type bucket struct {
	group    string
	priority int
}

type fairSubject struct {
	t *rapid.T
	w Workload
	o typedqueue.FairOrder[int]

	groups     []string
	priorities []int
	items      counter

	buckets map[int]bucket   // of each item that is present
	ready   map[bucket][]int // oldest first
	turns   map[int][]string // the groups of each priority, next first
}

func (s *fairSubject) Len() int { return len(s.buckets) }
func (s *fairSubject) Verify()  { requireSame(s.t, "Len()", s.o.Len(), s.Len()) }

func (s *fairSubject) Grow() {
	item := s.items.next()
	s.insert(item, s.anyBucket())
	s.o.Push(item)
}

func (s *fairSubject) Shrink() {
	priority := slices.Max(slices.Collect(maps.Keys(s.turns)))
	group := s.turns[priority][0]
	item := s.ready[bucket{group: group, priority: priority}][0]
	requireSame(s.t, "Peek()", s.o.Peek(), item)
	requireSame(s.t, "Pop()", s.o.Pop(), item)

	s.turns[priority] = append(s.turns[priority][1:], group)
	s.remove(item)
}

// Disturb deletes an item, or pushes it again and touches it. It may have moved, and may
// then move back.
func (s *fairSubject) Disturb() {
	item := 1 + s.w.IntN(int(s.items))
	original, present := s.buckets[item]
	if !present || s.w.IntN(4) == 0 {
		s.o.Delete(item)
		if present {
			s.remove(item)
		}
		return
	}
	s.o.Push(item) // does nothing
	s.move(item, pick(s.w, original, s.anyBucket()))
	if s.w.IntN(2) == 0 {
		s.move(item, original)
	}
}

func (s *fairSubject) anyBucket() bucket {
	return bucket{group: pick(s.w, s.groups...), priority: pick(s.w, s.priorities...)}
}

func (s *fairSubject) move(item int, to bucket) {
	if s.buckets[item] != to {
		s.remove(item)
		s.insert(item, to)
	}
	s.o.Touch(item)
}

func (s *fairSubject) insert(item int, b bucket) {
	if len(s.ready[b]) == 0 {
		s.turns[b.priority] = append(s.turns[b.priority], b.group)
	}
	s.ready[b] = append(s.ready[b], item)
	s.buckets[item] = b
}

func (s *fairSubject) remove(item int) {
	b := s.buckets[item]
	delete(s.buckets, item)
	s.ready[b] = without(s.ready[b], item)
	if len(s.ready[b]) == 0 {
		s.turns[b.priority] = without(s.turns[b.priority], b.group)
	}
	if len(s.turns[b.priority]) == 0 {
		delete(s.turns, b.priority)
	}
}

// without removes e from s, which must contain it.
func without[E comparable](s []E, e E) []E {
	i := slices.Index(s, e)
	return slices.Delete(s, i, i+1)
}
