package verify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"example.com/typedqueue"
)

// An object is an element of a FIFO, a DeltaFIFO or a Store. key and version have one digit.
type object struct{ key, version int }

const keys = 3 // 0 to 2

func keyOf(o object) int { return o.key }

// An objectQueue is a FIFO, a DeltaFIFO, or the model of one. What is pending for a key is a
// string: a digit for the version in a FIFO, and a letter and a digit for each change in a
// DeltaFIFO.
type objectQueue interface {
	typedqueue.Sink[object]
	DeleteKey(key int)
	Len() int
	ShutDown()
}

// A popper is an objectQueue that is not a model.
type popper interface {
	objectQueue
	pop(ctx context.Context, process func(key int, pending string) error) error
}

// An objectModel is a model. It does a Pop in two steps.
type objectModel interface {
	objectQueue
	take() popped
	finish(key int, fails bool)
}

type popped struct {
	key     int
	pending string
	err     error
}

type fifo struct{ *typedqueue.FIFO[int, object] }

func newFIFO() fifo { return fifo{typedqueue.NewFIFO(keyOf)} }

func (q fifo) pop(ctx context.Context, process func(int, string) error) error {
	return q.Pop(ctx, func(key int, obj object, _ bool) error { return process(key, fmt.Sprint(obj.version)) })
}

type deltaFIFO struct {
	*typedqueue.DeltaFIFO[int, object]
	known *typedqueue.Store[int, object]
}

func newDeltaFIFO() deltaFIFO {
	q := deltaFIFO{typedqueue.NewDeltaFIFO(keyOf), typedqueue.NewStore(keyOf)}
	q.KnownObjects = q.known
	return q
}

func (q deltaFIFO) pop(ctx context.Context, process func(int, string) error) error {
	return q.Pop(ctx, func(key int, changes typedqueue.Deltas[object], _ bool) error {
		err := process(key, encode(changes))
		if err == nil {
			q.apply(changes)
		}
		return err
	})
}

func encode(changes typedqueue.Deltas[object]) (s string) {
	for _, c := range changes {
		letter := string(c.Type[:1])
		if c.FinalStateUnknown {
			letter = "d"
		}
		s += fmt.Sprint(letter, c.Object.version)
	}
	return s
}

// apply updates KnownObjects.
func (q deltaFIFO) apply(changes typedqueue.Deltas[object]) {
	if c := changes.Newest(); c.Type == typedqueue.Deleted {
		q.known.Delete(c.Object)
	} else {
		q.known.Add(c.Object)
	}
}

// A line is what the models of FIFO and DeltaFIFO share.
type line struct {
	ready   string       // a digit for each key that is pending and not processing
	pending [keys]string // what Pop will hand out
	current [keys]string // what is being processed
	closed  bool
}

func (m *line) put(key int, pending string) {
	if m.pending[key] == "" && m.current[key] == "" {
		m.ready += fmt.Sprint(key)
	}
	m.pending[key] = pending
}

func (m *line) Len() (n int) {
	for _, p := range m.pending {
		if p != "" {
			n++
		}
	}
	return n
}

func (m *line) ShutDown() { m.closed = true }

func (m *line) take() popped {
	switch {
	case m.ready != "":
		key := int(m.ready[0] - '0')
		m.ready = m.ready[1:]
		m.current[key], m.pending[key] = m.pending[key], ""
		return popped{key, m.current[key], nil}
	case m.closed:
		return popped{err: typedqueue.ErrShutDown}
	}
	return popped{err: errBlocked}
}

// release ends the processing of key.
func (m *line) release(key int) {
	pending := m.pending[key]
	m.current[key], m.pending[key] = "", ""
	if pending != "" {
		m.put(key, pending)
	}
}

// fifoModel is the model of a FIFO.
type fifoModel struct {
	line
	deleted [keys]bool // while processing
}

func (m *fifoModel) Add(o object) {
	if !m.closed {
		m.put(o.key, fmt.Sprint(o.version))
	}
}

func (m *fifoModel) Update(o object) { m.Add(o) }
func (m *fifoModel) Delete(o object) { m.DeleteKey(o.key) }

func (m *fifoModel) DeleteKey(key int) {
	if !m.closed {
		m.pending[key], m.deleted[key] = "", m.current[key] != ""
		m.ready = strings.ReplaceAll(m.ready, fmt.Sprint(key), "")
	}
}

func (m *fifoModel) Replace(list []object) {
	for key := range keys {
		m.DeleteKey(key)
	}
	for _, o := range list {
		m.Add(o)
	}
}

func (m *fifoModel) finish(key int, fails bool) {
	if fails && m.pending[key] == "" && !m.deleted[key] {
		m.pending[key] = m.current[key]
	}
	m.deleted[key] = false
	m.release(key)
}

// deltaModel is the model of a DeltaFIFO whose consumers keep KnownObjects up to date.
type deltaModel struct {
	line
	known [keys]string // the changes that were processed last
}

func isDeleted(changes string) bool {
	return strings.EqualFold(changes[len(changes)-2:len(changes)-1], "d")
}

func (m *deltaModel) push(key int, change string) {
	if !m.closed {
		m.put(key, merge(m.pending[key], change))
	}
}

// merge adds a change to pending. Of two deletions in a row only one stays.
func merge(pending, change string) string {
	if pending == "" || !isDeleted(pending) || !isDeleted(change) {
		return pending + change
	}
	if last := len(pending) - 2; pending[last] == 'd' {
		return pending[:last] + change
	}
	return pending
}

