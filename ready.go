package typedqueue

import (
	"cmp"
	"slices"
)

// A readyQueue holds a Queue's ready entries and decides the order in which
// they are delivered.
//
// With one priority and no groups, it amounts to a linked list. In general it is
// a [priorityQueue] of entries or, if the Queue has a GroupBy function, a
// priorityQueue of groups, each with its own priorityQueue of entries.
type readyQueue[T comparable] struct {
	grouped     bool
	maxPerGroup int // zero means no limit

	len       int
	ungrouped priorityQueue[*entry[T]] // every entry, unless grouped is set

	// groups holds the groups that have a ready or processing entry.
	groups shrinkingMap[string, *group[T]]

	// rotation holds the groups that have a ready entry and are below their
	// limit, each at the highest priority among its entries and with its
	// attempts in flight as its load. A group whose load changes rejoins at the
	// back, which results in round-robin order.
	rotation priorityQueue[*group[T]]

	// clock measures how long there has been something to pop, for BatchWait.
	// It has no influence on the order.
	clock batchClock
}

// A group holds the entries for which GroupBy returned the same name.
type group[T comparable] struct {
	rank[*group[T]] // position in readyQueue.rotation

	name       string
	ready      priorityQueue[*entry[T]]
	processing int
	inRotation bool
}

func (g *group[T]) load() int { return g.processing }

