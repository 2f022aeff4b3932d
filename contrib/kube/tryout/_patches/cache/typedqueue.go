package cache

import (
	"context"
	"errors"
	"os"
	"sync"

	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/klog/v2"

	"example.com/typedqueue"
)

// newQueueFIFO returns the queue between the Reflector and the handlers of an informer: a DeltaFIFO
// of typedqueue if tryout was told so.
func newQueueFIFO(logger klog.Logger, objectType any, known Store, transform TransformFunc, id InformerNameAndResource, metrics InformerMetricsProvider) (klog.Logger, Queue) {
	if os.Getenv("TYPEDQUEUE_INFORMERS") == "" {
		return originalNewQueueFIFO(logger, objectType, known, transform, id, metrics)
	}
	if f, err := os.OpenFile(os.Getenv("TYPEDQUEUE_TRYOUT"), os.O_APPEND|os.O_WRONLY, 0); err == nil {
		f.WriteString("informers by typedqueue\n")
		f.Close()
	}
	q := &typedFIFO{DeltaFIFO: typedqueue.NewDeltaFIFO(keyOf), known: known, transform: transform}
	q.KnownObjects = knownObjects{known}
	return logger, q
}

// keyOf returns the key of an object that transformed has let through.
func keyOf(obj any) string {
	key, _ := DeletionHandlingMetaNamespaceKeyFunc(obj)
	return key
}

type knownObjects struct{ Store }

func (k knownObjects) Keys() []string { return k.ListKeys() }

func (k knownObjects) Get(key string) (any, bool) {
	obj, exists, err := k.GetByKey(key)
	return obj, exists && err == nil
}

// typedFIFO is a Queue of client-go.
type typedFIFO struct {
	*typedqueue.DeltaFIFO[string, any]
	known     Store
	transform TransformFunc

	mu      sync.Mutex // held while something comes in
	version string     // the resource version of what came in last
}

func (q *typedFIFO) Add(obj any) error    { return q.change(obj, q.DeltaFIFO.Add) }
func (q *typedFIFO) Update(obj any) error { return q.change(obj, q.DeltaFIFO.Update) }
func (q *typedFIFO) Delete(obj any) error { return q.change(obj, q.DeltaFIFO.Delete) }

func (q *typedFIFO) change(obj any, f func(any)) error {
	obj, err := q.transformed(obj)
	if err != nil {
		return err
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	f(obj)
	if m, err := meta.Accessor(obj); err == nil {
		q.version = m.GetResourceVersion()
	}
	return nil
}

func (q *typedFIFO) Replace(list []any, version string) error {
	objs := make([]any, len(list))
	for i, obj := range list {
		var err error
		if objs[i], err = q.transformed(obj); err != nil {
			return err
		}
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.DeltaFIFO.Replace(objs)
	q.version = version
	if len(list) == 0 && len(q.known.ListKeys()) == 0 { // no Pop will follow
		q.bookmark()
	}
	return nil
}

// transformed returns what transform makes of obj, or an error if that has no key.
func (q *typedFIFO) transformed(obj any) (any, error) {
	if _, gone := obj.(DeletedFinalStateUnknown); !gone && q.transform != nil {
		var err error
		if obj, err = q.transform(obj); err != nil {
			return nil, err
		}
	}
	if _, err := DeletionHandlingMetaNamespaceKeyFunc(obj); err != nil {
		return nil, KeyError{Obj: obj, Err: err}
	}
	return obj, nil
}

func (q *typedFIFO) Resync() error {
	q.DeltaFIFO.Resync()
	return nil
}

func (q *typedFIFO) Pop(process PopProcessFunc) (popped any, err error) {
	err = q.DeltaFIFO.Pop(context.Background(), func(key string, changes typedqueue.Deltas[any], initial bool) error {
		deltas := make(Deltas, len(changes))
		for i, c := range changes {
			deltas[i] = Delta{Type: DeltaType(c.Type), Object: c.Object}
			if c.FinalStateUnknown {
				deltas[i].Object = DeletedFinalStateUnknown{Key: key, Obj: c.Object}
			}
		}
		popped = deltas
		return typedqueue.Terminal(process(deltas, initial)) // client-go does not try again either
	})
	if errors.Is(err, typedqueue.ErrShutDown) {
		err = ErrFIFOClosed
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.bookmark()
	return popped, err
}

// bookmark tells the store which version it has if nothing is left to do. The changes of different
// objects do not come in the order of their versions, and some controllers wait until the store has
// reached one.
func (q *typedFIFO) bookmark() {
	if q.version != "" && q.Len() == 0 {
		q.known.Bookmark(q.version)
	}
}

func (q *typedFIFO) Close()                        { q.ShutDown() }
func (q *typedFIFO) Transformer() TransformFunc    { return q.transform }
func (q *typedFIFO) HasSyncedChecker() DoneChecker { return q }
func (q *typedFIFO) Name() string                  { return "DeltaFIFO of typedqueue" }
func (q *typedFIFO) Done() <-chan struct{}         { return q.Synced() }
