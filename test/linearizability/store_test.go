package verify

import (
	"fmt"
	"runtime"
	"testing"

	"github.com/anishathalye/porcupine"

	"example.com/typedqueue"
)

// A store is a Store with an Index of the objects whose versions are odd, or a model of both.
type store interface {
	typedqueue.Sink[object]
	DeleteKey(key int)
	all() versions
	odd() versions
}

// versions has the content of a store: for each key a version from 1 to 9, or 0 if there is none.
type versions [keys]int

func versionsOf(objs []object) (v versions) {
	for _, o := range objs {
		v[o.key] = o.version
	}
	return v
}

type realStore struct {
	*typedqueue.Store[int, object]
	isOdd *typedqueue.Index[bool, int, object]
}

func newStore() *realStore {
	s := typedqueue.NewStore(keyOf)
	return &realStore{s, typedqueue.NewIndex(s, func(o object) []bool { return []bool{o.version%2 == 1} })}
}

func (s *realStore) all() versions { return versionsOf(s.List()) }
func (s *realStore) odd() versions { return versionsOf(s.isOdd.Get(true)) }

type storeModel struct{ versions }

func (m *storeModel) Add(o object)          { m.versions[o.key] = o.version }
func (m *storeModel) Update(o object)       { m.Add(o) }
func (m *storeModel) Delete(o object)       { m.DeleteKey(o.key) }
func (m *storeModel) DeleteKey(key int)     { m.versions[key] = 0 }
func (m *storeModel) Replace(objs []object) { m.versions = versionsOf(objs) }
func (m *storeModel) all() versions         { return m.versions }

func (m *storeModel) odd() (odd versions) {
	for key, version := range m.versions {
		odd[key] = version * (version % 2)
	}
	return odd
}

func change(c *client[store]) {
	for range 10 {
		o := object{c.IntN(keys), 1 + c.IntN(9)}
		switch c.IntN(4) {
		case 0:
			c.do(fmt.Sprintf("DeleteKey(%d)", o.key), func(s store) any { s.DeleteKey(o.key); return nil })
		case 1:
			list := []object{o, {(o.key + 1) % keys, 1 + c.IntN(9)}}
			c.do(fmt.Sprint("Replace", list), func(s store) any { s.Replace(list); return nil })
		default:
			c.do(fmt.Sprint("Add", o), func(s store) any { s.Add(o); return nil })
		}
		runtime.Gosched()
	}
}

func read(c *client[store]) {
	for range 10 {
		c.do("List()", func(s store) any { return s.all() })
		runtime.Gosched()
		c.do("Index.Get(odd)", func(s store) any { return s.odd() })
	}
}

func runStore(s store) []porcupine.Operation { return run(s, change, read, read) }

func TestStoreLinearizable(t *testing.T) {
	mustExplain(t, modelOf[storeModel, store](), func() []porcupine.Operation { return runStore(newStore()) })
}

type replacesOneByOne struct{ *realStore }

func (s replacesOneByOne) Replace(objs []object) {
	s.realStore.Replace(nil)
	for _, o := range objs {
		runtime.Gosched()
		s.Add(o)
	}
}

type getsAfterTheIndex struct{ *realStore }

func (s getsAfterTheIndex) odd() (v versions) {
	for _, key := range s.isOdd.Keys(true) {
		runtime.Gosched()
		o, _ := s.Get(key)
		v[key] = o.version
	}
	return v
}

func TestBrokenStores(t *testing.T) {
	model := modelOf[storeModel, store]()
	mustFind(t, model, func() []porcupine.Operation { return runStore(replacesOneByOne{newStore()}) })
	mustFind(t, model, func() []porcupine.Operation { return runStore(getsAfterTheIndex{newStore()}) })
}
