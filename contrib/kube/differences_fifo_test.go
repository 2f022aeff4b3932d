package kube_test

import (
	"context"
	"regexp"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"

	"k8s.io/client-go/tools/cache"

	"example.com/typedqueue"
)

// An object is a value for the FIFOs and stores.
type object struct {
	Key     string
	Version int
}

var (
	a1 = object{Key: "a", Version: 1}
	a2 = object{Key: "a", Version: 2}
	b1 = object{Key: "b", Version: 1}
	b2 = object{Key: "b", Version: 2}
	c1 = object{Key: "c", Version: 1}
	c2 = object{Key: "c", Version: 2}
)

func objectKey(obj object) string         { return obj.Key }
func upstreamKey(obj any) (string, error) { return obj.(object).Key, nil }

type deltas = typedqueue.Deltas[object]

// An objectQueue is a FIFO if P is object, and a DeltaFIFO if P is deltas.
type objectQueue[P any] interface {
	typedqueue.Sink[object]
	Pop(ctx context.Context, process func(key string, payload P, initial bool) error) error
	HasSynced() bool
	ShutDown()
}

// An upstreamSink adapts a client-go queue or store to typedqueue.Sink. It drops
// the errors, which could come only from upstreamKey.
type upstreamSink struct {
	store cache.ReflectorStore
}

func (s upstreamSink) Add(obj object)    { s.store.Add(obj) }
func (s upstreamSink) Update(obj object) { s.store.Update(obj) }
func (s upstreamSink) Delete(obj object) { s.store.Delete(obj) }

func (s upstreamSink) Replace(objs []object) {
	var list []any
	for _, obj := range objs {
		list = append(list, obj)
	}
	s.store.Replace(list, "")
}

// An upstreamQueue adapts a client-go queue to objectQueue.
type upstreamQueue[P any] struct {
	upstreamSink
	queue cache.Queue
}

func adaptQueue[P any](q cache.Queue) objectQueue[P] {
	return upstreamQueue[P]{upstreamSink: upstreamSink{store: q}, queue: q}
}

func (q upstreamQueue[P]) HasSynced() bool { return q.queue.HasSynced() }
func (q upstreamQueue[P]) ShutDown()       { q.queue.Close() }

func (q upstreamQueue[P]) Pop(_ context.Context, process func(string, P, bool) error) error {
	_, err := q.queue.Pop(func(payload any, initial bool) error {
		if upstream, ok := payload.(cache.Deltas); ok {
			payload = convertDeltas(upstream)
		}
		return process("", payload.(P), initial)
	})
	return err
}

func convertDeltas(upstream cache.Deltas) deltas {
	var converted deltas
	for _, d := range upstream {
		tombstone, isTombstone := d.Object.(cache.DeletedFinalStateUnknown)
		if isTombstone {
			d.Object = tombstone.Obj
		}
		converted = append(converted, typedqueue.Delta[object]{
			Type:              typedqueue.DeltaType(d.Type),
			Object:            d.Object.(object),
			FinalStateUnknown: isTombstone,
		})
	}
	return converted
}

var fifos = pair[constructor[objectQueue[object]]]{
	upstream: func(*testing.T) objectQueue[object] {
		return adaptQueue[object](cache.NewFIFO(upstreamKey))
	},
	typedqueue: func(*testing.T) objectQueue[object] {
		return typedqueue.NewFIFO(objectKey)
	},
}

// deltaFIFOs returns constructors of DeltaFIFOs with the given known objects.
func deltaFIFOs(known ...object) pair[constructor[objectQueue[deltas]]] {
	return pair[constructor[objectQueue[deltas]]]{
		upstream: func(*testing.T) objectQueue[deltas] {
			store := cache.NewStore(upstreamKey)
			upstreamSink{store: store}.Replace(known)
			opts := cache.DeltaFIFOOptions{KeyFunction: upstreamKey, KnownObjects: store}
			return adaptQueue[deltas](cache.NewDeltaFIFOWithOptions(opts))
		},
		typedqueue: func(*testing.T) objectQueue[deltas] {
			store := typedqueue.NewStore(objectKey)
			store.Replace(known)
			q := typedqueue.NewDeltaFIFO(objectKey)
			q.KnownObjects = store
			return q
		},
	}
}

// popAll shuts q down and returns everything that it still delivers.
func popAll[P any](q objectQueue[P]) []P {
	q.ShutDown()
	var payloads []P
	for {
		err := q.Pop(context.Background(), func(_ string, payload P, _ bool) error {
			payloads = append(payloads, payload)
			return nil
		})
		if err != nil {
			return payloads
		}
	}
}

func TestUpdateKeepsPosition(t *testing.T) {
	compare(t, fifos, both([]object{a2, b1}), addAndUpdate[object])

	want := []deltas{
		{{Type: typedqueue.Added, Object: a1}, {Type: typedqueue.Updated, Object: a2}},
		{{Type: typedqueue.Added, Object: b1}},
	}
	compare(t, deltaFIFOs(), both(want), addAndUpdate[deltas])
}

