package kube_test

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/kube"
)

// objectMakers creates the queues and stores of objects and the informers of one library. An object
// is a string: "a1" and "a2" are versions of the object whose key is a. Informers are for pods.
type objectMakers struct {
	fifo      func() objectQueue
	deltaFIFO func(known ...any) objectQueue
	store     func(index func(obj any) string) (s typedqueue.Sink[any], find func(value string) []any)
	informer  func(t *testing.T, s server, handlers ...func(method string, obj any)) (synced func() bool)
}

// objectQueue is a FIFO or a DeltaFIFO.
type objectQueue struct {
	typedqueue.Sink[any]
	synced   func() bool
	shutDown func()
	pop      func(process func(what string) error) error
}

func keyOf(obj any) string { return obj.(string)[:1] }

var ourObjects = objectMakers{
	fifo: func() objectQueue {
		q := typedqueue.NewFIFO(keyOf)
		return objectQueue{q, q.HasSynced, q.ShutDown, func(process func(string) error) error {
			return q.Pop(context.Background(), func(_ string, obj any, _ bool) error { return process(obj.(string)) })
		}}
	},
	deltaFIFO: func(known ...any) objectQueue {
		q, store := typedqueue.NewDeltaFIFO(keyOf), typedqueue.NewStore(keyOf)
		store.Replace(known)
		q.KnownObjects = store
		return objectQueue{q, q.HasSynced, q.ShutDown, func(process func(string) error) error {
			return q.Pop(context.Background(), func(_ string, deltas typedqueue.Deltas[any], _ bool) error {
				var changes []string
				for _, d := range deltas {
					changes = append(changes, fmt.Sprint(d.Type, " ", d.Object))
				}
				return process(strings.Join(changes, ", "))
			})
		}}
	},
	store: func(index func(any) string) (typedqueue.Sink[any], func(string) []any) {
		s := typedqueue.NewStore(keyOf)
		return s, typedqueue.NewIndex(s, func(obj any) []string { return []string{index(obj)} }).Get
	},
	informer: func(t *testing.T, s server, handlers ...func(string, any)) (synced func() bool) {
		i := typedqueue.NewInformer(kube.Key[*corev1.Pod], kube.Source[*corev1.Pod](s))
		i.OnError = func(error) {}
		for _, h := range handlers {
			i.Handle(typedqueue.Handler[types.NamespacedName, *corev1.Pod]{
				OnAdd:    func(_ types.NamespacedName, obj *corev1.Pod, _ bool) { h("OnAdd", obj) },
				OnUpdate: func(_ types.NamespacedName, _, obj *corev1.Pod) { h("OnUpdate", obj) },
				OnDelete: func(_ types.NamespacedName, obj *corev1.Pod) { h("OnDelete", obj) },
			})
		}
		t.Cleanup(s.Shutdown)
		go i.Run(t.Context())
		return begin(func() { i.WaitSynced(t.Context()) })
	},
}

var clientGoObjects = objectMakers{
	fifo: func() objectQueue { return newTheirQueue(cache.NewFIFO(theirKeyOf)) },
	deltaFIFO: func(known ...any) objectQueue {
		store := cache.NewStore(theirKeyOf)
		theirSink{store}.Replace(known)
		return newTheirQueue(cache.NewDeltaFIFOWithOptions(cache.DeltaFIFOOptions{KeyFunction: theirKeyOf, KnownObjects: store}))
	},
	store: func(index func(any) string) (typedqueue.Sink[any], func(string) []any) {
		s := cache.NewIndexer(theirKeyOf, cache.Indexers{"": func(obj any) ([]string, error) { return []string{index(obj)}, nil }})
		return theirSink{s}, func(value string) []any {
			found, _ := s.ByIndex("", value)
			return found
		}
	},
	informer: func(t *testing.T, s server, handlers ...func(string, any)) (synced func() bool) {
		i := cache.NewSharedIndexInformer(s, new(corev1.Pod), 0, nil)
		for _, h := range handlers {
			i.AddEventHandler(cache.ResourceEventHandlerFuncs{
				AddFunc:    func(obj any) { h("OnAdd", obj) },
				UpdateFunc: func(_, obj any) { h("OnUpdate", obj) },
				DeleteFunc: func(obj any) { h("OnDelete", obj) },
			})
		}
		t.Cleanup(s.Shutdown)
		go i.RunWithContext(t.Context())
		return i.HasSynced
	},
}

func theirKeyOf(obj any) (string, error) { return keyOf(obj), nil }

// theirSink writes to a queue or a store of client-go. The errors are those of theirKeyOf.
type theirSink struct{ to cache.ReflectorStore }

