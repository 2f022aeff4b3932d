package typedqueue

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// A fakeRunnable implements Runnable with functions. If waitSynced is nil, it
// is synced from the start.
type fakeRunnable struct {
	run        func(context.Context) error
	waitSynced func(context.Context) error
}

func (f fakeRunnable) Run(ctx context.Context) error { return f.run(ctx) }

func (f fakeRunnable) WaitSynced(ctx context.Context) error {
	if f.waitSynced == nil {
		return nil
	}
	return f.waitSynced(ctx)
}

// selfKeyedInformer returns a silent Informer whose objects are their own keys.
func selfKeyedInformer[T comparable](source Source[T]) *Informer[T, T] {
	inf := NewInformer(func(obj T) T { return obj }, source)
	inf.Logger = discardLogger
	return inf
}

// informerListingAfter returns an Informer whose source lists objs after delay.
func informerListingAfter(delay time.Duration, objs ...string) *Informer[string, string] {
	return selfKeyedInformer(func(ctx context.Context, sink Sink[string]) error {
		if sleep(ctx, delay) {
			sink.Replace(objs)
		}
		return blockUntilDone(ctx)
	})
}

func TestRunnerWaitsForAllInformersToSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var backend fakeBackend[string]
		r := newTestRunner("added")
		r.Process = backend.call
		desired := informerListingAfter(0, "a", "b")
		desired.Feed(r.Queue)
		actual := informerListingAfter(time.Second, "a", "c")
		actual.Feed(r.Queue)
		r.Informers = []Runnable{desired, actual, informerListingAfter(30 * time.Second)}

		runToSuccess(t, r)
		slices.Sort(backend.args)
		checkEqual(t, "items", backend.args, []string{"a", "added", "b", "c"})
		checkEqual(t, "call times", backend.starts, atSeconds(30, 30, 30, 30))
	})
}

func TestRunnerProcessesChangeAheadOfInformerBacklog(t *testing.T) {
	const (
		numObjects = 10_000
		latency    = 100 * time.Millisecond
		resync     = 10 * time.Minute
	)
	tests := []struct {
		name     string
		object   int
		changeAt time.Duration
	}{
		{name: "update during initial list", object: numObjects - 1, changeAt: time.Second},
		{name: "new object during resync", object: numObjects, changeAt: resync + time.Second},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			inf := selfKeyedInformer(func(ctx context.Context, sink Sink[int]) error {
				sink.Replace(numberedItems(numObjects))
				time.Sleep(tt.changeAt)
				sink.Update(tt.object)
				return blockUntilDone(ctx)
			})
			inf.Resync = resync
			backend := fakeBackend[int]{latency: latency}
			r := newTestRunner[int]()
			r.Process = backend.call
			r.Workers = 4
			r.Informers = []Runnable{inf}
			inf.Feed(r.Queue)

			runAndStopAfter(t, r, tt.changeAt+latency+time.Millisecond)
			if !slices.Contains(backend.args, tt.object) {
				t.Errorf("object was not processed within %v of its change", latency)
			}
			if got, want := r.Queue.Len(), numObjects/2; got < want {
				t.Errorf("Len() = %d, want a backlog of at least %d", got, want)
			}
		})
	}
}

func TestRunnerStopsInformersAfterLastCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[string]{latency: 10 * time.Second}
		r := newTestRunner("a")
		r.Process = backend.call
		r.GracePeriod = time.Second
		r.Informers = []Runnable{fakeRunnable{run: func(ctx context.Context) error {
			<-ctx.Done()
			checkEqual(t, "time of the informer's cancellation", elapsed(), 10*time.Second)
			time.Sleep(5 * time.Second)
			return nil
		}}}

		runAndStopAfter(t, r, time.Second)
		checkEqual(t, "end of the run", elapsed(), 15*time.Second)
	})
}

