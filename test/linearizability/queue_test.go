package verify

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"example.com/typedqueue"
)

// A queue is a DelayingQueue or its model.
type queue interface {
	Add(item int)
	AddAll(items ...int)
	AddAfter(item int, delay time.Duration)
	GetContext(ctx context.Context) (int, error)
	TryGet() (item int, ok bool)
	Done(item int)
	Cancel(item int) bool
	Pause() (resume func())
	Len() int
	Waiting() int
	ShutDown()
}

const items = 4 // 0 to 3

// queueModel is the textbook queue, plus items that will be added later, and runs that are cancelled.
type queueModel struct {
	ready                                 string // a digit per item
	dirty, processing, planned, cancelled [items]bool
	pauses                                int
	closed                                bool
}

func (m *queueModel) Add(item int) {
	if m.closed {
		return
	}
	if !m.dirty[item] && !m.processing[item] {
		m.ready += fmt.Sprint(item)
	}
	m.dirty[item], m.cancelled[item] = true, false
}

func (m *queueModel) AddAll(items ...int) {
	for _, item := range items {
		m.Add(item)
	}
}

func (m *queueModel) AddAfter(item int, _ time.Duration) { m.planned[item] = !m.closed }

// comeDue adds item if that is planned. The timer of the real queue does that.
func (m *queueModel) comeDue(item int) {
	if m.planned[item] {
		m.planned[item] = false
		m.Add(item)
	}
}

// errBlocked says that a call would block in this state of the model. No real queue returns it.
var errBlocked = errors.New("blocked")

func (m *queueModel) GetContext(context.Context) (int, error) {
	item, ok := m.TryGet()
	switch {
	case ok:
		return item, nil
	case m.closed && m.ready == "":
		return 0, typedqueue.ErrShutDown
	}
	return 0, errBlocked
}

func (m *queueModel) TryGet() (item int, ok bool) {
	if m.ready == "" || m.pauses > 0 {
		return 0, false
	}
	item, m.ready = int(m.ready[0]-'0'), m.ready[1:]
	m.dirty[item], m.processing[item] = false, true
	return item, true
}

func (m *queueModel) Done(item int) {
	if m.processing[item] && m.dirty[item] {
		m.ready += fmt.Sprint(item)
	}
	m.processing[item], m.cancelled[item] = false, false
}

func (m *queueModel) Cancel(item int) bool {
	changed := m.dirty[item] || m.planned[item] || m.processing[item] && !m.cancelled[item]
	m.ready = strings.ReplaceAll(m.ready, fmt.Sprint(item), "")
	m.dirty[item], m.planned[item], m.cancelled[item] = false, false, m.processing[item]
	return changed
}

func (m *queueModel) Pause() (resume func()) {
	m.pauses++
	return nil // the test calls resume on the model
}

func (m *queueModel) resume() { m.pauses-- }

func (m *queueModel) Len() int { return len(m.ready) }

func (m *queueModel) Waiting() (n int) {
	for _, planned := range m.planned {
		if planned {
			n++
		}
	}
	return n
}

func (m *queueModel) ShutDown() {
	m.closed = true
	m.planned = [items]bool{}
}

// got is the result of a call that hands out an item.
type got struct {
	item   int
	status any // the error or bool that the call also returned
}

func get(q queue) any {
	item, err := q.GetContext(context.Background())
	return got{item, err}
}

// produce makes calls that do not wait.
func produce(c *client[queue]) {
	for range 15 {
		item, other := c.IntN(items), c.IntN(items)
		switch c.IntN(11) {
		case 0:
			c.do(fmt.Sprintf("AddAll(%d, %d)", item, other), func(q queue) any { q.AddAll(item, other); return nil })
		case 1:
			addAfter(c, item, time.Hour)
		case 2:
			addAfter(c, item, time.Duration(c.IntN(20))*time.Microsecond+1)
		case 3:
			c.do(fmt.Sprintf("Cancel(%d)", item), func(q queue) any { return q.Cancel(item) })
		case 4:
			c.do("Len()", func(q queue) any { return q.Len() })
		case 5:
			c.do("Waiting()", func(q queue) any { return q.Waiting() })
		case 6:
			c.do(fmt.Sprintf("Done(%d)", item), func(q queue) any { q.Done(item); return nil }) // even if another client has it
		case 7:
			c.do("TryGet()", func(q queue) any { item, ok := q.TryGet(); return got{item, ok} })
		case 8:
			pause(c)
		default:
			c.do(fmt.Sprintf("Add(%d)", item), func(q queue) any { q.Add(item); return nil })
		}
	}
}