func (s theirSink) Add(obj any)        { s.to.Add(obj) }
func (s theirSink) Update(obj any)     { s.to.Update(obj) }
func (s theirSink) Delete(obj any)     { s.to.Delete(obj) }
func (s theirSink) Replace(objs []any) { s.to.Replace(objs, "") }

func newTheirQueue(q cache.Queue) objectQueue {
	return objectQueue{theirSink{q}, q.HasSynced, q.Close, func(process func(string) error) error {
		_, err := q.Pop(func(popped any, _ bool) error {
			deltas, ok := popped.(cache.Deltas)
			if !ok {
				return process(popped.(string))
			}
			var changes []string
			for _, d := range deltas {
				if unknown, ok := d.Object.(cache.DeletedFinalStateUnknown); ok {
					d.Object = unknown.Obj
				}
				changes = append(changes, fmt.Sprint(d.Type, " ", d.Object))
			}
			return process(strings.Join(changes, ", "))
		})
		return err
	}}
}

var objectQueueScenarios = []scenario{
	{"Return an error from the function that `Pop` calls", func(t *testing.T, lib library) string {
		return withBoth(lib, func(q objectQueue) string {
			q.Add("a1")
			q.pop(func(string) error { return errors.New("failed") })
			if len(takeAll(q)) == 0 {
				return "what it was given is lost"
			}
			return "what it was given is put back"
		})
	}, "It has not been processed. The same happens after a panic. To drop it, return `Terminal(err)`."},
	{"Call `Add` while the function that `Pop` calls is running", func(t *testing.T, lib library) string {
		return withBoth(lib, func(q objectQueue) (happened string) {
			q.Add("a1")
			q.pop(func(string) error {
				happened = "`Add` does not wait"
				if waitsForLock(func() { q.Add("b1") }) {
					happened = "`Add` waits for it"
				}
				return nil
			})
			return happened
		})
	}, "A slow consumer must not block the watch. Also, several consumers can work at the same time."},
	{"Call `Add` after the queue has been shut down", func(t *testing.T, lib library) string {
		return withBoth(lib, func(q objectQueue) string {
			q.shutDown()
			q.Add("a1")
			if len(takeAll(q)) == 0 {
				return "nothing happens"
			}
			return "the object is queued"
		})
	}, "There may be no consumer left to process it."},
	{"`Replace` the content of a DeltaFIFO that has only its default settings", func(t *testing.T, lib library) string {
		q := lib.deltaFIFO()
		q.Replace([]any{"a1"})
		return "the change is called " + strings.Fields(takeAll(q)[0])[0]
	}, "A list can contain changes, a Sync cannot. client-go has the option `EmitDeltaTypeReplaced` for this."},
	{"Delete an object from a FIFO, and add it again", func(t *testing.T, lib library) string {
		q := lib.fifo()
		q.Add("a1")
		q.Add("b1")
		q.Delete("a1")
		q.Add("a2")
		return "the order is " + strings.Join(takeAll(q), " ")
	}, "It is new, so it goes to the end of the line."},
	{"`Replace` the content of a FIFO with a list", func(t *testing.T, lib library) string {
		q := lib.fifo()
		q.Replace([]any{"a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l", "m", "n", "o", "p"})
		if slices.IsSorted(takeAll(q)) {
			return "the order is that of the list"
		}
		return "the order is random"
	}, "First in, first out."},
	{"Delete the only object of the first list from a FIFO", func(t *testing.T, lib library) string {
		q := lib.fifo()
		q.Replace([]any{"a1"})
		q.Delete("a1")
		return fmt.Sprint("`HasSynced` is ", q.synced())
	}, "Nothing is left to be processed."},
	{"Add and update", func(t *testing.T, lib library) string {
		return withBoth(lib, func(q objectQueue) string {
			q.Add("a1")
			q.Add("b1")
			q.Update("a2")
			return fmt.Sprint(q.synced(), takeAll(q))
		})
	}, ""},
	{"Replace what a DeltaFIFO and its consumer know", func(t *testing.T, lib library) string {
		q := lib.deltaFIFO("a1", "b1")
		q.Update("a2")
		q.Delete("b2")
		q.Add("c1")
		q.Delete("d1")
		q.Replace(nil)
		return fmt.Sprint(takeAll(q))
	}, ""},
}

var storeScenarios = []scenario{
	{"Update an object for which an index function panics", func(t *testing.T, lib library) string {
		s, find := lib.store(func(obj any) string { return map[any]string{"a1": "x"}[obj][:1] })
		s.Add("a1")
		panics(func() { s.Update("a2") })
		if find("x")[0] == "a1" {
			return "nothing changes"
		}
		return "the store changes, the index does not"
	}, "A write happens completely or not at all."},
	{"Modify a stored object in place, and then update it", func(t *testing.T, lib library) string {
		node := "x"
		s, find := lib.store(func(any) string { return node })
		s.Add("a1")
		node = "y"
		s.Update("a2")
		if len(find("x")) > 0 {
			return "the index also finds it by its old value"
		}
		return "the index finds it by its new value only"
	}, "An index remembers the value under which it has stored an object. (Do not modify stored objects anyway.)"},
	{"Write, and look for objects", func(t *testing.T, lib library) string {
		s, find := lib.store(func(obj any) string { return obj.(string)[1:] })
		s.Replace([]any{"a1", "b1", "c2"})
		s.Update("a2")
		s.Delete("c3")
		return fmt.Sprint(find("1"), find("2"), find("3"))
	}, ""},
}

