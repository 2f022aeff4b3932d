package typedqueue_test

import (
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"example.com/typedqueue"
)

// This file states the contract of DeltaFIFO: first three rules on their own,
// and then all of them as a model.

// However often attempts fail, a consumer receives every change to an object
// once, in the order in which the changes were made.
func TestPropertyDeltasKeepTheirOrder(t *testing.T) {
	checkProperty(t, deltasKeepTheirOrder)
}

func deltasKeepTheirOrder(t *rapid.T) {
	q := typedqueue.NewDeltaFIFO(simObject.key)
	q.Limiter = fixedBackoff(0)
	source := newSimSource(q)

	undelivered := make(map[int]typedqueue.Deltas[simObject])
	update := func(t *rapid.T) {
		obj := source.put(drawItem(t))
		q.Update(obj)
		delta := typedqueue.Delta[simObject]{Type: typedqueue.Updated, Object: obj}
		undelivered[obj.Key] = append(undelivered[obj.Key], delta)
	}

	repeatActions(t, map[string]func(*rapid.T){
		"Update": update,
		"Pop": func(t *rapid.T) {
			popOrSkip(t, q, func(key int, deltas typedqueue.Deltas[simObject], _ bool) error {
				requireEqual(t, "changes, oldest first", deltas, undelivered[key])
				update(t)
				if rapid.Bool().Draw(t, "fail") {
					return errTest
				}
				undelivered[key] = undelivered[key][len(deltas):]
				return nil
			})
		},
	})
}

// Consecutive deletions of an object are delivered as one.
func TestPropertyDeletionsCollapse(t *testing.T) {
	checkProperty(t, deletionsCollapse)
}

func deletionsCollapse(t *rapid.T) {
	q := typedqueue.NewDeltaFIFO(simObject.key)
	q.Limiter = fixedBackoff(0)
	source := newSimSource(q)

	process := func(_ int, deltas typedqueue.Deltas[simObject], _ bool) error {
		for i := 1; i < len(deltas); i++ {
			if deltas[i-1].Type == typedqueue.Deleted && deltas[i].Type == typedqueue.Deleted {
				t.Fatalf("two deletions in a row: %+v", deltas)
			}
		}
		return nil
	}
	repeatActions(t, map[string]func(*rapid.T){
		"Write": source.write,
		"Pop":   func(t *rapid.T) { source.popWhileWriting(t, process) },
	})
}

// HasSynced becomes true when the last key of the initial list has succeeded,
// whatever else is written in the meantime.
func TestPropertyHasSyncedFollowsInitialList(t *testing.T) {
	checkProperty(t, hasSyncedFollowsInitialList)
}

func hasSyncedFollowsInitialList(t *rapid.T) {
	q := typedqueue.NewDeltaFIFO(simObject.key)
	q.Limiter = fixedBackoff(0)
	source := newSimSource(q)
	requireEqual(t, "HasSynced() before the initial list", q.HasSynced(), false)

	source.replace(t)
	unprocessed := slices.Collect(maps.Keys(source.objects))
	process := func(key int, _ typedqueue.Deltas[simObject], initial bool) error {
		requireEqual(t, "whether the key is initial", initial, slices.Contains(unprocessed, key))
		unprocessed = without(unprocessed, key)
		return nil
	}
	t.Repeat(map[string]func(*rapid.T){
		"Write": source.write,
		"Pop":   func(t *rapid.T) { source.popWhileWriting(t, process) },
		"":      func(t *rapid.T) { requireEqual(t, "HasSynced()", q.HasSynced(), len(unprocessed) == 0) },
	})
}

// After any sequence of writes, before, during and after attempts that may fail,
// a DeltaFIFO delivers the same changes as its model at the same times.
func TestPropertyDeltaFIFOMatchesModel(t *testing.T) {
	checkModel(t, deltaFIFOMatchesModel)
}

