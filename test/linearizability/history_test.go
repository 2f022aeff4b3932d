package verify

import (
	"cmp"
	"fmt"
	"hash/maphash"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
)

// In these tests several goroutines use a queue or a Store at the same time, and record what each
// call returned, and when. A model with the same methods, Q, handles one call after the other.
// There must be an order of the calls in which the model returns the same results.

// A client records the calls of one goroutine.
type client[Q any] struct {
	*rand.Rand
	id    int
	start time.Time
	real  Q
	calls []porcupine.Operation
}

// A call can be repeated on a model.
type call[Q any] struct {
	name string
	on   func(Q) any
}

func (c *client[Q]) now() int64 { return int64(time.Since(c.start)) }

// do makes a call and records it.
func (c *client[Q]) do(name string, on func(Q) any) {
	began := c.now()
	c.record(name, began, on(c.real), on)
}

// record records a call that ends now.
func (c *client[Q]) record(name string, began int64, result any, on func(Q) any) {
	c.calls = append(c.calls, porcupine.Operation{
		ClientId: c.id, Input: call[Q]{name, on}, Call: began, Output: result, Return: c.now(),
	})
}

// run has several clients use real at the same time, and returns all their calls. Two call produce,
// and up to three consume. When the producers have returned, another client calls end, which must
// make the consumers return.
func run[Q any](real Q, produce, consume, end func(*client[Q])) (calls []porcupine.Operation) {
	var clients []*client[Q]
	start := time.Now()
	client := func(do func(*client[Q])) func() {
		c := &client[Q]{Rand: rand.New(rand.NewPCG(rand.Uint64(), 0)), id: len(clients), start: start, real: real}
		clients = append(clients, c)
		return func() { do(c) }
	}
	var producers, consumers sync.WaitGroup
	for range 2 {
		producers.Go(client(produce))
	}
	for range 1 + rand.IntN(3) {
		consumers.Go(client(consume))
	}
	producers.Wait()
	client(end)()
	consumers.Wait()
	for _, c := range clients {
		calls = append(calls, c.calls...)
	}
	return calls
}

var seed = maphash.MakeSeed()

// modelOf returns a model whose state is an S, at first the zero S. *S must be a Q.
func modelOf[S comparable, Q any]() porcupine.Model {
	return porcupine.Model{
		Init: func() any { return *new(S) },
		Step: func(state, input, output any) (bool, any) {
			s := state.(S)
			result := input.(call[Q]).on(any(&s).(Q))
			return result == output, s
		},
		Hash: func(state any) uint64 { return maphash.Comparable(seed, state.(S)) },
		DescribeOperation: func(input, output any) string {
			return fmt.Sprintf("%s: %+v", input.(call[Q]).name, output)
		},
	}
}

// findIllegal calls run up to n times. It returns the first calls whose results no order explains,
// or nil.
func findIllegal(t *testing.T, model porcupine.Model, n int, run func() []porcupine.Operation) []porcupine.Operation {
	t.Helper()
	unknown := 0
	for range n {
		calls := run()
		switch porcupine.CheckOperationsTimeout(model, calls, time.Second) {
		case porcupine.Illegal:
			return calls
		case porcupine.Unknown:
			unknown++
		}
	}
	if unknown > n/20 {
		t.Errorf("%d of %d histories took too long to check", unknown, n)
	}
	return nil
}

// mustExplain calls run many times. It fails the test if once no order of the calls explains their
// results.
func mustExplain(t *testing.T, model porcupine.Model, run func() []porcupine.Operation) {
	t.Helper()
	calls := findIllegal(t, model, 2000, run)
	if calls == nil {
		return
	}
	slices.SortFunc(calls, func(a, b porcupine.Operation) int { return cmp.Compare(a.Call, b.Call) })
	var list strings.Builder
	for _, c := range calls {
		fmt.Fprintf(&list, "%d %8d %8d  %s\n", c.ClientId, c.Call, c.Return, model.DescribeOperation(c.Input, c.Output))
	}
	t.Errorf("no order of these calls explains their results:\nclient  from  to  call: result\n%s", &list)
}

// mustFind is the opposite of mustExplain, for types that are broken.
func mustFind(t *testing.T, model porcupine.Model, run func() []porcupine.Operation) {
	t.Helper()
	if findIllegal(t, model, 20000, run) == nil {
		t.Error("the fault was not noticed")
	}
}