func TestInformerFailureEndsRun(t *testing.T) {
	fail := func(context.Context) error { return errTest }
	exit := func(context.Context) error {
		runtime.Goexit()
		return nil
	}
	withSource := func(f func(context.Context) error) Runnable {
		return selfKeyedInformer(func(ctx context.Context, _ Sink[string]) error {
			return Terminal(f(ctx))
		})
	}
	withHandler := func(f func()) Runnable {
		inf := informerListingAfter(0, "a")
		inf.AddHandler(Handler[string, string]{OnAdd: func(string, string, bool) { f() }})
		return inf
	}
	withRun := func(f func(context.Context) error) Runnable {
		return fakeRunnable{run: f, waitSynced: blockUntilDone}
	}

	tests := []struct {
		name     string
		informer func() Runnable
		want     error
	}{
		{
			name:     "Terminal from source",
			informer: func() Runnable { return withSource(fail) },
			want:     errTest,
		},
		{
			name:     "Goexit in source",
			informer: func() Runnable { return withSource(exit) },
			want:     errGoexit,
		},
		{
			name:     "panic in handler",
			informer: func() Runnable { return withHandler(func() { panic(errTest) }) },
			want:     errTest,
		},
		{
			name:     "Goexit in handler",
			informer: func() Runnable { return withHandler(runtime.Goexit) },
			want:     errGoexit,
		},
		{
			name:     "panic in Run",
			informer: func() Runnable { return withRun(func(context.Context) error { panic(errTest) }) },
			want:     errTest,
		},
		{
			name:     "early return from Run",
			informer: func() Runnable { return withRun(func(context.Context) error { return nil }) },
			want:     errInformerStopped,
		},
		{
			name:     "error from Run after sync",
			informer: func() Runnable { return fakeRunnable{run: fail} },
			want:     errTest,
		},
		{
			name:     "error from WaitSynced",
			informer: func() Runnable { return fakeRunnable{run: blockUntilDone, waitSynced: fail} },
			want:     errTest,
		},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
			r := newTestRunner[string]()
			r.Process = alwaysReturn[string](nil)
			log := recordRunnerLog(r)

			// The bubble would report the healthy informer if it kept running.
			r.Informers = []Runnable{informerListingAfter(0), tt.informer()}
			if err := r.Run(t.Context()); !errors.Is(err, tt.want) {
				t.Errorf("Run() = %v, want %v", err, tt.want)
			}
			checkEqual(t, "number of log lines", len(log.lines()), 1)
			if r.Queue.Stats().Paused {
				t.Error("Paused = true, want false")
			}

			// The queue is empty, but that does not make the run a success.
			r.Informers = []Runnable{tt.informer()}
			checkIncomplete(t, r.RunUntilIdle(t.Context()), IncompleteError[string]{Cause: tt.want})
		})
	}
}

func TestRunnerRejectsInformerThatIsAlreadyRunning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		newController := func(inf Runnable) *Runner[string] {
			r := newTestRunner[string]()
			r.Process = alwaysReturn[string](nil)
			r.Informers = []Runnable{inf}
			return r
		}
		inf := informerListingAfter(0)
		var first sync.WaitGroup
		defer first.Wait()
		first.Go(func() { runAndStopAfter(t, newController(inf), time.Hour) })
		synctest.Wait()

		second := newController(inf)
		if err := second.Run(t.Context()); err != errAlreadyRunning {
			t.Errorf("second Run() = %v, want %v", err, errAlreadyRunning)
		}
		err := second.RunUntilIdle(t.Context())
		checkIncomplete(t, err, IncompleteError[string]{Cause: errAlreadyRunning})
	})
}

func TestRunnersCanShareInformerThatRunsSeparately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inf := informerListingAfter(10*time.Second, "listed")
		go inf.Run(t.Context())

		var runs sync.WaitGroup
		for range 2 {
			runs.Go(func() {
				var backend fakeBackend[string]
				r := newTestRunner("added")
				r.Process = backend.call
				inf.Feed(r.Queue)

				runToSuccess(t, r)
				checkEqual(t, "call times", backend.starts, atSeconds(10, 10))
			})
		}
		runs.Wait()
	})
}

func TestRunnerCanBeStoppedBeforeInitialSync(t *testing.T) {
	tests := []struct {
		name   string
		attach func(*Runner[string])
	}{
		{
			name: "own informer",
			attach: func(r *Runner[string]) {
				r.Informers = []Runnable{informerListingAfter(time.Hour)}
			},
		},
		{
			name:   "shared informer",
			attach: func(r *Runner[string]) { informerListingAfter(time.Hour).Feed(r.Queue) },
		},
		{
			name: "WaitSynced with its own error",
			attach: func(r *Runner[string]) {
				waitSynced := func(ctx context.Context) error {
					<-ctx.Done()
					return errors.New("cache did not sync")
				}
				r.Informers = []Runnable{fakeRunnable{run: blockUntilDone, waitSynced: waitSynced}}
			},
		},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name+", ShutDown", func(t *testing.T) {
			r := newTestRunner("a")
			r.Process = alwaysReturn[string](nil)
			tt.attach(r)
			time.AfterFunc(time.Second, r.Queue.ShutDown)

			runUntilShutDown(t, r)
			checkEqual(t, "end of the run", elapsed(), time.Second)
			checkEqual(t, "Drain", r.Queue.Drain(canceledContext()), []string{"a"})
		})
		runInBubble(t, tt.name+", canceled with an empty queue", func(t *testing.T) {
			r := newTestRunner[string]()
			r.Process = alwaysReturn[string](nil)
			tt.attach(r)

			err := r.RunUntilIdle(stopAfter(t, time.Second))
			checkIncomplete(t, err, IncompleteError[string]{Cause: errStopped})
		})
	}
}

func TestShutDownWithDrainKeepsRunnerWaitingForSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var backend fakeBackend[string]
		r := newTestRunner("a")
		r.Process = backend.call
		r.Informers = []Runnable{informerListingAfter(10 * time.Second)}
		time.AfterFunc(time.Second, r.Queue.ShutDownWithDrain)

		runUntilShutDown(t, r)
		checkEqual(t, "call times", backend.starts, atSeconds(10))
	})
}
