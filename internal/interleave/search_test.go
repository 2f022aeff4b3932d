package interleave

import (
	"maps"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"example.com/typedqueue/internal/check"
)

// A log is what the goroutines of a test have written.
type log struct {
	mu   Mutex
	text string
}

func (l *log) write(s string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.text += s
}

// outcomes races the goroutines that program returns, on every schedule. It returns
// the distinct texts of their log or, for a run that fails, the start of its error.
func outcomes(t *testing.T, search Search, program func(*log) []func()) []string {
	seen := make(map[string]bool)
	for search.Next() {
		var l log
		err := search.Run(t, func(s *Scheduler) error {
			for _, f := range program(&l) {
				s.Go("g", func() {
					Boundary("starts")
					f()
				})
			}
			s.Race()
			return nil
		})
		if err != nil {
			l.text, _, _ = strings.Cut(err.Error(), ":")
		}
		seen[l.text] = true
	}
	return slices.Sorted(maps.Keys(seen))
}

func TestPreemptionsBoundTheOrders(t *testing.T) {
	program := func(l *log) []func() {
		return []func(){
			func() { l.write("a"); l.write("a") },
			func() { l.write("b"); l.write("b") },
		}
	}
	check.Equal(t, "serial", outcomes(t, Search{Serial: true}, program), []string{"aabb", "bbaa"})
	check.Equal(t, "one", outcomes(t, Search{Preemptions: 1}, program), []string{"aabb", "abba", "baab", "bbaa"})
	check.Equal(t, "two", outcomes(t, Search{Preemptions: 2}, program), []string{"aabb", "abab", "abba", "baab", "baba", "bbaa"})
}

func TestAtomicOperationsInterleave(t *testing.T) {
	got := outcomes(t, Search{Preemptions: 1}, func(l *log) []func() {
		var taken Bool
		take := func() {
			if !taken.Load() {
				taken.Store(true)
				l.write("mine ")
			}
		}
		return []func(){take, take}
	})
	check.Equal(t, "outcomes", got, []string{"mine ", "mine mine "})
}

func TestWaitingWriterBlocksSecondRLock(t *testing.T) {
	got := outcomes(t, Search{Preemptions: 1}, func(l *log) []func() {
		var mu RWMutex
		read := func(f func()) {
			mu.RLock()
			defer mu.RUnlock()
			f()
		}
		write := func() {
			mu.Lock()
			defer mu.Unlock()
			l.write("written")
		}
		return []func(){func() { read(func() { read(Yield) }) }, write}
	})
	check.Equal(t, "outcomes", got, []string{"deadlock", "written"})
}

// waitUntil waits on cond until *done is true.
func waitUntil(cond *Cond, done *bool) {
	cond.L.Lock()
	defer cond.L.Unlock()
	for !*done {
		cond.Wait()
	}
}

func TestSignalWithoutLockCanBeMissed(t *testing.T) {
	got := outcomes(t, Search{Preemptions: 1}, func(l *log) []func() {
		cond, done := NewCond(new(Mutex)), false
		return []func(){
			func() { waitUntil(cond, &done); l.write("returned") },
			func() { done = true; cond.Signal() },
		}
	})
	check.Equal(t, "outcomes", got, []string{errLeftBehind.Error(), "returned"})
}

func TestSerialWaiterGoesNextUnlessItWakesLate(t *testing.T) {
	program := func(declare func()) func(*log) []func() {
		return func(l *log) []func() {
			cond, done := NewCond(new(Mutex)), false
			wait := func() {
				declare()
				if !done {
					waitUntil(cond, &done)
					l.write("woken ")
				}
			}
			signal := func() {
				done = true
				cond.Signal()
				Boundary("goes on")
				l.write("next ")
			}
			return []func(){wait, signal}
		}
	}
	check.Equal(t, "by default", outcomes(t, Search{Serial: true}, program(func() {})), []string{"next ", "woken next "})
	check.Equal(t, "with WakeLate", outcomes(t, Search{Serial: true}, program(WakeLate)), []string{"next ", "next woken ", "woken next "})
}

func TestTimerCallbackCanBeLate(t *testing.T) {
	got := outcomes(t, Search{Serial: true}, func(l *log) []func() {
		time.AfterFunc(time.Second, func() { l.write("timer ") })
		return []func(){func() {
			Advance(time.Second)
			Boundary("calls")
			l.write("call ")
		}}
	})
	check.Equal(t, "outcomes", got, []string{"call timer ", "timer call "})
}

func TestScheduleDoesNotDependOnOrderOfArrival(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	for _, late := range []string{"a", "b"} {
		var l log
		err := new(Search).Run(t, func(s *Scheduler) error {
			for _, name := range []string{"a", "b"} {
				go func() {
					if name == late {
						time.Sleep(time.Second)
					}
					l.write(name)
				}()
			}
			Advance(time.Second)
			s.Race()
			return nil
		})
		check.ErrorIs(t, "Run()", err, nil)
		check.Equal(t, "log if "+late+" arrives late", l.text, "ab")
	}
}

func TestEndlessLoopIsLivelock(t *testing.T) {
	got := outcomes(t, Search{Preemptions: 1}, func(l *log) []func() {
		return []func(){func() {
			for {
				l.write("")
			}
		}}
	})
	check.Equal(t, "outcomes", got, []string{"livelock"})
}

func TestProgramWithoutOurLocksFails(t *testing.T) {
	got := outcomes(t, Search{Preemptions: 1}, func(*log) []func() { return []func(){Yield, Yield} })
	check.Equal(t, "outcomes", got, []string{errNoLocks.Error()})
}
