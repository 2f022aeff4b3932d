package typedqueue

import (
	"cmp"
	"slices"
)

// starvationInterval is how often a priorityQueue ignores priorities. Giving
// one pop in 16 to the oldest element keeps low priorities moving, and costs
// urgent work only about 6% of the throughput.
const starvationInterval = 16

// A priorityQueue orders elements by priority, and first in, first out within a
// priority. To prevent starvation, one pop in every starvationInterval returns
// the oldest element instead.
//
// It keeps a list per priority, so its cost depends on the number of distinct
// priorities rather than on the number of elements. The zero value is empty.
type priorityQueue[E ranked[E]] struct {
	// levels is in ascending order of priority. No level is empty, except that
	// an empty queue keeps its last one, which the next push is likely to need.
	levels []level[E]

	len     int
	lastSeq uint64
	pops    uint64

	// moved orders by seq the elements whose priority has changed. Only these
	// can be older than an element ahead of them in their level. It is nil
	// until first needed.
	moved *Heap[E, uint64]
}

// A level holds the elements of one priority.
type level[E ranked[E]] struct {
	priority int
	elements list[E]
}

// ranked is satisfied by a pointer to a struct that embeds [rank].
type ranked[E any] interface {
	linked[E]
	ranking() *rank[E]
}

// rank holds an element's position in a [priorityQueue].
type rank[E any] struct {
	links[E]
	priority int
	seq      uint64 // order of arrival
}

func (r *rank[E]) ranking() *rank[E] { return r }

// push adds e behind the other elements of its priority.
func (p *priorityQueue[E]) push(e E) {
	r := e.ranking()
	p.lastSeq++
	r.seq = p.lastSeq
	p.link(e, r.priority)
}

// pop removes and returns the next element. The queue must not be empty.
func (p *priorityQueue[E]) pop() E {
	e := p.top().elements.front
	p.pops++
	if p.pops%starvationInterval == 0 {
		e = p.oldest()
	}
	p.remove(e)
	return e
}

// remove removes e, which must be in p.
func (p *priorityQueue[E]) remove(e E) {
	p.unlink(e, e.ranking().priority)
	if p.moved != nil {
		p.moved.Delete(e)
	}
}

// setPriority moves e, which must be in p, behind the other elements of the
// given priority. It keeps its age, and thus its protection from starvation.
func (p *priorityQueue[E]) setPriority(e E, priority int) {
	r := e.ranking()
	if r.priority == priority {
		return
	}
	p.unlink(e, r.priority)
	r.priority = priority
	p.link(e, priority)

	if p.moved == nil {
		p.moved = NewHeap[E](cmp.Compare[uint64])
	}
	p.moved.Set(e, r.seq)
}

// top returns the level with the highest priority. The queue must not be empty.
func (p *priorityQueue[E]) top() *level[E] {
	return &p.levels[len(p.levels)-1]
}

// oldest returns the element that arrived first. The queue must not be empty.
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

// link appends e to the level for priority, creating the level if necessary.
func (p *priorityQueue[E]) link(e E, priority int) {
	i, found := p.search(priority)
	switch {
	case found:
		// Use the existing level.
	case p.len == 0:
		i = 0 // replace the empty level, if any
		p.levels = append(p.levels[:0], level[E]{priority: priority})
	default:
		p.levels = slices.Insert(p.levels, i, level[E]{priority: priority})
	}
	p.levels[i].elements.pushBack(e)
	p.len++
}

// unlink undoes link.
func (p *priorityQueue[E]) unlink(e E, priority int) {
	i, _ := p.search(priority)
	p.levels[i].elements.remove(e)
	p.len--
	if p.levels[i].elements.len == 0 && p.len > 0 {
		p.levels = shrinkSlice(slices.Delete(p.levels, i, i+1))
	}
}

// search returns the index at which the level for priority is or belongs.
func (p *priorityQueue[E]) search(priority int) (i int, found bool) {
	if len(p.levels) == 1 && p.levels[0].priority == priority {
		return 0, true // fast path: most queues use one priority
	}
	return slices.BinarySearchFunc(p.levels, priority, func(l level[E], priority int) int {
		return cmp.Compare(l.priority, priority)
	})
}