func addAndUpdate[P any](q objectQueue[P]) []P {
	q.Add(a1)
	q.Add(b1)
	q.Update(a2)
	return popAll(q)
}

func TestQueueWithoutInitialListIsSynced(t *testing.T) {
	compare(t, fifos, both(true), syncedAfterAdd[object])
	compare(t, deltaFIFOs(), both(true), syncedAfterAdd[deltas])
}

func syncedAfterAdd[P any](q objectQueue[P]) bool {
	q.Add(a1)
	return q.HasSynced()
}

func TestFailedPopRequeues(t *testing.T) {
	want := pair[int]{upstream: 0, typedqueue: 1}
	compare(t, fifos, want, pendingAfterFailedPop[object])
	compare(t, deltaFIFOs(), want, pendingAfterFailedPop[deltas])
}

func pendingAfterFailedPop[P any](q objectQueue[P]) int {
	q.Add(a1)
	q.Pop(context.Background(), func(string, P, bool) error { return errFailed })
	return len(popAll(q))
}

func TestShutDownRejectsWrites(t *testing.T) {
	want := pair[int]{upstream: 1, typedqueue: 0}
	compare(t, fifos, want, pendingAfterLateAdd[object])
	compare(t, deltaFIFOs(), want, pendingAfterLateAdd[deltas])
}

func pendingAfterLateAdd[P any](q objectQueue[P]) int {
	q.ShutDown()
	q.Add(a1)
	return len(popAll(q))
}

func TestPopDoesNotBlockWriters(t *testing.T) {
	want := pair[bool]{upstream: true, typedqueue: false}
	compare(t, fifos, want, addBlocksDuringPop[object])
	compare(t, deltaFIFOs(), want, addBlocksDuringPop[deltas])
}

func addBlocksDuringPop[P any](q objectQueue[P]) (blocks bool) {
	q.Add(a1)
	q.Pop(context.Background(), func(string, P, bool) error {
		blocks = blocksOnMutex(func() { q.Add(b1) })
		return nil
	})
	return blocks
}

var mutexWait = regexp.MustCompile(`\[sync\.(RW)?Mutex\.R?Lock.*, synctest bubble`)

// blocksOnMutex runs f in a goroutine and reports whether it blocks on a mutex.
// It inspects the stacks, because synctest.Wait would hang in that case.
func blocksOnMutex(f func()) bool {
	var returned atomic.Bool
	go func() {
		f()
		returned.Store(true)
	}()

	for !returned.Load() {
		if mutexWait.MatchString(allStacks()) {
			return true
		}
	}
	return false
}

func TestFIFODeleteGivesUpPosition(t *testing.T) {
	want := pair[[]object]{upstream: []object{a2, b1}, typedqueue: []object{b1, a2}}
	compare(t, fifos, want, func(q objectQueue[object]) []object {
		q.Add(a1)
		q.Add(b1)
		q.Delete(a1)
		q.Add(a2)
		return popAll(q)
	})
}

func TestFIFOReplaceKeepsListOrder(t *testing.T) {
	var list []object
	for i := range 100 {
		list = append(list, object{Key: strconv.Itoa(i)})
	}

	wantInOrder := pair[bool]{upstream: false, typedqueue: true}
	compare(t, fifos, wantInOrder, func(q objectQueue[object]) bool {
		q.Replace(list)
		return slices.Equal(popAll(q), list)
	})
}

func TestFIFOSyncsWhenInitialListIsDeleted(t *testing.T) {
	wantSynced := pair[bool]{upstream: false, typedqueue: true}
	compare(t, fifos, wantSynced, func(q objectQueue[object]) bool {
		q.Replace([]object{a1})
		q.Delete(a1)
		return q.HasSynced()
	})
}

func TestDeltaFIFOReplaceRecordsReplaced(t *testing.T) {
	want := pair[typedqueue.DeltaType]{upstream: typedqueue.Sync, typedqueue: typedqueue.Replaced}
	compare(t, deltaFIFOs(), want, func(q objectQueue[deltas]) typedqueue.DeltaType {
		q.Replace([]object{a1})
		return popAll(q)[0].Newest().Type
	})
}

func TestDeltaFIFOReplaceRecordsTombstones(t *testing.T) {
	tombstone := func(obj object) typedqueue.Delta[object] {
		return typedqueue.Delta[object]{Type: typedqueue.Deleted, Object: obj, FinalStateUnknown: true}
	}
	want := []deltas{
		{{Type: typedqueue.Updated, Object: a2}, tombstone(a2)},
		{{Type: typedqueue.Deleted, Object: b2}},
		{{Type: typedqueue.Added, Object: c1}, tombstone(c1)},
	}
	compare(t, deltaFIFOs(a1, b1), both(want), func(q objectQueue[deltas]) []deltas {
		q.Update(a2)
		q.Delete(b2)
		q.Add(c1)
		q.Delete(object{Key: "unknown"})
		q.Replace(nil)
		return popAll(q)
	})
}
