package typedqueue

import (
	"cmp"
	"slices"
)

// This file contains what a RateLimitingQueue adds to Stats and Snapshot.

func (r *retries[T]) addStats(s *Stats) {
	s.Failing = r.stats.Failing
	s.PersistentlyFailing = r.stats.PersistentlyFailing
	s.Succeeded = r.stats.Succeeded
	s.Retries = r.stats.Retries
	s.Postponed = r.stats.Postponed
	s.Discarded = r.stats.Discarded
}

func (r *retries[T]) addSnapshot(s *Snapshot[T], n int) {
	t := now()
	describe := func(item T) WaitingItem[T] {
		h := r.histories.get(item)
		return WaitingItem[T]{Item: item, DueIn: t.until(r.holdOf(item).end), Failures: h.failures, Err: h.err}
	}

	for item := range r.ends.deadlines.ascending() {
		if len(s.Held) == n {
			break
		}
		if r.q.dirty.Contains(item) && !r.q.processing.Contains(item) {
			s.Held = append(s.Held, describe(item))
		}
	}

	worst := newTopN(n, func(a, b WaitingItem[T]) int { return cmp.Compare(b.Failures, a.Failures) })
	for item, h := range r.histories.m {
		if h.failures > 0 {
			worst.add(WaitingItem[T]{Item: item, Failures: h.failures})
		}
	}
	for _, w := range worst.sorted() {
		s.Failing = append(s.Failing, describe(w.Item))
	}
	slices.SortStableFunc(s.Failing, func(a, b WaitingItem[T]) int {
		return cmp.Or(cmp.Compare(b.Failures, a.Failures), cmp.Compare(a.DueIn, b.DueIn))
	})

	s.Groups = r.withFailingGroups(s.Groups, n)
}

// withFailingGroups returns the first n among groups and those that have
// failing items.
func (r *retries[T]) withFailingGroups(groups []GroupStats, n int) []GroupStats {
	first := newTopN(n, compareGroups)
	for _, g := range groups {
		if r.failingByGroup.get(g.Name) == 0 {
			first.add(g)
		}
	}
	for name, count := range r.failingByGroup.nonzero.m {
		g := r.q.groupStatsLocked(name)
		g.Failing = count
		first.add(g)
	}
	return first.sorted()
}
