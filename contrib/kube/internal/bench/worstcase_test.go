//go:build linux

package bench

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-logr/logr"
	"k8s.io/client-go/util/workqueue"
	"sigs.k8s.io/controller-runtime/pkg/controller"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"
	"sigs.k8s.io/controller-runtime/pkg/source"

	"example.com/typedqueue/contrib/kube/ctrlqueue"
	"example.com/typedqueue/internal/check"
)

// In the worst known case for ctrlqueue, the steady namespace needs 70% of the workers'
// time, while the slow one always has an object ready for its turn.
const (
	steadyRate = 14 // new objects a second, at random times
	steadyTime = 200 * time.Millisecond

	quietNamespace = "quiet"
	quietInterval  = 10 * time.Second // between its new objects
)

// reportHours are the hours of the simulation that have a row for each namespace.
var reportHours = []int{1, 8}

func TestWaitsInWorstCase(t *testing.T) {
	if !*waits {
		t.Skip("needs -waits")
	}
	var results []map[period]time.Duration
	for _, newQueue := range queues {
		synctest.Test(t, func(t *testing.T) { results = append(results, simulate(t, newQueue)) })
	}

	fmt.Print("\n| Longest wait of a new object | Default queue | ctrlqueue |\n|---|--:|--:|\n")
	for _, namespace := range []string{steadyNamespace, quietNamespace} {
		for _, hour := range reportHours {
			p := period{namespace: namespace, hour: hour}
			fmt.Printf("| The %s namespace, in hour %d | %s | %s |\n", namespace, hour, formatWait(results[0][p]), formatWait(results[1][p]))
		}
	}
	fmt.Println()
}

// A period stands for the Reconciles of a namespace that start in one hour. The first is 1.
type period struct {
	namespace string
	hour      int
}

// A simulation is a reconciler that records how long new objects have waited.
type simulation struct {
	start time.Time

	mu      sync.Mutex
	created map[reconcile.Request]time.Time // of the objects that wait
	longest map[period]time.Duration
}

// simulate runs a controller for the last of reportHours, and returns the longest waits.
func simulate(t *testing.T, newQueue ctrlqueue.NewQueueFunc[reconcile.Request]) map[period]time.Duration {
	s := &simulation{
		start:   time.Now(),
		created: make(map[reconcile.Request]time.Time),
		longest: make(map[period]time.Duration),
	}
	options := controllerOptions(newQueue)
	options.Reconciler, options.Logger = s, logr.Discard()
	c, err := controller.NewUnmanaged("simulation", options)
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Watch(source.Func(s.startEvents)); err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithTimeout(t.Context(), time.Duration(slices.Max(reportHours))*time.Hour)
	defer cancel()
	check.ErrorIs(t, "Start()", c.Start(ctx), nil)
	return s.longest
}

type requestQueue = workqueue.TypedRateLimitingInterface[reconcile.Request]

// startEvents adds the slow objects to q, and starts creating the others.
func (s *simulation) startEvents(ctx context.Context, q requestQueue) error {
	for i := range numSlow {
		q.Add(newRequest(slowNamespace, fmt.Sprint(i)))
	}

	random := rand.New(rand.NewPCG(1, 0)) // the same arrivals for each queue
	go s.createObjects(ctx, q, steadyNamespace, func() time.Duration {
		return time.Duration(random.ExpFloat64() * float64(time.Second) / steadyRate)
	})
	go s.createObjects(ctx, q, quietNamespace, func() time.Duration { return quietInterval })
	return nil
}

// createObjects adds a new object of namespace to q after each interval.
func (s *simulation) createObjects(ctx context.Context, q requestQueue, namespace string, interval func() time.Duration) {
	for i := 0; ; i++ {
		select {
		case <-time.After(interval()):
		case <-ctx.Done():
			return
		}

		req := newRequest(namespace, fmt.Sprint(i))
		s.mu.Lock()
		s.created[req] = time.Now()
		s.mu.Unlock()
		q.Add(req)
	}
}

func (s *simulation) Reconcile(ctx context.Context, req reconcile.Request) (reconcile.Result, error) {
	s.mu.Lock()
	if created, ok := s.created[req]; ok {
		delete(s.created, req)
		p := period{namespace: req.Namespace, hour: 1 + int(time.Since(s.start)/time.Hour)}
		s.longest[p] = max(s.longest[p], time.Since(created))
	}
	s.mu.Unlock()

	return work(ctx, req), nil
}
