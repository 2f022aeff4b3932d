package kube_test

import (
	"runtime"
	"testing"
	"testing/synctest"
	"time"
)

// The tests in the differences_*_test.go files run a scenario against typedqueue
// and against the library it replaces, and check the outcome of both. They are
// the evidence for DIFFERENCES.md.

// A pair holds one value for the upstream library, which is client-go or
// controller-runtime, and one for typedqueue.
type pair[T any] struct {
	upstream   T
	typedqueue T
}

// both returns a pair of equal values.
func both[T any](v T) pair[T] {
	return pair[T]{upstream: v, typedqueue: v}
}

// A constructor creates the subject of a scenario.
type constructor[S any] func(*testing.T) S

// compare runs scenario on each library's subject, in separate bubbles, and
// checks the results.
func compare[S, R any](t *testing.T, subjects pair[constructor[S]], want pair[R], scenario func(S) R) {
	t.Helper()
	run := func(newSubject constructor[S]) (result R) {
		synctest.Test(t, func(t *testing.T) {
			t.Cleanup(func() { time.Sleep(time.Hour) }) // let sleeping goroutines exit
			result = scenario(newSubject(t))
		})
		return result
	}

	checkEqual(t, "upstream result", run(subjects.upstream), want.upstream)
	checkEqual(t, "typedqueue result", run(subjects.typedqueue), want.typedqueue)
}

// allStacks returns the stack traces of all goroutines.
func allStacks() string {
	buf := make([]byte, 1<<20)
	n := runtime.Stack(buf, true)
	return string(buf[:n])
}
