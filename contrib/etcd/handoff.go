package etcd

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"

	"github.com/cespare/xxhash/v2"
	"github.com/dgryski/go-rendezvous"

	"example.com/typedqueue"
)

// This file defines the handoff protocol. It does no I/O and no locking, which
// lets model_test.go check random interleavings of five members.
//
// In this file, a key always identifies an object to be reconciled. The entry
// that a member keeps in etcd, attached to its lease, is its member record.
//
// All members see the changes to the member records in the same order, but not
// at the same time. An epoch is a period in which no member joins or leaves.
// Within an epoch, every key has exactly one owner.
//
// A member claims a key while it runs a task for the key. The member's record
// contains a report: the revision that the member has seen, and the keys that it
// still claims although it no longer owns them.
//
// A member may acquire a key if it owns the key in the latest epoch it knows,
// and every other member meets two conditions:
//
//  1. Its latest report does not list the key.
//  2. It has not owned the key in the epoch of that report or any later one.
//
// Therefore two members never claim the same key. Suppose that members A and B
// both claimed a key. They must have acquired the key in different epochs; say
// that B's epoch was the later. Consider the latest report of A that B knew. If
// A acquired the key before that report, then either the report lists the key,
// contrary to condition 1, or A still owned the key, contrary to condition 2. If
// A acquired the key after the report, then A owned the key in the report's
// epoch or a later epoch, again contrary to condition 2.

// A placement maps each key to its owner, for a fixed set of members.
type placement func(key string) string

// newPlacement returns the placement for members, which must be sorted. Without
// members, every key maps to "".
//
// It uses rendezvous hashing, so adding or removing a member moves only the keys
// that this member gains or loses. The result must be the same in all processes
// and in all versions of this package.
func newPlacement(members []string) placement {
	return rendezvous.New(members, xxhash.Sum64String).Lookup
}

// A report is the value of a member record.
type report struct {
	// Seen is the revision of the latest change that the member has seen. Zero
	// stands for the revision at which it joined.
	Seen int64 `json:"seen,omitempty"`

	// Claims lists, in sorted order, the keys that the member claims but does not
	// own. The keys are stored as bytes because they need not be valid UTF-8.
	// The JSON name must not change, because replicas of other versions read it.
	Claims [][]byte `json:"holds,omitempty"`
}

func newReport(seenRev int64, claims typedqueue.Set[string]) report {
	r := report{Seen: seenRev}
	for _, key := range slices.Sorted(claims.All()) {
		r.Claims = append(r.Claims, []byte(key))
	}
	return r
}

func (r report) encode() string {
	data, err := json.Marshal(r)
	if err != nil {
		panic(err) // unreachable: integers and bytes can always be encoded
	}
	return string(data)
}

// A memberRecord is a member's entry in etcd, in parsed form.
type memberRecord struct {
	joinRev int64                  // the revision at which the record was created
	seenRev int64                  // report.Seen, or joinRev if that is later
	claims  typedqueue.Set[string] // report.Claims
}

// parseMemberRecord parses the value of a member record. A member with a
// malformed report is taken to have seen nothing, which blocks every key.
func parseMemberRecord(joinRev int64, value []byte) memberRecord {
	var r report
	if err := json.Unmarshal(value, &r); err != nil {
		return memberRecord{joinRev: joinRev}
	}

	claims := typedqueue.SetOf[string]()
	for _, key := range r.Claims {
		claims.Insert(string(key))
	}
	return memberRecord{joinRev: joinRev, seenRev: max(joinRev, r.Seen), claims: claims}
}

// A change is a write to a member record, or its deletion.
type change struct {
	revision int64
	name     string
	deleted  bool
	record   memberRecord // unless deleted
}

// An epoch is a period in which no member joins or leaves.
type epoch struct {
	start   int64    // the revision at which it began
	members []string // sorted
	ownerOf placement
}

// A view is what one member, self, knows about the group.
type view struct {
	self    string
	place   func(members []string) placement
	seenRev int64                   // the revision of the latest change
	members map[string]memberRecord // including self
	epochs  []epoch                 // oldest first; never empty
}

// newView returns the view of self, given the members at the time it joined.
func newView(self string, members map[string]memberRecord, place func([]string) placement) *view {
	v := &view{self: self, place: place, seenRev: members[self].joinRev, members: members}
	v.startEpoch()
	return v
}

// apply updates v. It must be called for every change, in order.
func (v *view) apply(c change) {
	v.seenRev = c.revision
	switch {
	case c.deleted:
		delete(v.members, c.name)
		v.startEpoch()
	case c.record.joinRev == c.revision:
		v.members[c.name] = c.record
		v.startEpoch()
	default:
		v.members[c.name] = c.record
	}
	v.pruneEpochs()
}

func (v *view) startEpoch() {
	names := slices.Sorted(maps.Keys(v.members))
	v.epochs = append(v.epochs, epoch{start: v.seenRev, members: names, ownerOf: v.place(names)})
}

// pruneEpochs drops the epochs whose end all other members have reported seeing.
func (v *view) pruneEpochs() {
	seenByAll := v.seenRev
	for name, record := range v.members {
		if name != v.self {
			seenByAll = min(seenByAll, record.seenRev)
		}
	}
	for len(v.epochs) > 1 && v.epochs[1].start <= seenByAll {
		v.epochs = v.epochs[1:]
	}
}

func (v *view) currentEpoch() epoch {
	return v.epochs[len(v.epochs)-1]
}

// owns reports whether self owns key in the current epoch.
func (v *view) owns(key string) bool {
	return v.currentEpoch().ownerOf(key) == v.self
}

// blocker returns another member that may have a claim on key, if there is one.
func (v *view) blocker(key string) (name string, blocked bool) {
	for _, name := range v.currentEpoch().members {
		if name != v.self && v.mayHaveClaim(name, v.members[name], key) {
			return name, true
		}
	}
	return "", false
}

// blocked reports whether another member may have a claim on key.
func (v *view) blocked(key string) bool {
	_, blocked := v.blocker(key)
	return blocked
}

// mayHaveClaim reports whether the named member may have a claim on key: either
// its latest report lists the key, or the member has owned the key in the epoch
// of that report or a later one.
func (v *view) mayHaveClaim(name string, record memberRecord, key string) bool {
	if record.claims.Contains(key) {
		return true
	}
	for _, e := range slices.Backward(v.epochs) {
		if e.ownerOf(key) == name {
			return true
		}
		if e.start <= record.seenRev {
			return false // e is the epoch of the report
		}
	}
	// The report is from before self joined, when the member may have owned
	// any key.
	return true
}

// nextReport returns the report for self given the keys that it claims. The
// changed result says whether the new report differs from last in a way that
// other members care about.
func (v *view) nextReport(last report, claimed typedqueue.Set[string]) (next report, changed bool) {
	notOwned := typedqueue.SetOf[string]()
	for key := range claimed {
		if !v.owns(key) {
			notOwned.Insert(key)
		}
	}
	next = newReport(v.seenRev, notOwned)

	lastSeen := max(last.Seen, v.members[v.self].joinRev)
	sameEpoch := lastSeen >= v.currentEpoch().start
	sameClaims := slices.EqualFunc(last.Claims, next.Claims, bytes.Equal)
	return next, !sameEpoch || !sameClaims
}
