package typedqueue

import "slices"

// A readyQueue holds a Queue's ready entries and decides the order in which
// they are delivered. It is a [priorityQueue] of entries or, if the Queue has a
// GroupBy function, a priorityQueue of groups, each with its own priorityQueue
// of entries.
type readyQueue[T comparable] struct {
	grouped     bool
	maxPerGroup int // zero means no limit

	len       int
	ungrouped priorityQueue[*entry[T]] // every entry, unless grouped is set

	// groups holds the groups that have a ready or processing entry.
	groups shrinkingMap[string, *group[T]]

	// rotation holds the groups that have a ready entry and are below their
	// limit, each at the highest priority among its entries. A group that has
	// been served rejoins at the back, which results in round-robin order.
	rotation priorityQueue[*group[T]]
}

// A group holds the entries for which GroupBy returned the same name.
type group[T comparable] struct {
	rank[*group[T]] // position in readyQueue.rotation

	name       string
	ready      priorityQueue[*entry[T]]
	processing int
	inRotation bool
}

// push adds e behind the other entries of its group and priority.
func (r *readyQueue[T]) push(e *entry[T]) {
	r.len++
	if !r.grouped {
		r.ungrouped.push(e)
		return
	}

	g := r.groups.get(e.group())
	if g == nil {
		g = &group[T]{name: e.group()}
		r.groups.set(g.name, g)
	}
	g.ready.push(e)
	r.updateGroup(g)
}

// canPop reports whether there is an entry whose group is below its limit.
func (r *readyQueue[T]) canPop() bool {
	return r.ungrouped.len > 0 || r.rotation.len > 0
}

// pop removes and returns the next entry, which counts toward its group's limit
// until it is passed to releaseGroupSlot. The caller must have checked canPop.
func (r *readyQueue[T]) pop() *entry[T] {
	r.len--
	if !r.grouped {
		return r.ungrouped.pop()
	}

	g := r.rotation.pop()
	g.inRotation = false
	e := g.ready.pop()
	g.processing++
	r.updateGroup(g)
	return e
}

// releaseGroupSlot records that e is no longer processing. It reports whether
// another entry of its group can now be popped.
func (r *readyQueue[T]) releaseGroupSlot(e *entry[T]) bool {
	if !r.grouped {
		return false
	}

	g := r.groups.get(e.group())
	g.processing--
	r.updateGroup(g)
	return g.inRotation
}

// remove removes e, which must be in r.
func (r *readyQueue[T]) remove(e *entry[T]) {
	r.len--
	if !r.grouped {
		r.ungrouped.remove(e)
		return
	}

	g := r.groups.get(e.group())
	g.ready.remove(e)
	r.updateGroup(g)
}

// setPriority changes the priority of e, which must be in r.
func (r *readyQueue[T]) setPriority(e *entry[T], priority int) {
	if !r.grouped {
		r.ungrouped.setPriority(e, priority)
		return
	}

	g := r.groups.get(e.group())
	g.ready.setPriority(e, priority)
	r.updateGroup(g)
}

// updateGroup brings r.rotation and r.groups up to date after a change to g.
func (r *readyQueue[T]) updateGroup(g *group[T]) {
	atLimit := r.maxPerGroup > 0 && g.processing >= r.maxPerGroup
	eligible := g.ready.len > 0 && !atLimit
	switch {
	case eligible && g.inRotation:
		r.rotation.setPriority(g, g.ready.top().priority)
	case eligible:
		g.priority = g.ready.top().priority
		r.rotation.push(g)
	case g.inRotation:
		r.rotation.remove(g)
	}
	g.inRotation = eligible

	if g.ready.len == 0 && g.processing == 0 {
		r.groups.delete(g.name)
	}
}

// levels returns the non-empty levels of all groups, in unspecified order. The
// caller must not modify their elements.
func (r *readyQueue[T]) levels() []level[*entry[T]] {
	levels := slices.Clone(r.ungrouped.levels)
	for g := range r.groups.values() {
		levels = append(levels, g.ready.levels...)
	}
	return slices.DeleteFunc(levels, func(l level[*entry[T]]) bool { return l.elements.len == 0 })
}