// addAfter also records that the item comes due: after delay at the earliest, but maybe much later.
func addAfter(c *client[queue], item int, delay time.Duration) {
	began := c.now()
	c.do(fmt.Sprintf("AddAfter(%d, %v)", item, delay), func(q queue) any { q.AddAfter(item, delay); return nil })
	if delay < time.Hour {
		c.record(fmt.Sprintf("%d is due", item), began+int64(delay), nil, func(q queue) any { q.(*queueModel).comeDue(item); return nil })
		c.calls[len(c.calls)-1].Return = int64(time.Hour)
	}
}

func pause(c *client[queue]) {
	began := c.now()
	resume := c.real.Pause()
	c.record("Pause()", began, nil, func(q queue) any { q.Pause(); return nil })
	runtime.Gosched()
	began = c.now()
	resume()
	c.record("resume()", began, nil, func(q queue) any { q.(*queueModel).resume(); return nil })
}

// work handles items until the queue is shut down. Many of its calls give up after a moment.
func work(c *client[queue]) {
	for {
		ctx, cancel := context.WithTimeout(context.Background(), time.Duration(c.IntN(50))*time.Microsecond)
		began := c.now()
		item, err := c.real.GetContext(ctx)
		cancel()
		if errors.Is(err, context.DeadlineExceeded) {
			continue // this call must have had no effect
		}
		c.record("GetContext()", began, got{item, err}, get)
		if err != nil {
			return
		}
		runtime.Gosched()
		c.do(fmt.Sprintf("Done(%d)", item), func(q queue) any { q.Done(item); return nil })
	}
}

func runQueue(q queue) []porcupine.Operation { return run(q, produce, work, shutDown) }

func TestQueueLinearizable(t *testing.T) {
	mustExplain(t, modelOf[queueModel, queue](), func() []porcupine.Operation {
		return runQueue(new(typedqueue.DelayingQueue[int]))
	})
}

type sound = typedqueue.DelayingQueue[int]

type addsAllOneByOne struct{ sound }

func (q *addsAllOneByOne) AddAll(items ...int) {
	for _, item := range items {
		q.Add(item)
		runtime.Gosched()
	}
}

type forgetsAddsWhileProcessing struct{ sound }

func (q *forgetsAddsWhileProcessing) Done(item int) {
	q.Cancel(item)
	q.sound.Done(item)
}

type losesItemsOfLateGetters struct{ sound }

func (q *losesItemsOfLateGetters) GetContext(ctx context.Context) (int, error) {
	item, err := q.sound.GetContext(ctx)
	runtime.Gosched()
	if ctx.Err() != nil {
		return 0, ctx.Err()
	}
	return item, err
}

type dropsPlansOnAdd struct{ sound }

func (q *dropsPlansOnAdd) Add(item int) {
	now := q.Snapshot()
	if len(now.Ready)+len(now.Processing) == 0 {
		q.Cancel(item)
	}
	q.sound.Add(item)
}

type ignoresPauses struct{ sound }

func (q *ignoresPauses) Pause() (resume func()) { return func() {} }

type comesDueEarly struct{ sound }

func (q *comesDueEarly) AddAfter(item int, delay time.Duration) {
	q.sound.AddAfter(item, min(delay, time.Microsecond))
}

func TestBrokenQueues(t *testing.T) {
	for _, broken := range []func() queue{
		func() queue { return new(addsAllOneByOne) },
		func() queue { return new(forgetsAddsWhileProcessing) },
		func() queue { return new(losesItemsOfLateGetters) },
		func() queue { return new(dropsPlansOnAdd) },
		func() queue { return new(ignoresPauses) },
		func() queue { return new(comesDueEarly) },
	} {
		t.Run(fmt.Sprintf("%T", broken()), func(t *testing.T) {
			mustFind(t, modelOf[queueModel, queue](), func() []porcupine.Operation { return runQueue(broken()) })
		})
	}
}
