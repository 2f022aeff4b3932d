package kube_test

import (
	"strconv"
	"testing"

	"k8s.io/client-go/tools/cache"

	"example.com/typedqueue"
)

// An indexedStore is a store with one index.
type indexedStore struct {
	typedqueue.Sink[object]
	lookUp func(value string) []object

	// indexFunc is set by the scenario, and may be changed between writes.
	indexFunc func(object) string
}

var indexedStores = pair[constructor[*indexedStore]]{
	upstream: func(t *testing.T) *indexedStore {
		s := new(indexedStore)
		indexer := cache.NewIndexer(upstreamKey, cache.Indexers{
			"index": func(obj any) ([]string, error) { return []string{s.indexFunc(obj.(object))}, nil },
		})
		s.Sink = upstreamSink{store: indexer}
		s.lookUp = func(value string) (objs []object) {
			found, err := indexer.ByIndex("index", value)
			if err != nil {
				t.Fatal(err)
			}
			for _, obj := range found {
				objs = append(objs, obj.(object))
			}
			return objs
		}
		return s
	},
	typedqueue: func(*testing.T) *indexedStore {
		store := typedqueue.NewStore(objectKey)
		s := &indexedStore{Sink: store}
		index := typedqueue.NewIndex(store, func(obj object) []string { return []string{s.indexFunc(obj)} })
		s.lookUp = index.Get
		return s
	},
}

func TestIndexFollowsWrites(t *testing.T) {
	compare(t, indexedStores, both([][]object{{b1}, {a2}}), func(s *indexedStore) [][]object {
		s.indexFunc = func(obj object) string { return strconv.Itoa(obj.Version) }
		s.Replace([]object{a1, b1, c1})
		s.Update(a2)
		s.Delete(c2)
		return [][]object{s.lookUp("1"), s.lookUp("2")}
	})
}

func TestIndexPanicLeavesStoreUnchanged(t *testing.T) {
	want := pair[[]object]{upstream: []object{a2}, typedqueue: []object{a1}}
	compare(t, indexedStores, want, func(s *indexedStore) []object {
		s.indexFunc = func(object) string { return "old" }
		s.Add(a1)

		s.indexFunc = func(object) string { panic("bug") }
		panicValue(func() { s.Update(a2) })
		return s.lookUp("old")
	})
}

func TestIndexSurvivesMutatedObject(t *testing.T) {
	wantStaleEntries := pair[int]{upstream: 1, typedqueue: 0}
	compare(t, indexedStores, wantStaleEntries, func(s *indexedStore) int {
		s.indexFunc = func(object) string { return "old" }
		s.Add(a1)

		// To the store, this looks as if a1 had been modified in place.
		s.indexFunc = func(object) string { return "new" }
		s.Update(a2)
		return len(s.lookUp("old"))
	})
}
