package etcd

import (
	"fmt"
	"hash/fnv"
	"maps"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// This is a model of the rule in members.go. It uses the real type view, but no etcd. Its processes
// join, see changes one by one, take the key and release it, compose a report and write it later,
// leave, and lose their lease while they hold the key. There is only one key, since the rule treats
// each key separately. Its owners come from tables or random numbers, since the rule must hold for
// any hash function.

const (
	theKey = "k"
	takes  = "takes the key"
)

// change is an entry of the log, which stands for etcd's history. The first has revision 1.
type change struct {
	name    string
	left    bool
	created int64 // the revision at which the process joined
	report  report
	member  member // what the others read
}

// process is a replica of the model.
type process struct {
	joined  int64 // the revision at which it joined; 0 if it knows that it is not a member
	seen    int   // how many entries of the log it has seen
	view    *view
	holds   int64   // if it holds the key, the value of joined when it took it; otherwise 0
	written report  // the last report that it knows to be in the log
	pending *report // composed, but not yet in the log
}

func (p *process) held() map[string]bool {
	if p.holds == 0 {
		return nil
	}
	return map[string]bool{theKey: true}
}

// world is a state of the model. There are five processes, of which the exhaustive search uses
// three.
type world struct {
	log         []change
	members     [5]int64 // the revisions at which the members joined; 0 for processes that are not members
	processes   [5]process
	epochStarts []int64 // the revisions at which processes joined or left
}

var names = [5]string{"a", "b", "c", "d", "e"}

func (w *world) append(i int, c change) {
	c.name, c.member = names[i], newMember(c.created, []byte(c.report.encode()))
	w.log = append(slices.Clip(w.log), c)
}

// live reports whether process i is a member, and knows it.
func (w *world) live(i int) bool {
	p := &w.processes[i]
	return p.joined != 0 && w.members[i] == p.joined
}

// id returns a string that is the same for worlds that behave the same. Two revisions are the same
// if they are in the same epoch.
func (w *world) id() string {
	e := encoder{epochStarts: w.epochStarts}
	from := len(w.log)
	for i, p := range w.processes {
		e.revisions(w.members[i], p.joined, p.holds)
		if p.joined == 0 {
			continue
		}
		from = min(from, p.seen)
		e.report(&p.written)
		e.report(p.pending)
		e.view(p.view)
	}
	for i, p := range w.processes {
		if p.joined != 0 {
			e.b = append(e.b, names[i][0], byte(p.seen-from))
		}
	}
	for _, c := range w.log[from:] {
		e.b = append(e.b, c.name[0])
		e.flag(c.left)
		e.revisions(c.created)
		e.report(&c.report)
	}
	return string(e.b)
}

type encoder struct {
	b           []byte
	epochStarts []int64
}

func (e *encoder) revisions(revs ...int64) {
	for _, rev := range revs {
		epochs, _ := slices.BinarySearch(e.epochStarts, rev+1)
		e.b = append(e.b, byte(epochs))
	}
}

func (e *encoder) flag(b bool) {
	if b {
		e.b = append(e.b, 1)
	} else {
		e.b = append(e.b, 0)
	}
}

func (e *encoder) report(r *report) {
	e.flag(r != nil)
	if r != nil {
		e.flag(len(r.Holds) > 0)
		e.revisions(r.Seen)
	}
}

func (e *encoder) view(v *view) {
	for _, name := range names {
		m, ok := v.members[name]
		e.flag(ok)
		e.flag(len(m.holds) > 0)
		e.revisions(m.created, m.seen)
	}
	e.b = append(e.b, byte(len(v.epochs)))
	for _, epoch := range v.epochs {
		e.revisions(epoch.from) // this determines the members
	}
}

// model explores all worlds that can follow from one.
type model struct {
	n       int // the number of processes
	owner   func(there []string) string
	changes int // the greatest number of joins and leaves
	blocked func(v *view, key string) bool
	seen    map[string]bool
	taken   int // how often the key was taken
}

func (m *model) place(there []string) placement {
	owner := m.owner(there)
	return func(string) string { return owner }
}

// explore tries everything that can happen in w. If something goes wrong, it returns the steps that
// led to it.
func (m *model) explore(w *world) (trail []string) {
	id := w.id()
	if m.seen[id] {
		return nil
	}
	m.seen[id] = true
	if fault := m.stuck(w); fault != "" {
		return []string{fault}
	}
	for i := range m.n {
		for _, step := range m.steps() {
			next := *w
			name, fault := step(&next, i)
			if fault != "" {
				return []string{names[i] + " " + name, fault}
			}
			if name == "" {
				continue // this step is not possible now
			}
			if trail := m.explore(&next); trail != nil {
				return append([]string{names[i] + " " + name}, trail...)
			}
		}
	}
	return nil
}

func (m *model) steps() []func(*world, int) (name, fault string) {
	return []func(*world, int) (string, string){
		m.join, m.deliver, m.take, m.release, m.compose, m.write, m.leave, m.expire,
	}
}

func (m *model) join(w *world, i int) (name, fault string) {
	p := &w.processes[i]
	if p.joined != 0 || w.members[i] != 0 || len(w.epochStarts) == m.changes {
		return "", ""
	}
	p.written = newReport(0, p.held())
	p.joined = int64(len(w.log) + 1)
	w.append(i, change{created: p.joined, report: p.written})
	w.members[i], p.seen = p.joined, len(w.log)
	w.epochStarts = append(slices.Clip(w.epochStarts), p.joined)
	p.view = newView(names[i], p.joined, members(w.log), m.place)
	return fmt.Sprintf("joins at %d", p.joined), ""
}

// members returns the members at the end of log.
func members(log []change) map[string]member {
	all := map[string]member{}
	for _, c := range log {
		if c.left {
			delete(all, c.name)
		} else {
			all[c.name] = c.member
		}
	}
	return all
}

func (m *model) deliver(w *world, i int) (name, fault string) {
	p := &w.processes[i]
	if p.joined == 0 || p.seen == len(w.log) {
		return "", ""
	}
	c := w.log[p.seen]
	p.seen++
	v := *p.view
	v.members, v.epochs = maps.Clone(v.members), slices.Clone(v.epochs)
	p.view = &v
	switch {
	case c.left && c.name == names[i]:
		p.joined, p.pending, p.view = 0, nil, nil
	case c.left:
		v.deleted(int64(p.seen), c.name)
	default:
		v.put(int64(p.seen), c.name, c.member)
	}
	return fmt.Sprintf("sees %d", p.seen), ""
}

// take also checks that nobody else holds the key: this is what the model is for.
func (m *model) take(w *world, i int) (name, fault string) {
	p := &w.processes[i]
	if !w.live(i) || p.holds != 0 { // a real replica knows from its deadline that it may not be live
		return "", ""
	}
	if !p.view.owns(theKey) || m.blocked(p.view, theKey) {
		return "", ""
	}
	m.taken++
	p.holds = p.joined
	name = takes
	for j, other := range w.processes {
		if j == i || other.holds == 0 {
			continue
		}
		if w.members[j] == other.holds {
			return name, names[j] + " holds it"
		}
		if known, ok := p.view.members[names[j]]; ok && known.created == other.joined {
			return name, names[j] + " has joined again and still holds it, which " + names[i] + " knows"
		}
	}
	return name, ""
}

func (m *model) release(w *world, i int) (name, fault string) {
	p := &w.processes[i]
	if p.holds == 0 {
		return "", ""
	}
	p.holds = 0
	return "releases the key", ""
}

func (m *model) compose(w *world, i int) (name, fault string) {
	p := &w.processes[i]
	if p.joined == 0 || p.pending != nil {
		return "", ""
	}
	r := p.view.report(p.held())
	if !p.view.isNews(p.written, r) {
		return "", ""
	}
	p.pending = &r
	return fmt.Sprintf("composes a report as of %d, with %d keys", r.Seen, len(r.Holds)), ""
}

func (m *model) write(w *world, i int) (name, fault string) {
	p := &w.processes[i]
	if p.pending == nil || !w.live(i) {
		return "", ""
	}
	p.written, p.pending = *p.pending, nil
	w.append(i, change{created: p.joined, report: p.written})
	return fmt.Sprintf("writes it at %d", len(w.log)), ""
}

// leave makes a process leave, which it does only when it does not hold the key.
func (m *model) leave(w *world, i int) (name, fault string) {
	p := &w.processes[i]
	if !w.live(i) || p.holds != 0 || len(w.epochStarts) == m.changes {
		return "", ""
	}
	m.end(w, i)
	p.joined, p.pending, p.view = 0, nil, nil
	return fmt.Sprintf("leaves at %d", len(w.log)), ""
}

// expire ends the lease of a member, which may notice that much later.
func (m *model) expire(w *world, i int) (name, fault string) {
	p := &w.processes[i]
	if !w.live(i) || p.holds == 0 || len(w.epochStarts) == m.changes {
		return "", ""
	}
	m.end(w, i)
	return fmt.Sprintf("loses its lease at %d", len(w.log)), ""
}

func (m *model) end(w *world, i int) {
	w.members[i] = 0
	w.append(i, change{left: true})
	w.epochStarts = append(slices.Clip(w.epochStarts), int64(len(w.log)))
}

// stuck returns a fault if the owner of the key cannot take it, although all processes have seen
// all changes, written their reports and released the key.
func (m *model) stuck(w *world) string {
	for i, p := range w.processes {
		if p.holds != 0 || w.members[i] != p.joined {
			return ""
		}
		if p.joined == 0 {
			continue
		}
		if p.seen != len(w.log) || p.pending != nil || p.view.isNews(p.written, p.view.report(nil)) {
			return ""
		}
	}
	for i, p := range w.processes {
		if p.joined == 0 || !p.view.owns(theKey) {
			continue
		}
		if m.blocked(p.view, theKey) {
			return fmt.Sprintf("the key belongs to %s, which waits forever", names[i])
		}
	}
	return ""
}

// tables yields all tables of owners for three names. Of tables that differ only in their names, it
// yields one.
func tables(yield func(map[string]string) bool) {
	sets := []string{"ab", "ac", "bc", "abc"}
	for n := range 2 * 2 * 2 * 3 {
		table := map[string]string{"a": "a", "b": "b", "c": "c"}
		for _, set := range sets {
			table[set] = string(set[n%len(set)])
			n /= len(set)
		}
		if first(table, sets) && !yield(table) {
			return
		}
	}
}

// first reports whether table comes first in the alphabet among those that differ only in their
// names.
func first(table map[string]string, sets []string) bool {
	text := func(exchange string) (s string) {
		name := func(c string) string { return string(exchange[c[0]-'a']) }
		renamed := map[string]string{}
		for set, owner := range table {
			var to []string
			for _, c := range set {
				to = append(to, name(string(c)))
			}
			slices.Sort(to)
			renamed[strings.Join(to, "")] = name(owner)
		}
		for _, set := range sets {
			s += renamed[set]
		}
		return s
	}
	for _, exchange := range []string{"acb", "bac", "bca", "cab", "cba"} {
		if text(exchange) < text("abc") {
			return false
		}
	}
	return true
}

// check explores all tables, once with no members at first and the given number of joins and
// leaves, and once with three members and two joins and leaves fewer. It returns the steps to the
// first fault, the number of worlds, and how often the key was taken.
func check(changes int) (trail []string, worlds, taken int) {
	for owners := range tables {
		for there, changes := range map[int]int{0: changes, 3: 3 + changes - 2} {
			owner := func(there []string) string { return owners[strings.Join(there, "")] }
			m := &model{n: 3, owner: owner, changes: changes, blocked: (*view).blocked, seen: map[string]bool{}}
			w := &world{}
			for i := range there {
				m.join(w, i)
				m.catchUp(w)
			}
			trail = m.explore(w)
			worlds += len(m.seen)
			taken += m.taken
			if trail != nil {
				return trail, worlds, taken
			}
		}
	}
	return nil, worlds, taken
}

// catchUp lets all processes see all changes and write their reports.
func (m *model) catchUp(w *world) {
	for again := true; again; {
		again = false
		for i := range m.n {
			for _, step := range []func(*world, int) (string, string){m.deliver, m.compose, m.write} {
				name, _ := step(w, i)
				again = again || name != ""
			}
		}
	}
}

// TestModel proves for three replicas that two of them never hold a key at the same time while they
// have their leases, and that no key has to wait forever. The environment variable MODEL_CHANGES
// sets the number of joins and leaves.
func TestModel(t *testing.T) {
	changes := 3
	if s := os.Getenv("MODEL_CHANGES"); s != "" {
		var err error
		if changes, err = strconv.Atoi(s); err != nil {
			t.Fatal(err)
		}
	}
	trail, worlds, taken := check(changes)
	if trail != nil {
		t.Fatalf("after %d worlds:\n%s", worlds, strings.Join(trail, "\n"))
	}
	t.Logf("%d worlds, the key was taken %d times", worlds, taken)
	if taken == 0 {
		t.Error("the key was never taken: nothing was checked")
	}
}

// faults has wrong versions of the rule.
var faults = map[string]func(v *view, key string) bool{
	"no replica waits": func(*view, string) bool { return false },
	"only keys named in reports are held": func(v *view, key string) bool {
		return anyOther(v, func(name string, m member) bool { return m.holds[key] })
	},
	"keys named in reports are not held": func(v *view, key string) bool {
		return anyOther(v, func(name string, m member) bool {
			m.holds = nil
			return v.mayHold(name, m, key)
		})
	},
	"only the last epoch before this one counts": func(v *view, key string) bool {
		return anyOther(v, func(name string, m member) bool {
			last := v.epochs[max(0, len(v.epochs)-2)]
			return m.holds[key] || m.seen < v.epochs[0].from || m.seen < v.now().from && last.owner(key) == name
		})
	},
	"the epoch of the report does not count": func(v *view, key string) bool {
		return anyOther(v, func(name string, m member) bool {
			owned := func(e epoch) bool { return e.from > m.seen && e.owner(key) == name }
			return m.holds[key] || m.seen < v.epochs[0].from || slices.ContainsFunc(v.epochs, owned)
		})
	},
	"a new member does not wait for the first reports of others": func(v *view, key string) bool {
		return anyOther(v, func(name string, m member) bool {
			m.seen = max(m.seen, v.epochs[0].from)
			return v.mayHold(name, m, key)
		})
	},
	"a key waits until all reports are newer than this epoch": func(v *view, key string) bool {
		return anyOther(v, func(name string, m member) bool { return m.seen <= v.now().from })
	},
}

// walk takes random steps with five processes and any number of joins and leaves. If something goes
// wrong, it returns the steps that led to it.
func walk(t *rapid.T, blocked func(*view, string) bool) (trail []string, taken int) {
	seed := rapid.Uint32().Draw(t, "placement")
	owner := func(there []string) string {
		h := fnv.New32a()
		fmt.Fprint(h, seed, there)
		return there[h.Sum32()%uint32(len(there))]
	}
	m := &model{n: len(names), owner: owner, changes: math.MaxInt, blocked: blocked}
	w := &world{}
	for _, choice := range rapid.SliceOfN(rapid.IntRange(0, 9999), 20, 200).Draw(t, "choices") {
		can := m.possible(w, choice%4 == 0)
		if len(can) == 0 {
			continue
		}
		next := can[choice/4%len(can)]
		trail = append(trail, next.name)
		if next.fault != "" {
			return append(trail, next.fault), taken
		}
		if strings.HasSuffix(next.name, takes) {
			taken++
		}
		if w = next.w; m.stuck(w) != "" {
			return append(trail, m.stuck(w)), taken
		}
	}
	return nil, taken
}

type outcome struct {
	w           *world
	name, fault string
}

// possible returns the steps that are possible in w. Those that change the members are among them
// only if turns is set, because otherwise there would be too many of them.
func (m *model) possible(w *world, turns bool) (all []outcome) {
	for i := range m.n {
		for n, step := range m.steps() {
			if turn := n == 0 || n >= 6; turn && !turns {
				continue
			}
			next := *w
			if name, fault := step(&next, i); name != "" {
				all = append(all, outcome{&next, names[i] + " " + name, fault})
			}
		}
	}
	return all
}

func TestPropertyModel(t *testing.T) {
	taken := 0
	rapid.Check(t, func(t *rapid.T) {
		trail, n := walk(t, (*view).blocked)
		if taken += n; trail != nil {
			t.Fatal(strings.Join(trail, "\n"))
		}
	})
	if taken == 0 {
		t.Error("the key was never taken: nothing was checked")
	}
}

// TestPropertyModelFindsFaults checks that the model notices wrong versions of the rule.
func TestPropertyModelFindsFaults(t *testing.T) {
	for name, blocked := range faults {
		t.Run(name, func(t *testing.T) {
			for seed := range 20000 {
				trail := rapid.Custom(func(t *rapid.T) []string {
					trail, _ := walk(t, blocked)
					return trail
				}).Example(seed)
				if trail != nil {
					t.Logf("found in walk %d: %s", seed, trail[len(trail)-1])
					return
				}
			}
			t.Error("not found")
		})
	}
}

// anyOther reports whether bad is true of another member.
func anyOther(v *view, bad func(name string, m member) bool) bool {
	for name, m := range v.members {
		if name != v.self && bad(name, m) {
			return true
		}
	}
	return false
}
