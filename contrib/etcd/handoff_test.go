package etcd

import (
	"fmt"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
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

// If the hash changed, two replicas could own one key during a rolling upgrade.
func TestOwnerOfIsStableAcrossVersions(t *testing.T) {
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
		if got := OwnerOf(key, members); got != want {
			t.Errorf("OwnerOf(%q) = %q, want %q", key, got, want)
		}
	}
}

func TestOwnerOfIsEmptyWithoutMembers(t *testing.T) {
	if got := OwnerOf("key", nil); got != "" {
		t.Errorf(`OwnerOf("key", nil) = %q, want ""`, got)
	}
}

func TestPropertyOwnerOfIgnoresOrder(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		key := rapid.String().Draw(t, "key")
		members := rapid.SliceOfDistinct(rapid.String(), rapid.ID).Draw(t, "members")
		shuffled := rapid.Permutation(members).Draw(t, "shuffled")
		original := slices.Clone(shuffled)

		if got, want := OwnerOf(key, shuffled), OwnerOf(key, members); got != want {
			t.Errorf("owner after shuffling = %q, want %q", got, want)
		}
		if diff := cmp.Diff(original, shuffled); diff != "" {
			t.Errorf("OwnerOf modified its argument (-want +got):\n%s", diff)
		}
	})
}
