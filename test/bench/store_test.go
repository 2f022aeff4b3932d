//go:build unix

package bench

import (
	"runtime"
	"testing"

	"k8s.io/client-go/tools/cache"

	"example.com/typedqueue"
)

// A store holds pods and indexes them by node and by owner.
type store struct {
	update func(*pod)            // adds or replaces a pod
	lookUp func(node string) int // fetches a node's pods and returns their number
}

var stores = map[string]func() store{
	"typedqueue": newTypedStore,
	"client-go":  newClientGoStore,
}

func BenchmarkStore(b *testing.B) {
	pods := makePods(benchItems, 0)

	b.Run("Add", func(b *testing.B) {
		compare(b, stores, func(b *testing.B, newStore func() store) {
			measure(b, func() { updateAll(newStore(), pods) })
		})
	})

	b.Run("UpdateSameNode", func(b *testing.B) {
		benchmarkUpdate(b, pods, makePods(benchItems, 0))
	})

	b.Run("UpdateNewNode", func(b *testing.B) {
		benchmarkUpdate(b, pods, makePods(benchItems, 1))
	})

	b.Run("IndexLookup", func(b *testing.B) {
		compare(b, stores, func(b *testing.B, newStore func() store) {
			s := newStore()
			updateAll(s, pods)
			measure(b, func() { lookUpAll(s, pods) })
		})
	})
}

func BenchmarkStoreMemory(b *testing.B) {
	pods := makePods(benchItems, 0)
	compare(b, stores, func(b *testing.B, newStore func() store) {
		measureMemory(b, len(pods), func() (release func()) {
			s := newStore()
			updateAll(s, pods)
			return func() { runtime.KeepAlive(s) }
		})
	})
}

// benchmarkUpdate alternates between two versions of the same pods.
func benchmarkUpdate(b *testing.B, first, second []*pod) {
	compare(b, stores, func(b *testing.B, newStore func() store) {
		current, next := first, second
		s := newStore()
		updateAll(s, current)

		measure(b, func() {
			updateAll(s, next)
			current, next = next, current
		})
	})
}

func updateAll(s store, pods []*pod) {
	for _, p := range pods {
		s.update(p)
	}
}

// lookUpAll looks up each node of pods once, and returns how many pods it found.
func lookUpAll(s store, pods []*pod) int {
	found := 0
	for i := 0; i < len(pods); i += podsPerNode {
		found += s.lookUp(pods[i].node)
	}
	return found
}

func newTypedStore() store {
	s := typedqueue.NewStore(podKey)
	byNode := typedqueue.NewIndex(s, func(p *pod) []string { return []string{p.node} })
	typedqueue.NewIndex(s, func(p *pod) []string { return []string{p.owner} })
	return store{
		update: s.Update,
		lookUp: func(node string) int { return len(byNode.Get(node)) },
	}
}

func newClientGoStore() store {
	const byNode, byOwner = "node", "owner"
	s := cache.NewIndexer(clientGoPodKey, cache.Indexers{
		byNode:  func(obj any) ([]string, error) { return []string{obj.(*pod).node}, nil },
		byOwner: func(obj any) ([]string, error) { return []string{obj.(*pod).owner}, nil },
	})
	return store{
		update: func(p *pod) { must(s.Update(p)) },
		lookUp: func(node string) int {
			pods, err := s.ByIndex(byNode, node)
			must(err)
			return len(pods)
		},
	}
}

func TestUpdateAllReindexesEveryPod(t *testing.T) {
	const nodes = testItems / podsPerNode
	pods := makePods(testItems, 0)
	moved := makePods(testItems, nodes)

	for name, newStore := range stores {
		t.Run(name, func(t *testing.T) {
			s := newStore()
			updateAll(s, pods)
			updateAll(s, moved)

			if got := lookUpAll(s, pods); got != 0 {
				t.Errorf("got %d pods on the old nodes, want 0", got)
			}
			if got := lookUpAll(s, moved); got != testItems {
				t.Errorf("got %d pods on the new nodes, want %d", got, testItems)
			}
		})
	}
}
