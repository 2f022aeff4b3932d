package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/workqueue"
	"sigs.k8s.io/controller-runtime/pkg/controller/priorityqueue"

	"example.com/typedqueue"
)

// A workload is some work to do with each library. The functions prepare it for a number of items, and
// return a function that does it once.
type workload struct {
	name              string
	chart             string // its name in the chart, if it is to be there
	items             int
	typedqueue        func(items int) func()
	clientGo          func(items int) func()
	controllerRuntime func(items int) func() // nil if it has nothing like that
}

func workloads() []workload {
	return slices.Concat(
		queueWorkloads("struct", names),
		queueWorkloads("string", texts),
		queueWorkloads("int", ints),
		objectWorkloads(),
	)
}

// Keys are shuffled, because a library might be faster with sorted ones.

func ints(n int) []int { return rand.New(rand.NewPCG(1, 2)).Perm(n) }

func texts(n int) []string {
	keys := make([]string, n)
	for i, id := range ints(n) {
		keys[i] = fmt.Sprintf("ns-%d/name-%d", id%100, id)
	}
	return keys
}

func names(n int) []types.NamespacedName {
	keys := make([]types.NamespacedName, n)
	for i, id := range ints(n) {
		keys[i] = types.NamespacedName{Namespace: "ns-" + strconv.Itoa(id%100), Name: "name-" + strconv.Itoa(id)}
	}
	return keys
}

type queue[T any] interface {
	Add(T)
	Get() (T, bool)
	Done(T)
	Len() int
	ShutDown()
}

type delayingQueue[T any] interface {
	queue[T]
	AddAfter(T, time.Duration)
}

func queueWorkloads[T comparable](kind string, keys func(int) []T) []workload {
	all := func(name, chart string, items int, work func(items int, keys func(int) []T, make func() delayingQueue[T]) func()) workload {
		if kind != "struct" {
			chart = ""
		}
		with := func(make func() delayingQueue[T]) func(int) func() {
			return func(items int) func() { return work(items, keys, make) }
		}
		return workload{name + ", " + kind + " keys", chart, items,
			with(func() delayingQueue[T] { return new(typedqueue.DelayingQueue[T]) }),
			with(func() delayingQueue[T] { return workqueue.NewTypedDelayingQueue[T]() }),
			with(func() delayingQueue[T] { return priorityqueue.New[T]("") })}
	}
	return []workload{
		all("Add, Get, Done", "Add, Get, Done", 100_000, cycle),
		all("100,000 items in and out, new queue", "100,000 items at once", 100_000, burst),
		all("100,000 items in and out, again", "the same again", 100_000, burstAgain),
		all("Add of items that are ready", "Add a ready item", 100_000, repeat),
		all("AddAfter", "AddAfter", 100_000, park),
		all("items that come due", "items that come due", 100_000, fire),
	}
}

// cycle adds, gets and finishes one item at a time, out of 1,000.
func cycle[T any](items int, keys func(int) []T, make func() delayingQueue[T]) func() {
	q, some := make(), keys(1000)
	return func() {
		for range items / len(some) {
			for _, key := range some {
				q.Add(key)
				key, _ = q.Get()
				q.Done(key)
			}
		}
	}
}

func inAndOut[T any](q queue[T], keys []T) {
	for _, key := range keys {
		q.Add(key)
	}
	for range keys {
		key, _ := q.Get()
		q.Done(key)
	}
}

func burst[T any](items int, keys func(int) []T, make func() delayingQueue[T]) func() {
	all := keys(items)
	return func() {
		q := make()
		inAndOut(q, all)
		pause(q.ShutDown)
	}
}

func burstAgain[T any](items int, keys func(int) []T, make func() delayingQueue[T]) func() {
	q, all := make(), keys(items)
	return func() { inAndOut(q, all) }
}

// repeat adds 1,000 items that are ready already. They are equal to those in the queue, but not the
// same strings.
func repeat[T any](items int, keys func(int) []T, make func() delayingQueue[T]) func() {
	q, again := make(), keys(1000)
	for _, key := range keys(1000) {
		q.Add(key)
	}
	return func() {
		for range items / len(again) {
			for _, key := range again {
				q.Add(key)
			}
		}
		q.Len() // controller-runtime's Add leaves most of the work to others; Len waits until it is done
	}
}

// park adds items that are due in an hour or more.
func park[T any](items int, keys func(int) []T, make func() delayingQueue[T]) func() {
	all, delays := keys(items+1), ints(items)
	return func() {
		q := make()
		for i, d := range delays {
			q.AddAfter(all[i], time.Hour+time.Duration(d)*time.Millisecond)
		}
		// The rivals leave most of the work to other goroutines. Once the last item is ready, it is done.
		q.AddAfter(all[items], 1)
		key, _ := q.Get()
		q.Done(key)
		pause(q.ShutDown)
	}
}

