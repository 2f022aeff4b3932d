package etcd

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"

	"github.com/cespare/xxhash/v2"
	"github.com/dgryski/go-rendezvous"
)

// How replicas hand over keys
//
// Each replica is a member while it has a key in etcd, which is bound to its lease. All replicas
// see the changes of the members' keys in the same order, but not at the same time. An epoch is
// the time between two changes of who is a member. Within an epoch, each key has one owner.
//
// The value of a member's key is its report. It says up to which revision the member has seen
// changes, and which keys it is still working on that belonged to others by then.
//
// A replica may start to work on a key if it owns the key in the newest epoch that it knows, and if
// both are true for each other member:
//
//   - its last report does not name the key, and
//   - it has not owned the key in any epoch from the one of that report until now.
//
// So two members never work on a key at the same time. Assume that m and p do, and that m started
// in a later epoch than p. (Within one epoch, the key has only one owner.) When m started, it knew
// a report of p. If p had started before that report, the report named the key, or p owned the key
// in the epoch of the report. If p started after it, p owned the key in an epoch between that of
// the report and that in which m started. In each case m had to wait.

// OwnerOf returns the member that key belongs to, or "" if there are none. The order of members
// does not matter. If a member joins or leaves, only the keys that it gets or had change their
// owner. The result is the same in all processes and all versions of this module.
func OwnerOf(key string, members []string) string {
	return placementOf(slices.Sorted(slices.Values(members)))(key)
}

// A placement returns the owner of a key. It never changes.
type placement func(key string) string

// placementOf returns the placement of keys on members, which must be sorted.
func placementOf(members []string) placement {
	return rendezvous.New(members, xxhash.Sum64String).Lookup
}

// A report is the value of a member's key.
type report struct {
	Seen  int64    `json:"seen,omitempty"`  // 0: the revision at which the member joined
	Holds [][]byte `json:"holds,omitempty"` // bytes, since JSON strings must be valid UTF-8
}

func newReport(seen int64, holds map[string]bool) report {
	r := report{Seen: seen}
	for _, key := range slices.Sorted(maps.Keys(holds)) {
		r.Holds = append(r.Holds, []byte(key))
	}
	return r
}

func (r report) encode() string {
	text, err := json.Marshal(r)
	if err != nil {
		panic(err) // cannot happen: all reports can be encoded
	}
	return string(text)
}

// A member is what other replicas know about a replica.
type member struct {
	created int64 // the revision at which it joined
	seen    int64 // according to its last report
	holds   map[string]bool
}

// newMember returns the member that joined at revision created and whose last report is value.
func newMember(created int64, value []byte) member {
	var r report
	if json.Unmarshal(value, &r) != nil {
		return member{created: created} // it may hold any key
	}
	m := member{created: created, seen: max(created, r.Seen), holds: map[string]bool{}}
	for _, key := range r.Holds {
		m.holds[string(key)] = true
	}
	return m
}

// An epoch is a period in which no replica joined or left.
type epoch struct {
	from    int64 // the revision at which it began
	members []string
	owner   placement
}

// A view is what one replica knows about the members.
type view struct {
	self    string
	place   func(members []string) placement
	seen    int64             // the revision of the last change that was applied
	members map[string]member // self is one of them
	epochs  []epoch           // all from that of the oldest report until now
}

// newView returns the view of self, which joined at revision seen.
func newView(self string, seen int64, members map[string]member, place func([]string) placement) *view {
	v := &view{self: self, place: place, seen: seen, members: members}
	v.beginEpoch()
	return v
}

// now returns the newest epoch.
func (v *view) now() epoch { return v.epochs[len(v.epochs)-1] }

func (v *view) beginEpoch() {
	names := slices.Sorted(maps.Keys(v.members))
	v.epochs = append(v.epochs, epoch{v.seen, names, v.place(names)})
	v.forgetEpochs()
}

// put updates the view: at revision, the key of a member was written.
func (v *view) put(revision int64, name string, m member) {
	old := v.members[name]
	v.members[name] = m
	v.seen = revision
	if old.created != m.created {
		v.beginEpoch()
	} else {
		v.forgetEpochs()
	}
}

// deleted updates the view: at revision, the key of a member was deleted.
func (v *view) deleted(revision int64, name string) {
	delete(v.members, name)
	v.seen = revision
	v.beginEpoch()
}

// forgetEpochs drops the epochs that ended before the oldest report.
func (v *view) forgetEpochs() {
	oldest := v.seen
	for name, m := range v.members {
		if name != v.self {
			oldest = min(oldest, m.seen)
		}
	}
	for len(v.epochs) > 1 && v.epochs[1].from <= oldest {
		v.epochs = slices.Delete(v.epochs, 0, 1)
	}
}

// owns reports whether self owns key now.
func (v *view) owns(key string) bool { return v.now().owner(key) == v.self }

// blocked reports whether another member may be working on key, which self owns now.
func (v *view) blocked(key string) bool {
	for name, m := range v.members {
		if name != v.self && v.mayHold(name, m, key) {
			return true
		}
	}
	return false
}

// mayHold reports whether member m may be working on key, which self owns now.
func (v *view) mayHold(name string, m member, key string) bool {
	if m.holds[key] || m.seen < v.epochs[0].from { // the second: it has not reported since self joined
		return true
	}
	for i := len(v.epochs) - 1; v.epochs[i].from > m.seen; i-- {
		if v.epochs[i-1].owner(key) == name {
			return true
		}
	}
	return false
}

// report returns what self has to report while it works on the keys of held.
func (v *view) report(held map[string]bool) report {
	foreign := maps.Clone(held)
	maps.DeleteFunc(foreign, func(key string, _ bool) bool { return v.owns(key) })
	return newReport(v.seen, foreign)
}

// isNews reports whether next tells the other members more than the report last: it is from another
// epoch, or names other keys.
func (v *view) isNews(last, next report) bool {
	return max(last.Seen, v.members[v.self].created) < v.now().from || !slices.EqualFunc(last.Holds, next.Holds, bytes.Equal)
}