// push adds e behind the other entries of its group and priority.
func (r *readyQueue[T]) push(e *entry[T]) {
	if !r.canPop() {
		r.clock.restart()
	}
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

// peek returns the entry that pop would return.
func (r *readyQueue[T]) peek() *entry[T] {
	if !r.grouped {
		return r.ungrouped.peek()
	}
	return r.rotation.peek().ready.peek()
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
	if g.inRotation {
		r.rotation.remove(g)
		g.inRotation = false
	} else if g.ready.len > 0 {
		r.clock.expire() // these entries were held back, perhaps for long
	}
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

// levels yields the non-empty levels of all groups, in no order.
func (r *readyQueue[T]) levels(yield func(level[*entry[T]]) bool) {
	for _, l := range r.ungrouped.levels {
		if l.elements.len > 0 && !yield(l) {
			return
		}
	}
	for g := range r.groups.values() {
		for _, l := range g.ready.levels {
			if l.elements.len > 0 && !yield(l) {
				return
			}
		}
	}
}

// A priorityQueue orders elements by highest priority, then by lowest load, and
// then first in, first out. To prevent starvation, one pop in every
// starvationInterval returns the oldest element instead.
//
// It keeps a list per priority and load, so its cost depends on the number of
// those rather than on the number of elements. The zero value is empty.
type priorityQueue[E ranked[E]] struct {
	// levels ends with the level to serve first. None is empty, except that an
	// empty queue keeps its last one, which the next push is likely to need.
	levels []level[E]

	len     int
	lastSeq uint64
	pops    uint64

	// moved orders by seq the elements whose priority has changed. Only these
	// can be older than an element ahead of them in their level. It is nil
	// until first needed.
	moved *Heap[E, uint64]
}

// starvationInterval is how often a priorityQueue ignores priorities. Giving
// one pop in 16 to the oldest element keeps low priorities moving, and costs
// urgent work only about 6% of the throughput.
const starvationInterval = 16

// loadHandicap is the number of pushes by which each unit of load makes an
// element count as younger. A group of slow items is usually the oldest, so
// without it the rule against starvation would give that group one worker after
// another. A larger value shares workers more evenly, but makes a group with a
// hung attempt wait longer. A delivery takes two pushes, at Get and at Done, so
// such a group is served about once in 400 deliveries.
const loadHandicap = 800

// A level holds the elements of one priority and load.
type level[E ranked[E]] struct {
	priority int
	load     int
	elements list[E]
}

// ranked is satisfied by a pointer to a struct that embeds [rank].
type ranked[E any] interface {
	linked[E]
	ranking() *rank[E]
	load() int // must not change while the element is in a priorityQueue
}

// rank holds an element's position in a [priorityQueue].
type rank[E any] struct {
	links[E]
	priority int
	seq      uint64 // order of arrival, plus loadHandicap
}

func (r *rank[E]) ranking() *rank[E] { return r }

// load is zero unless the embedding type overrides it, as group does.
func (r *rank[E]) load() int { return 0 }

// push adds e behind the other elements of its level.
func (p *priorityQueue[E]) push(e E) {
	r, load := e.ranking(), e.load()
	p.lastSeq++
	r.seq = p.lastSeq + uint64(load)*loadHandicap

	// Most queues use a single priority, so try the top level first.
	i := len(p.levels) - 1
	if i < 0 || p.levels[i].priority != r.priority || p.levels[i].load != load {
		i = p.ensureLevel(r.priority, load)
	}
	p.levels[i].elements.pushBack(e)
	p.len++
}

// pop removes and returns the next element. The queue must not be empty.
func (p *priorityQueue[E]) pop() E {
	p.pops++
	if p.pops%starvationInterval == 0 {
		e := p.oldest()
		p.remove(e)
		return e
	}

	top := len(p.levels) - 1
	e := p.levels[top].elements.front
	p.removeFromLevel(top, e)
	return e
}

// peek returns the element that pop would return.
func (p *priorityQueue[E]) peek() E {
	if (p.pops+1)%starvationInterval == 0 {
		return p.oldest()
	}
	return p.top().elements.front
}

// remove removes e, which must be in p.
func (p *priorityQueue[E]) remove(e E) {
	i, _ := p.search(e.ranking().priority, e.load())
	p.removeFromLevel(i, e)
}

// setPriority moves e, which must be in p, behind the other elements of the
// given priority. It keeps its age, and thus its protection from starvation.
func (p *priorityQueue[E]) setPriority(e E, priority int) {
	r := e.ranking()
	if r.priority == priority {
		return
	}
	seq := r.seq
	p.remove(e)
	r.priority = priority
	p.push(e)
	r.seq = seq

	if p.moved == nil {
		p.moved = NewHeap[E](cmp.Compare[uint64])
	}
	p.moved.Set(e, r.seq)
}

// top returns the level with the highest priority. The queue must not be empty.
func (p *priorityQueue[E]) top() *level[E] {
	return &p.levels[len(p.levels)-1]
}

// oldest returns the element that arrived first, allowing for loadHandicap.
// The queue must not be empty.
func (p *priorityQueue[E]) oldest() E {
	oldest := p.top().elements.front
	for _, l := range p.levels {
		if e := l.elements.front; e.ranking().seq < oldest.ranking().seq {
			oldest = e
		}
	}
	if p.moved != nil {
		if e, seq, ok := p.moved.Peek(); ok && seq < oldest.ranking().seq {
			oldest = e
		}
	}
	return oldest
}

// ensureLevel returns the index of a level, which it creates if necessary.
func (p *priorityQueue[E]) ensureLevel(priority, load int) int {
	if p.len == 0 {
		p.levels = p.levels[:0] // drop the empty level, if any
	}
	i, found := p.search(priority, load)
	if !found {
		p.levels = slices.Insert(p.levels, i, level[E]{priority: priority, load: load})
	}
	return i
}

// removeFromLevel removes e, which must be in the level at index i.
func (p *priorityQueue[E]) removeFromLevel(i int, e E) {
	p.levels[i].elements.remove(e)
	p.len--
	if p.levels[i].elements.len == 0 && p.len > 0 {
		p.levels = shrinkSlice(slices.Delete(p.levels, i, i+1))
	}
	if p.moved != nil {
		p.moved.Delete(e)
	}
}

// search returns the index at which a level is or belongs.
func (p *priorityQueue[E]) search(priority, load int) (i int, found bool) {
	return slices.BinarySearchFunc(p.levels, priority, func(l level[E], priority int) int {
		if l.priority != priority {
			return cmp.Compare(l.priority, priority)
		}
		return cmp.Compare(load, l.load)
	})
}