// fire waits until all items come due, within a tenth of a millisecond, and then gets them. Only
// that is measured.
func fire[T any](items int, keys func(int) []T, make func() delayingQueue[T]) func() {
	all, spread := keys(items), ints(items)
	return func() {
		q := make()
		pause(func() {
			due := time.Now().Add(500 * time.Millisecond)
			for i, d := range spread {
				q.AddAfter(all[i], time.Until(due.Add(time.Duration(d))))
			}
			q.Len() // as in repeat
			runtime.GC()
			time.Sleep(time.Until(due) - 5*time.Millisecond)
		})
		for range items {
			key, _ := q.Get()
			q.Done(key)
		}
		pause(q.ShutDown)
	}
}

type pod = corev1.Pod

func pods(n int) []*pod {
	list := make([]*pod, n)
	for i, id := range ints(n) {
		list[i] = &pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: fmt.Sprintf("ns-%d", id%10), Name: fmt.Sprintf("name-%d", id)},
			Spec:       corev1.PodSpec{NodeName: fmt.Sprintf("node-%d", id/10%100)},
		}
	}
	return list
}

func podKey(p *pod) types.NamespacedName {
	return types.NamespacedName{Namespace: p.Namespace, Name: p.Name}
}

func anys(list []*pod) []any {
	all := make([]any, len(list))
	for i, p := range list {
		all[i] = p
	}
	return all
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}

func objectWorkloads() []workload {
	return []workload{
		{"DeltaFIFO: Add 100,000 pods, Pop all", "DeltaFIFO: Add, Pop", 100_000, func(items int) func() {
			q, pods := typedqueue.NewDeltaFIFO(podKey), pods(items)
			return func() {
				for _, p := range pods {
					q.Add(p)
				}
				popAll(q, items)
			}
		}, func(items int) func() {
			q, pods := newDeltaFIFO(), pods(items)
			return func() {
				for _, p := range pods {
					must(q.Add(p))
				}
				theirPopAll(q, items)
			}
		}, nil},
		{"DeltaFIFO: Replace by 100,000 pods, Pop all", "DeltaFIFO: Replace, Pop", 100_000, func(items int) func() {
			q, pods := typedqueue.NewDeltaFIFO(podKey), pods(items)
			return func() {
				q.Replace(pods)
				popAll(q, items)
			}
		}, func(items int) func() {
			q, pods := newDeltaFIFO(), anys(pods(items))
			return func() {
				must(q.Replace(pods, "1"))
				theirPopAll(q, items)
			}
		}, nil},
		storeWorkload(),
	}
}

func storeWorkload() workload {
	return workload{"Store: Add 100,000 pods, two indexes", "Store: Add, two indexes", 100_000, func(items int) func() {
		pods := pods(items)
		return func() {
			s := typedqueue.NewStore(podKey)
			typedqueue.NewIndex(s, func(p *pod) []string { return []string{p.Namespace} })
			typedqueue.NewIndex(s, func(p *pod) []string { return []string{p.Spec.NodeName} })
			for _, p := range pods {
				s.Add(p)
			}
		}
	}, func(items int) func() {
		pods := pods(items)
		return func() {
			s := cache.NewIndexer(cache.MetaNamespaceKeyFunc, cache.Indexers{
				cache.NamespaceIndex: cache.MetaNamespaceIndexFunc,
				"node":               func(obj any) ([]string, error) { return []string{obj.(*pod).Spec.NodeName}, nil },
			})
			for _, p := range pods {
				must(s.Add(p))
			}
		}
	}, nil}
}

func popAll(q *typedqueue.DeltaFIFO[types.NamespacedName, *pod], n int) {
	ignore := func(types.NamespacedName, typedqueue.Deltas[*pod], bool) error { return nil }
	for range n {
		must(q.Pop(context.Background(), ignore))
	}
}

func newDeltaFIFO() *cache.DeltaFIFO {
	return cache.NewDeltaFIFOWithOptions(cache.DeltaFIFOOptions{
		KeyFunction: cache.MetaNamespaceKeyFunc, EmitDeltaTypeReplaced: true,
	})
}

func theirPopAll(q *cache.DeltaFIFO, n int) {
	for range n {
		_, err := q.Pop(func(any, bool) error { return nil })
		must(err)
	}
}

// longestCall returns the time of the longest call while the given number of items is added and
// processed.
func longestCall(q queue[int], items int) time.Duration {
	var longest, usedBefore time.Duration
	calls := 0
	timed := func(call func()) {
		if calls%1000 == 0 { // not each time, because it is slow
			usedBefore = used()
		}
		calls++
		began := time.Now()
		call()
		if took := time.Since(began); took > longest {
			// If that is more than the CPU time, other processes have interrupted the call.
			longest = max(longest, min(took, used()-usedBefore))
		}
	}
	for i := range items {
		timed(func() { q.Add(i) })
	}
	for range items {
		timed(func() {
			i, _ := q.Get()
			q.Done(i)
		})
	}
	return longest
}

// kept returns how many bytes of memory q uses after the given number of items was added and
// processed.
func kept(q queue[int], items int) int {
	heap := func() int {
		runtime.GC()
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return int(m.HeapAlloc)
	}
	before := heap()
	for i := range items {
		q.Add(i)
	}
	for range items {
		i, _ := q.Get()
		q.Done(i)
	}
	after := heap()
	runtime.KeepAlive(q)
	return max(0, after-before)
}
