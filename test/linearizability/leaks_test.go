package verify

import (
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"testing"
	"time"
	"weak"

	"go.uber.org/goleak"

	"example.com/typedqueue"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// TestNoGoroutineIsLeft runs all tests of the package, and looks for goroutines after that. The
// package has no TestMain that does it, since its module must not require goleak.
func TestNoGoroutineIsLeft(t *testing.T) {
	folder, err := filepath.Abs("..")
	if err != nil {
		t.Fatal(err)
	}
	write := func(name, text string) string {
		name = filepath.Join(t.TempDir(), name)
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return name
	}
	added := write("main_test.go", `package typedqueue_test

import (
	"testing"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }
`)
	overlay, err := json.Marshal(map[string]any{"Replace": map[string]string{filepath.Join(folder, "main_test.go"): added}})
	if err != nil {
		t.Fatal(err)
	}
	out, err := exec.Command("go", "test", "-overlay", write("overlay.json", string(overlay)), "example.com/typedqueue").CombinedOutput()
	if err != nil {
		t.Errorf("%v\n%.3000s", err, out)
	}
}

// TestDroppedIsCollected checks that everything that is no longer used is garbage-collected, even
// if it is not empty and was not shut down.
func TestDroppedIsCollected(t *testing.T) {
	for name, drop := range map[string]func() (collected func() bool){
		"Queue": func() func() bool {
			var q typedqueue.Queue[int]
			q.AddAll(1, 2)
			q.Get()
			return isCollected(&q)
		},
		"DelayingQueue": func() func() bool {
			var q typedqueue.DelayingQueue[int]
			q.AddAfter(1, time.Hour)
			return isCollected(&q)
		},
		"RateLimitingQueue": func() func() bool {
			var q typedqueue.RateLimitingQueue[int]
			q.Add(1)
			q.OnFailure = func(typedqueue.Failure[int]) {}
			ctx, cancel := context.WithCancel(context.Background())
			q.Run(ctx, 2, func(context.Context, int) error { defer cancel(); return typedqueue.RequeueAfter(time.Hour) })
			return isCollected(&q)
		},
		"FIFO": func() func() bool {
			q := typedqueue.NewFIFO(keyOf)
			q.Add(object{})
			return isCollected(q)
		},
		"DeltaFIFO": func() func() bool {
			q := newDeltaFIFO()
			q.Add(object{})
			return isCollected(q.DeltaFIFO)
		},
		"Store": func() func() bool {
			s := newStore()
			s.Add(object{})
			return isCollected(s.Store)
		},
		"Informer": func() func() bool {
			ctx, cancel := context.WithCancel(context.Background())
			i := typedqueue.NewInformer(keyOf, func(ctx context.Context, to typedqueue.Sink[object]) error {
				to.Replace([]object{{}})
				cancel()
				return nil
			})
			i.Run(ctx)
			return isCollected(i)
		},
	} {
		collected := drop()
		for n := 0; !collected(); n++ {
			if n == 10 {
				t.Errorf("%s is not collected", name)
				break
			}
			runtime.GC()
		}
	}
}

func isCollected[T any](p *T) func() bool {
	w := weak.Make(p)
	return func() bool { return w.Value() == nil }
}