func (m *deltaModel) Add(o object)    { m.push(o.key, fmt.Sprint("A", o.version)) }
func (m *deltaModel) Update(o object) { m.push(o.key, fmt.Sprint("U", o.version)) }

func (m *deltaModel) Delete(o object) {
	if m.newest(o.key) != "" {
		m.push(o.key, fmt.Sprint("D", o.version))
	}
}

func (m *deltaModel) DeleteKey(key int) {
	if version := m.newest(key); version != "" {
		m.push(key, "d"+version)
	}
}

// newest returns the newest version of key, or "" if key does not exist.
func (m *deltaModel) newest(key int) string {
	seen := m.known[key] + m.current[key] + m.pending[key]
	if seen == "" || m.pending[key] == "" && isDeleted(seen) {
		return ""
	}
	return seen[len(seen)-1:]
}

func (m *deltaModel) Replace(list []object) {
	for _, o := range list {
		m.push(o.key, fmt.Sprint("R", o.version))
	}
	for key := range keys {
		if !slices.ContainsFunc(list, func(o object) bool { return o.key == key }) {
			m.DeleteKey(key)
		}
	}
}

func (m *deltaModel) finish(key int, fails bool) {
	if fails {
		pending := m.current[key]
		for later := m.pending[key]; later != ""; later = later[2:] {
			pending = merge(pending, later[:2])
		}
		m.pending[key] = pending
	} else {
		m.known[key] = m.current[key]
	}
	m.release(key)
}

func write(c *client[objectQueue]) {
	for range 12 {
		o := object{c.IntN(keys), c.IntN(10)}
		switch c.IntN(8) {
		case 0:
			c.do(fmt.Sprint("Update", o), func(q objectQueue) any { q.Update(o); return nil })
		case 1:
			c.do(fmt.Sprint("Delete", o), func(q objectQueue) any { q.Delete(o); return nil })
		case 2:
			c.do(fmt.Sprintf("DeleteKey(%d)", o.key), func(q objectQueue) any { q.DeleteKey(o.key); return nil })
		case 3:
			list := []object{{(o.key + 1) % keys, o.version}, {(o.key + 2) % keys, o.version}} // the order in which a Replace deletes several keys is undefined
			c.do(fmt.Sprint("Replace", list), func(q objectQueue) any { q.Replace(list); return nil })
		case 4:
			c.do("Len()", func(q objectQueue) any { return q.Len() })
		default:
			c.do(fmt.Sprint("Add", o), func(q objectQueue) any { q.Add(o); return nil })
		}
	}
}

var errTest = errors.New("test")

// consume calls Pop until the queue is shut down. One in three calls fails.
func consume(c *client[objectQueue]) {
	take := func(q objectQueue) any { return q.(objectModel).take() }
	for {
		ctx, cancel := context.WithTimeout(context.Background(), time.Duration(c.IntN(50))*time.Microsecond)
		began, key, fails := c.now(), 0, c.IntN(3) == 0
		err := c.real.(popper).pop(ctx, func(k int, pending string) error {
			c.record("Pop begins", began, popped{k, pending, nil}, take)
			runtime.Gosched()
			began, key = c.now(), k
			if fails {
				return errTest
			}
			return nil
		})
		cancel()
		switch err {
		case nil, errTest:
			c.record(fmt.Sprintf("Pop(%d) ends, failed: %t", key, fails), began, nil, func(q objectQueue) any {
				q.(objectModel).finish(key, fails)
				return nil
			})
		case typedqueue.ErrShutDown:
			c.record("Pop()", began, popped{err: err}, take)
			return
		}
	}
}

func shutDown[Q interface{ ShutDown() }](c *client[Q]) {
	c.do("ShutDown()", func(q Q) any { q.ShutDown(); return nil })
}

func runObjects(q objectQueue) []porcupine.Operation { return run(q, write, consume, shutDown) }

func TestFIFOLinearizable(t *testing.T) {
	mustExplain(t, modelOf[fifoModel, objectQueue](), func() []porcupine.Operation { return runObjects(newFIFO()) })
}

func TestDeltaFIFOLinearizable(t *testing.T) {
	mustExplain(t, modelOf[deltaModel, objectQueue](), func() []porcupine.Operation { return runObjects(newDeltaFIFO()) })
}

type addsWhatFailed struct{ fifo }

func (q addsWhatFailed) pop(ctx context.Context, process func(int, string) error) error {
	var failed error
	err := q.Pop(ctx, func(key int, obj object, _ bool) error {
		if failed = process(key, fmt.Sprint(obj.version)); failed != nil {
			q.Add(obj) // even if a newer one is pending
		}
		return nil
	})
	return cmp.Or(err, failed)
}

type appliesAfterPop struct{ deltaFIFO }

func (q appliesAfterPop) pop(ctx context.Context, process func(int, string) error) error {
	var done typedqueue.Deltas[object]
	err := q.Pop(ctx, func(key int, changes typedqueue.Deltas[object], _ bool) error {
		err := process(key, encode(changes))
		if err == nil {
			done = changes
		}
		return err
	})
	runtime.Gosched()
	if done != nil {
		q.apply(done)
	}
	return err
}

func TestBrokenObjectQueues(t *testing.T) {
	mustFind(t, modelOf[fifoModel, objectQueue](), func() []porcupine.Operation {
		return runObjects(addsWhatFailed{newFIFO()})
	})
	mustFind(t, modelOf[deltaModel, objectQueue](), func() []porcupine.Operation {
		return runObjects(appliesAfterPop{newDeltaFIFO()})
	})
}
