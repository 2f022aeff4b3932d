package worker_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"sync"
	"time"

	"example.com/typedqueue"
	"example.com/typedqueue/worker"
)

// ErrShutDown is returned by Submit once Shutdown has been called.
var ErrShutDown = errors.New("syncer is shut down")

// A Syncer syncs users in the background.
type Syncer struct {
	pool    worker.Pool[string]
	running sync.WaitGroup
	cancel  context.CancelFunc // ends the run at once
	closing chan struct{}      // lets the run end when its work is finished

	mu     sync.Mutex // held while adding, so that no item arrives after the run
	closed bool
}

func NewSyncer(syncUser func(context.Context, string) error) *Syncer {
	return &Syncer{
		pool: worker.Pool[string]{
			Process:      syncUser,
			Workers:      8,
			Timeout:      10 * time.Second,
			MaxRetryTime: 24 * time.Hour,
			Capacity:     100, // at a second each, the workers can finish these during Shutdown

			// The default backoff of up to a minute could outlast Shutdown.
			Limiter: typedqueue.NewItemExponentialFailureRateLimiter[string](time.Second, 5*time.Second),
		},
		closing: make(chan struct{}),
	}
}

// Start starts the workers. Call it once, before Shutdown.
func (s *Syncer) Start() {
	ctx, cancel := context.WithCancel(context.Background())
	s.cancel = cancel
	s.running.Go(func() {
		defer cancel()

		// The error is not needed: the pool logs its discards, and Shutdown
		// returns the rest.
		s.pool.RunWhile(ctx, func(context.Context) error {
			<-s.closing
			return nil
		})
	})
}

// Submit accepts a user to sync, or returns ErrShutDown or worker.ErrFull.
func (s *Syncer) Submit(name string) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.closed {
		return ErrShutDown
	}
	return s.pool.TryAdd(name)
}

// Shutdown refuses new work and waits for the accepted work. If ctx is done
// first, it cancels the calls in flight and waits for them to return. It
// returns the users who are still in the pool.
func (s *Syncer) Shutdown(ctx context.Context) (remaining []string) {
	s.mu.Lock()
	if !s.closed {
		s.closed = true
		close(s.closing)
	}
	s.mu.Unlock()

	stop := context.AfterFunc(ctx, s.cancel)
	defer stop()
	s.running.Wait()
	return s.pool.Remaining()
}

// This type wraps a Pool in Start and Shutdown methods, so that its caller sets
// the deadline for the accepted work, as with an http.Server.
func ExamplePool_startAndShutdown() {
	s := NewSyncer(func(ctx context.Context, name string) error {
		fmt.Println("synced", name)
		return nil
	})
	s.Start()
	if err := s.Submit("ann"); err != nil {
		log.Fatal(err)
	}

	ctx, cancel := context.WithTimeout(context.Background(), 25*time.Second)
	defer cancel()
	fmt.Println("remaining:", s.Shutdown(ctx))
	fmt.Println(s.Submit("bob"))
	// Output:
	// synced ann
	// remaining: []
	// syncer is shut down
}
