package etcd

import (
	"fmt"
	"math"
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

var memberNames = rapid.SliceOfNDistinct(rapid.StringN(1, 8, -1), 1, 12, rapid.ID)

func TestPropertyOwnerOfIgnoresOrder(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		key := rapid.String().Draw(t, "key")
		members := memberNames.Draw(t, "members")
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

func TestPropertyOnlyKeysOfLeavingMemberMove(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		members := memberNames.Draw(t, "members")
		leaving, staying := members[0], members[1:]

		for _, key := range numbered("key", 20) {
			before, after := OwnerOf(key, members), OwnerOf(key, staying)
			if before != leaving && after != before {
				t.Fatalf("when %q left, %q moved from %q to %q", leaving, key, before, after)
			}
		}
	})
}

func TestKeysAreSpreadEvenly(t *testing.T) {
	const numKeys = 20_000
	keys := numbered("key", numKeys)
	for _, n := range []int{2, 3, 5, 10, 100} {
		members := numbered("replica", n)
		ownerOf := newPlacement(members)
		owned := make(map[string]float64)
		for _, key := range keys {
			owned[ownerOf(key)]++
		}

		// Allow five standard deviations of the binomial distribution.
		p := 1 / float64(n)
		want := numKeys * p
		tolerance := 5 * math.Sqrt(numKeys*p*(1-p))
		for _, name := range members {
			if got := owned[name]; math.Abs(got-want) > tolerance {
				t.Errorf("%s of %d owns %v keys, want %.0f ± %.0f", name, n, got, want, tolerance)
			}
		}
	}
}