func deltaFIFOMatchesModel(t *rapid.T) {
	rapid.SyncTest(t, func(t *rapid.T) {
		m := &deltaModel{fifoModel: newFIFOModel[modelDeltas](t), coalesce: rapid.Bool().Draw(t, "Coalesce")}
		m.merge = m.concat
		m.object = func(deltas modelDeltas) modelObject { return deltas[len(deltas)-1].Object }
		m.clone = cloneAndClear

		q := typedqueue.NewDeltaFIFO(modelObject.key)
		q.Limiter = m.limiter
		q.Coalesce = m.coalesce
		transform := func(obj modelObject) modelObject { return obj }
		if rapid.Bool().Draw(t, "Transform") {
			transform = func(obj modelObject) modelObject {
				return modelObject{Key: (obj.Key + 1) % numSimItems, Value: obj.Value + "'"}
			}
			q.Transform = transform
		}
		if rapid.Bool().Draw(t, "KnownObjects") {
			m.known = make(objectMap)
			m.known.replace(drawObjects(t))
			q.KnownObjects = m.known
		}

		runFIFOModel(t, q, m.fifoModel, map[string]func(*rapid.T){
			"Add": func(t *rapid.T) {
				obj := drawObject(t)
				q.Add(obj)
				m.record(typedqueue.Added, transform(obj))
			},
			"Update": func(t *rapid.T) {
				obj := drawObject(t)
				q.Update(obj)
				m.record(typedqueue.Updated, transform(obj))
			},
			"Delete": func(t *rapid.T) {
				obj := drawObject(t)
				q.Delete(obj)
				m.delete(transform(obj))
			},
			"DeleteKey": func(t *rapid.T) {
				key := drawItem(t)
				q.DeleteKey(key)
				m.deleteKey(key)
			},
			"Replace": func(t *rapid.T) {
				objs := drawObjects(t)
				q.Replace(objs)
				var transformed []modelObject
				for _, obj := range objs {
					transformed = append(transformed, transform(obj))
				}
				m.replace(transformed)
			},
			"Resync": func(*rapid.T) {
				q.Resync()
				m.resync()
			},
			"AddIfNotPresent": func(t *rapid.T) {
				// These objects need not have the same key. The newest one counts.
				var deltas modelDeltas
				for i, obj := range drawObjects(t) {
					typ := []typedqueue.DeltaType{typedqueue.Added, typedqueue.Deleted}[i%2]
					deltas = append(deltas, modelDelta{Type: typ, Object: obj})
				}
				q.AddIfNotPresent(deltas)
				if len(deltas) > 0 {
					requireEqual(t, "Oldest()", deltas.Oldest(), deltas[0])
					key := m.object(deltas).Key
					m.addIfNotPresent(key, cloneAndClear(deltas))
				}
			},
			"ChangeKnownObjects": func(t *rapid.T) {
				if m.known == nil {
					t.SkipNow()
				}
				m.known.replace(drawObjects(t))
			},
		})
	})
}

type (
	modelDelta  = typedqueue.Delta[modelObject]
	modelDeltas = typedqueue.Deltas[modelObject]
)

// cloneAndClear returns a copy of deltas. It clears the original, which the
// queue must not be sharing.
func cloneAndClear(deltas modelDeltas) modelDeltas {
	defer clear(deltas)
	return slices.Clone(deltas)
}

// A deltaModel adds the writes of a DeltaFIFO to a fifoModel.
type deltaModel struct {
	*fifoModel[modelDeltas]
	coalesce bool
	known    objectMap // nil if KnownObjects is not set
}

// concat returns the changes of older and then those of newer.
func (m *deltaModel) concat(older, newer modelDeltas) modelDeltas {
	deltas := slices.Clone(older)
	for _, d := range newer {
		switch last := &deltas[len(deltas)-1]; {
		case d.Type != last.Type:
			deltas = append(deltas, d)
		case d.Type == typedqueue.Deleted && !last.FinalStateUnknown:
			// The first deletion has the final state.
		case d.Type == typedqueue.Deleted, m.coalesce:
			*last = d
		default:
			deltas = append(deltas, d)
		}
	}
	return deltas
}

// lastKnown returns the newest state of an object. It reports false if the
// object is unknown or its deletion is in flight.
func (m *deltaModel) lastKnown(key int) (modelObject, bool) {
	if deltas, ok := m.pending[key]; ok {
		return m.object(deltas), true
	}
	if a, ok := m.attempts[key]; ok {
		newest := a.Payload[len(a.Payload)-1]
		return newest.Object, newest.Type != typedqueue.Deleted
	}
	return m.known.Get(key)
}

func (m *deltaModel) record(typ typedqueue.DeltaType, obj modelObject) {
	m.add(obj.Key, modelDeltas{{Type: typ, Object: obj}})
}

func (m *deltaModel) delete(obj modelObject) {
	if _, known := m.lastKnown(obj.Key); m.admit(1) && (known || m.known == nil) {
		m.record(typedqueue.Deleted, obj)
	}
}

func (m *deltaModel) deleteKey(key int) {
	if obj, known := m.lastKnown(key); m.admit(1) && known {
		m.add(key, tombstoneOf(obj))
	}
}

func tombstoneOf(obj modelObject) modelDeltas {
	return modelDeltas{{Type: typedqueue.Deleted, Object: obj, FinalStateUnknown: true}}
}

func (m *deltaModel) replace(objs []modelObject) {
	if !m.admit(len(objs)) {
		return
	}
	listed := make(map[int]bool)
	for _, obj := range objs {
		listed[obj.Key] = true
		m.putMerged(obj.Key, modelDeltas{{Type: typedqueue.Replaced, Object: obj}})
		m.markInitial(obj.Key)
	}
	for key := range numSimItems {
		if obj, known := m.lastKnown(key); known && !listed[key] {
			m.putMerged(key, tombstoneOf(obj))
			m.markInitial(key)
		}
	}
	m.written = true
}

func (m *deltaModel) resync() {
	for _, key := range m.known.Keys() {
		if _, pending := m.pending[key]; !pending && m.attempts[key] == nil && !m.isShutDown {
			m.put(key, modelDeltas{{Type: typedqueue.Sync, Object: m.known[key]}})
		}
	}
}