var informerScenarios = []scenario{
	{"Update an object three times while a handler is busy", func(t *testing.T, lib library) string {
		s, updates := newServer(pod("a", "")), 0
		lib.informer(t, s, func(method string, _ any) {
			if method == "OnUpdate" {
				updates++
			}
			time.Sleep(time.Minute)
		})
		time.Sleep(time.Second)
		for range 3 {
			s.Modify(pod("a", ""))
		}
		time.Sleep(time.Hour)
		synctest.Wait()
		return "`OnUpdate` is called " + times(updates)
	}, "Handlers get the newest version, so no backlog can grow. They never miss a deletion."},
	{"Have two handlers, of which the first is slow", func(t *testing.T, lib library) string {
		var called atomic.Bool
		lib.informer(t, newServer(pod("a", "")),
			func(string, any) { time.Sleep(time.Minute) },
			func(string, any) { called.Store(true) },
		)
		time.Sleep(time.Second)
		if called.Load() {
			return "the second does not wait"
		}
		return "the second waits for it"
	}, "Handlers should only add keys to a queue, which is fast. So they need no buffers, which could grow without limit."},
	{"Delete an object while the connection is lost", func(t *testing.T, lib library) (happened string) {
		s := newServer(pod("a", ""))
		lib.informer(t, s, func(method string, obj any) { happened = fmt.Sprintf("`%s` gets a `%T`", method, obj) })
		time.Sleep(time.Minute)
		s.DeleteDropWatch(pod("a", ""))
		s.ResetWatch()
		time.Sleep(time.Minute)
		synctest.Wait()
		return happened
	}, "`OnDelete` always gets the last version that was in the store."},
	{"Wait for the first list while a handler is busy with it", func(t *testing.T, lib library) string {
		synced := lib.informer(t, newServer(pod("a", "")), func(string, any) { time.Sleep(time.Minute) })
		time.Sleep(time.Second)
		if synced() {
			return "`HasSynced` is true"
		}
		return "`WaitSynced` waits for the handler"
	}, "After `WaitSynced` the handlers have seen the whole list."},
	{"Add, update and delete an object, and lose the connection", func(t *testing.T, lib library) string {
		var events []string
		s := newServer(pod("a", "1"))
		lib.informer(t, s, func(method string, obj any) {
			events = append(events, method, obj.(*corev1.Pod).Name, obj.(*corev1.Pod).Spec.NodeName)
		})
		for _, change := range []func(){
			func() { s.Add(pod("b", "1")) },
			func() { s.Modify(pod("a", "2")) },
			func() { s.Delete(pod("b", "1")) },
			func() { s.AddDropWatch(pod("c", "1")); s.DeleteDropWatch(pod("c", "1")); s.ResetWatch() }, // lists again
		} {
			time.Sleep(time.Minute)
			change()
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		return fmt.Sprint(events)
	}, ""},
}

// withBoth calls f with a FIFO and with a DeltaFIFO, which must do the same.
func withBoth(lib library, f func(objectQueue) string) string {
	fifo, deltaFIFO := f(lib.fifo()), f(lib.deltaFIFO())
	if fifo != deltaFIFO {
		return fmt.Sprintf("FIFO: %s; DeltaFIFO: %s", fifo, deltaFIFO)
	}
	return fifo
}

// takeAll shuts q down and returns all that is pending.
func takeAll(q objectQueue) (objs []string) {
	q.shutDown()
	for q.pop(func(what string) error {
		objs = append(objs, what)
		return nil
	}) == nil {
	}
	return objs
}

var waitingForLock = regexp.MustCompile(`\[sync\.(RW)?Mutex\.R?Lock.*, synctest bubble`)

// waitsForLock calls f in a goroutine and reports whether it has to wait for a lock that the caller
// holds. synctest.Wait does not return while a goroutine waits for a lock, so this looks at the
// stacks.
func waitsForLock(f func()) bool {
	var returned atomic.Bool
	stacks := make([]byte, 1<<20)
	go func() {
		f()
		returned.Store(true)
	}()
	for !returned.Load() {
		if waitingForLock.Match(stacks[:runtime.Stack(stacks, true)]) {
			return true
		}
	}
	return false
}
