// This is a solution to the exercise "Six hidden bugs".

package typedqueue_test

import (
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"example.com/typedqueue"
	"example.com/typedqueue/internal/trace"
)

type object struct {
	Key     string
	Version int
}

// A cache is the consumer's copy. Its keys are sorted so that rapid can replay a case.
type cache map[string]object

func (c cache) Keys() []string { return slices.Sorted(maps.Keys(c)) }

func (c cache) Get(key string) (object, bool) {
	obj, ok := c[key]
	return obj, ok
}

func (c cache) apply(key string, deltas typedqueue.Deltas[object], _ bool) error {
	if d := deltas.Newest(); d.Type == typedqueue.Deleted {
		delete(c, key)
	} else {
		c[key] = d.Object
	}
	return nil
}

func TestCopyConverges(t *testing.T) {
	anyKey := rapid.SampledFrom([]string{"a", "b", "c"})
	anyEvent := rapid.SampledFrom([]string{"update", "delete", "missed deletion", "resync"})

	trace.Check(t, func(t *rapid.T) {
		source, copied := make(cache), make(cache)
		version := 0

		q := typedqueue.NewDeltaFIFO(func(obj object) string { return obj.Key })
		q.KnownObjects = copied
		q.Coalesce = rapid.Bool().Draw(t, "Coalesce")
		trace.Logf(t, "q.Coalesce = %v", q.Coalesce)

		produce := func(t *rapid.T) {
			version++
			obj := object{Key: anyKey.Draw(t, "key"), Version: version}

			switch anyEvent.Draw(t, "event") {
			case "update":
				source[obj.Key] = obj
				trace.Logf(t, "q.Update(%v)", obj)
				q.Update(obj)
			case "delete":
				delete(source, obj.Key)
				trace.Logf(t, "q.Delete(%v)", obj)
				q.Delete(obj)
			case "missed deletion":
				delete(source, obj.Key)
				var list []object
				for _, key := range source.Keys() {
					list = append(list, source[key])
				}
				trace.Logf(t, "q.Replace(%v)", list)
				q.Replace(list)
			case "resync":
				trace.Logf(t, "q.Resync()")
				q.Resync()
			}
		}

		t.Repeat(map[string]func(*rapid.T){
			"Produce": produce,
			"Pop": func(t *rapid.T) {
				if q.Len() == 0 {
					t.Skip("Pop would block")
				}
				q.Pop(t.Context(), func(key string, deltas typedqueue.Deltas[object], initial bool) error {
					trace.Logf(t, "q.Pop(ctx, func(...) error { // receives %v", key)
					defer trace.Logf(t, "})")

					// Half of the bugs need a call while a key is processing.
					if rapid.Bool().Draw(t, "produce during Pop") {
						produce(t)
					}
					if rapid.Bool().Draw(t, "requeue") {
						trace.Logf(t, "return ErrRequeue")
						return typedqueue.ErrRequeue
					}
					trace.Logf(t, "return copied.apply(...)")
					return copied.apply(key, deltas, initial)
				})
			},

			// A later list can repair the damage, so do not compare only at the end.
			"CatchUp": func(t *rapid.T) {
				for q.Len() > 0 {
					trace.Logf(t, "q.Pop(ctx, copied.apply)")
					q.Pop(t.Context(), copied.apply)
				}
				if !maps.Equal(copied, source) {
					t.Fatalf("copied = %v, want %v", copied, source)
				}
			},
		})
	})
}
