package etcd

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/cespare/xxhash/v2"

	"example.com/typedqueue"
)

// This file simulates the handoff protocol. Its processes use the real
// view type, and their steps are interleaved at random. It checks that:
//
//   - Safety: no member acquires the key while another member claims it.
//   - Liveness: once the group has settled, the owner can acquire the key.
//
// One key is enough, because the protocol treats keys independently. Its owner
// is chosen arbitrarily, because the protocol must work with any hash function.

func TestHandoffIsSafeAndLive(t *testing.T) {
	if err := findViolation((*view).blocked); err != nil {
		t.Fatal(err)
	}
}

func TestModelRejectsMutants(t *testing.T) {
	// Each mutant is a plausible but incorrect version of view.mayHaveClaim.
	mutants := map[string]func(v *view, name string, record memberRecord) bool{
		"never waits": func(*view, string, memberRecord) bool {
			return false
		},
		"ignores earlier owners": func(_ *view, _ string, record memberRecord) bool {
			return record.claims.Contains(modelKey)
		},
		"ignores reported keys": func(v *view, name string, record memberRecord) bool {
			record.claims = nil
			return v.mayHaveClaim(name, record, modelKey)
		},
		"looks back only one epoch": func(v *view, name string, record memberRecord) bool {
			if n := len(v.epochs); n >= 2 && record.seenRev >= v.epochs[0].start {
				record.seenRev = max(record.seenRev, v.epochs[n-2].start)
			}
			return v.mayHaveClaim(name, record, modelKey)
		},
		"skips the epoch of the report": func(v *view, name string, record memberRecord) bool {
			if record.seenRev >= v.epochs[0].start {
				record.seenRev += revisionsPerEpoch
			}
			return v.mayHaveClaim(name, record, modelKey)
		},
		"trusts reports from before joining": func(v *view, name string, record memberRecord) bool {
			record.seenRev = max(record.seenRev, v.epochs[0].start)
			return v.mayHaveClaim(name, record, modelKey)
		},
		"waits for a report that never comes": func(v *view, name string, record memberRecord) bool {
			return record.seenRev <= v.currentEpoch().start || v.mayHaveClaim(name, record, modelKey)
		},
	}
	for name, mayHaveClaim := range mutants {
		t.Run(name, func(t *testing.T) {
			blocked := func(v *view, _ string) bool {
				for name, record := range v.members {
					if name != v.self && mayHaveClaim(v, name, record) {
						return true
					}
				}
				return false
			}
			if findViolation(blocked) == nil {
				t.Error("the mutant survived")
			}
		})
	}
}

const (
	modelKey = "key"

	// Epoch n starts at revision n*revisionsPerEpoch.
	revisionsPerEpoch = 1000
)

// A model holds the parameters of a simulation.
type model struct {
	names   []string
	owner   func(members []string) string
	blocked func(v *view, key string) bool // the rule under test
}

// A state is a snapshot of etcd and all processes. States share their maps,
// views and inboxes, so a step must copy those before modifying them.
type state struct {
	*model
	revision  int64
	members   map[string]memberRecord // the member records in etcd
	processes []process
	violation error // of safety, by the latest step
}

// A process is a simulated replica.
type process struct {
	name         string
	claimedUnder int64 // joinRev when it acquired the key; zero if not claimed

	// These are zero if the process knows that it is not a member.
	joinRev   int64
	view      *view
	inbox     []change // not yet delivered by its watch
	published report
	pending   *report // prepared but not yet written
}

func (p *process) claimed() typedqueue.Set[string] {
	if p.claimedUnder == 0 {
		return nil
	}
	return typedqueue.SetOf(modelKey)
}

func (p *process) forgetMembership() {
	*p = process{name: p.name, claimedUnder: p.claimedUnder}
}

// A step is an atomic action of one process. If the action is not possible, try
// changes nothing and reports false.
type step struct {
	name string
	try  func(*state, *process) bool
}

var (
	stepsWithinEpoch = []step{
		{name: "receives a change", try: (*state).receive},
		{name: "prepares a report", try: (*state).prepareReport},
		{name: "writes its report", try: (*state).writeReport},
		{name: "acquires the key", try: (*state).acquire},
		{name: "releases the key", try: (*state).release},
	}
	membershipSteps = []step{
		{name: "joins", try: (*state).join},
		{name: "loses its lease", try: (*state).loseLease},
	}
	allSteps = slices.Concat(stepsWithinEpoch, membershipSteps)
)

func (s *state) join(p *process) bool {
	if p.view != nil {
		return false
	}
	s.startEpoch()
	p.joinRev = s.revision
	s.publish(p, newReport(0, p.claimed()))
	p.view = newView(p.name, s.members, s.place)
	return true
}

// loseLease deletes p's member record. If p claims the key, it does not notice
// until its watch tells it. Otherwise this is the same as leaving.
func (s *state) loseLease(p *process) bool {
	if !s.isMember(p) {
		return false
	}
	s.startEpoch()
	s.commit(change{revision: s.revision, name: p.name, deleted: true})
	if p.claimedUnder == 0 {
		p.forgetMembership()
	}
	return true
}

func (s *state) receive(p *process) bool {
	if len(p.inbox) == 0 {
		return false
	}
	c := p.inbox[0]
	p.inbox = p.inbox[1:]
	if c.deleted && c.name == p.name {
		p.forgetMembership()
		return true
	}

	v := *p.view
	v.members = maps.Clone(v.members)
	v.epochs = slices.Clone(v.epochs)
	v.apply(c)
	p.view = &v
	return true
}

