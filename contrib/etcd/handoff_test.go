package etcd

import (
	"fmt"
	"testing"

	"pgregory.net/rapid"
)

// numbered returns the strings "prefix-0" to "prefix-<n-1>".
func numbered(prefix string, n int) []string {
	names := make([]string, n)
	for i := range names {
		names[i] = fmt.Sprintf("%s-%d", prefix, i)
	}
	return names
}

// ownerOf returns the owner of key in a view of the named members.
func ownerOf(key string, names []string) string {
	members := make(map[string]memberRecord)
	for _, name := range names {
		members[name] = memberRecord{}
	}
	return newView("", members, newPlacement).currentEpoch().ownerOf(key)
}

// If the hash changed, two replicas could own one key during a rolling upgrade.
func TestOwnerIsStableAcrossVersions(t *testing.T) {
	members := numbered("replica", 5)
	owners := map[string]string{
		"":         "replica-4",
		"a":        "replica-3",
		"key-1":    "replica-0",
		"key-2":    "replica-1",
		"orders/7": "replica-4",
		"\x00\xff": "replica-1",
	}
	for key, want := range owners {
		if got := ownerOf(key, members); got != want {
			t.Errorf("ownerOf(%q) = %q, want %q", key, got, want)
		}
	}
}

func TestOwnerIsEmptyWithoutMembers(t *testing.T) {
	if got := ownerOf("key", nil); got != "" {
		t.Errorf(`ownerOf("key", nil) = %q, want ""`, got)
	}
}

func TestPropertyOwnerIgnoresOrderOfMembers(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		key := rapid.String().Draw(t, "key")
		members := rapid.SliceOfDistinct(rapid.String(), rapid.ID).Draw(t, "members")
		shuffled := rapid.Permutation(members).Draw(t, "shuffled")

		if got, want := ownerOf(key, shuffled), ownerOf(key, members); got != want {
			t.Errorf("owner after shuffling = %q, want %q", got, want)
		}
	})
}

func TestPropertyKeysMoveOnlyToJoiningMember(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		key := rapid.String().Draw(t, "key")
		members := rapid.SliceOfNDistinct(rapid.String(), 2, 8, rapid.ID).Draw(t, "members")
		joiner, others := members[0], members[1:]

		before, after := ownerOf(key, others), ownerOf(key, members)
		if after != before && after != joiner {
			t.Errorf("key moved from %q to %q when %q joined", before, after, joiner)
		}
	})
}