func (s *state) prepareReport(p *process) bool {
	if p.view == nil || p.pending != nil {
		return false
	}
	next, changed := p.view.nextReport(p.published, p.claimed())
	if changed {
		p.pending = &next
	}
	return changed
}

func (s *state) writeReport(p *process) bool {
	if p.pending == nil || !s.isMember(p) {
		return false
	}
	s.revision++
	s.publish(p, *p.pending)
	p.pending = nil
	return true
}

func (s *state) acquire(p *process) bool {
	// A real replica relies on its lease deadline in place of isMember.
	if !s.isMember(p) || p.claimedUnder != 0 {
		return false
	}
	if !p.view.owns(modelKey) || s.blocked(p.view, modelKey) {
		return false
	}
	s.violation = s.checkSafety(p)
	p.claimedUnder = p.joinRev
	return true
}

func (s *state) release(p *process) bool {
	if p.claimedUnder == 0 {
		return false
	}
	p.claimedUnder = 0
	return true
}

func (s *state) isMember(p *process) bool {
	_, ok := s.members[p.name]
	return ok
}

func (s *state) startEpoch() {
	s.revision = (s.revision/revisionsPerEpoch + 1) * revisionsPerEpoch
}

// publish writes r to p's member record.
func (s *state) publish(p *process, r report) {
	p.published = r
	record := parseMemberRecord(p.joinRev, []byte(r.encode()))
	s.commit(change{revision: s.revision, name: p.name, record: record})
}

// commit applies c to etcd and sends it to every watch.
func (s *state) commit(c change) {
	s.members = maps.Clone(s.members)
	if c.deleted {
		delete(s.members, c.name)
	} else {
		s.members[c.name] = c.record
	}

	for i, p := range s.processes {
		if p.view != nil {
			s.processes[i].inbox = append(slices.Clip(p.inbox), c)
		}
	}
}

// checkSafety returns an error if p must not acquire the key. A claimant that has
// lost its lease does not count, unless p knows that it has rejoined.
func (s *state) checkSafety(p *process) error {
	for _, other := range s.processes {
		if other.claimedUnder == 0 {
			continue
		}
		hasLease := s.members[other.name].joinRev == other.claimedUnder
		known, ok := p.view.members[other.name]
		if hasLease || (ok && known.joinRev == other.joinRev) {
			return fmt.Errorf("safety: %s still claims the key", other.name)
		}
	}
	return nil
}

// check returns an error if s violates safety or liveness.
func (s *state) check() error {
	if s.violation != nil {
		return s.violation
	}
	for _, p := range s.processes {
		waiting := p.view != nil && p.view.owns(modelKey) && s.blocked(p.view, modelKey)
		if waiting && len(s.transitions(stepsWithinEpoch)) == 0 {
			return fmt.Errorf("liveness: %s waits for the key forever", p.name)
		}
	}
	return nil
}

// A transition is a step by one process, and the resulting state.
type transition struct {
	description string
	next        *state
}

// transitions returns every way in which a process can take one of steps.
func (s *state) transitions(steps []step) []transition {
	var all []transition
	next := s.clone()
	for i, name := range s.names {
		for _, step := range steps {
			if step.try(next, &next.processes[i]) {
				all = append(all, transition{description: name + " " + step.name, next: next})
				next = s.clone()
			}
		}
	}
	return all
}

func (s *state) clone() *state {
	clone := *s
	clone.processes = slices.Clone(s.processes)
	return &clone
}

func (m *model) place(members []string) placement {
	owner := m.owner(members)
	return func(string) string { return owner }
}

// emptyGroup returns the state in which no process has joined.
func (m *model) emptyGroup() *state {
	s := &state{model: m, members: make(map[string]memberRecord)}
	for _, name := range m.names {
		s.processes = append(s.processes, process{name: name})
	}
	return s
}

// findViolation returns the first error in a fixed series of random walks, so
// the real rule faces the same executions that expose the mutants.
func findViolation(blocked func(*view, string) bool) error {
	const numWalks = 300
	random := rand.New(rand.NewPCG(1, 1))
	for range numWalks {
		if err := randomWalk(blocked, random.IntN); err != nil {
			return err
		}
	}
	return nil
}

// randomWalk checks one execution of five processes with any number of epochs.
// It calls choose to pick a number in [0, n).
func randomWalk(blocked func(*view, string) bool, choose func(n int) int) error {
	const numSteps = 200

	salt := choose(math.MaxInt16)
	m := model{
		names:   []string{"a", "b", "c", "d", "e"},
		blocked: blocked,
		owner: func(members []string) string {
			hash := xxhash.Sum64String(fmt.Sprint(salt, members))
			return members[hash%uint64(len(members))]
		},
	}

	s := m.emptyGroup()
	var trace strings.Builder
	for range numSteps {
		// Keep joins and leaves rare, or no handoff would ever complete.
		steps := stepsWithinEpoch
		if choose(4) == 0 {
			steps = allSteps
		}
		possible := s.transitions(steps)
		if len(possible) == 0 {
			continue
		}

		t := possible[choose(len(possible))]
		s = t.next
		fmt.Fprintln(&trace, t.description)
		if err := s.check(); err != nil {
			return fmt.Errorf("%s%w", &trace, err)
		}
	}
	return nil
}
