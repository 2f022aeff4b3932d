package informer

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp/cmpopts"

	"example.com/typedqueue/internal/check"
)

// This file tests lists that meet a timeout or a stop. Some clients then end a list
// early, without an error.

// listingSources are the Sources that cancel a list after five minutes.
var listingSources = map[string]func(listFunc) Source[revision]{
	"ListSource":  func(list listFunc) Source[revision] { return ListSource(list) },
	"WatchSource": func(list listFunc) Source[revision] { return WatchSource(list) },
}

func TestShortInitialListDoesNotSync(t *testing.T) {
	for name, source := range listingSources {
		check.Bubble(t, name, func(t *testing.T) {
			client := quietClient{short: 1}
			inf := New(revisionKey, source(client.list))
			inf.Interval = time.Hour
			_, failures := startRecorded(t.Context(), inf)

			synctest.Sleep(5 * time.Minute)
			check.Equal(t, "HasSynced() after the short list", inf.HasSynced(), false)
			checkStoreContents(t, inf)

			synctest.Sleep(time.Minute)
			check.Equal(t, "HasSynced() after the next list", inf.HasSynced(), true)
			checkStoreContents(t, inf, a2, b1)
			check.Equal(t, "calls to OnError", failures.Load(), 1)
		})
	}
}

func TestShortListDeletesNothing(t *testing.T) {
	for name, source := range listingSources {
		check.Bubble(t, name, func(t *testing.T) {
			client := quietClient{short: 2}
			inf := New(revisionKey, source(client.list))
			inf.Interval, inf.Equal, inf.Logger = time.Hour, sameRevision, discardLogger
			var errs []error
			inf.OnError = func(err error) { errs = append(errs, err) }
			events := recordEvents(inf, 0)

			runInformerFor(t, inf, threeLists)
			events.check(t, onInitialAdd(a1), onInitialAdd(b1), onUpdate(a1, a3))
			check.Equal(t, "errors", errs, []error{context.DeadlineExceeded}, cmpopts.EquateErrors())
		})
	}
}

func TestNoWatchResumesFromVersionOfShortList(t *testing.T) {
	tests := map[string]struct {
		short  int
		runFor time.Duration
		want   []watchStart // without repeats
	}{
		"initial list": {
			short:  1,
			runFor: 10 * time.Minute,
			want:   []watchStart{{Lists: 2, After: 2}},
		},
		"periodic list": {
			short:  2,
			runFor: threeLists,
			want:   []watchStart{{Lists: 1, After: 1}, {Lists: 2, After: 1}, {Lists: 3, After: 3}},
		},
	}
	for name, tt := range tests {
		check.Bubble(t, name, func(t *testing.T) {
			client := &quietClient{short: tt.short}
			inf := New(revisionKey, WatchSource(client))
			inf.Logger = discardLogger

			runInformerFor(t, inf, tt.runFor)
			check.Equal(t, "watches", slices.Compact(client.watches), tt.want)
		})
	}
}

func TestListJustWithinItsTimeoutIsAccepted(t *testing.T) {
	for name, source := range listingSources {
		check.Bubble(t, name, func(t *testing.T) {
			inf := New(revisionKey, source(func(context.Context) ([]revision, error) {
				time.Sleep(5*time.Minute - time.Nanosecond)
				return []revision{a1}, nil
			}))
			_, failures := startRecorded(t.Context(), inf)

			synctest.Sleep(5 * time.Minute)
			checkStoreContents(t, inf, a1)
			check.Equal(t, "calls to OnError", failures.Load(), 0)
		})
	}
}

func TestStopDuringListIsNoFailure(t *testing.T) {
	for name, source := range listingSources {
		for which, stopAt := range map[string]time.Duration{"initial": 0, "periodic": time.Minute} {
			check.Bubble(t, name+"/"+which, func(t *testing.T) {
				ctx, stop := context.WithCancel(t.Context())
				defer stop()
				inf := New(revisionKey, source(func(context.Context) ([]revision, error) {
					if check.Elapsed() >= stopAt {
						stop()
						return []revision{a1}, nil
					}
					return []revision{a1, b1}, nil
				}))
				logs, failures := startRecorded(ctx, inf)

				synctest.Sleep(2 * time.Hour)
				check.ErrorIs(t, "WaitSynced()", inf.WaitSynced(t.Context()), context.Canceled)
				check.Equal(t, "calls to OnError", failures.Load(), 0)
				check.Equal(t, "log", logs.Lines(), nil)
			})
		}
	}
}

// A stopped Informer would hide the list, since it applies no more changes.
func TestListThatStopCutsShortDoesNotReachTheSink(t *testing.T) {
	for name, source := range listingSources {
		check.Bubble(t, name, func(t *testing.T) {
			ctx, stop := context.WithCancel(t.Context())
			time.AfterFunc(time.Second, stop)
			client := quietClient{short: 1}
			sink := strictSink{newRevisionStore(a1, b1), t}

			err := source(client.list)(ctx, sink)
			if !errors.Is(err, context.Canceled) || strings.Contains(err.Error(), "timeout") {
				t.Errorf("source() = %v, want %v and no mention of a timeout", err, context.Canceled)
			}
			checkStoreContents(t, sink, a1, b1)
		})
	}
}

// The timers of the socket and the context fire in either order, so the test repeats.
func TestListThatSocketDeadlineCutsShortIsDiscarded(t *testing.T) {
	tests := map[string]struct {
		stopTime time.Duration
		failures int
	}{
		"deadline of the list":   {stopTime: 6 * time.Minute, failures: 1},
		"deadline of the caller": {stopTime: time.Minute, failures: 0},
	}
	list := func(ctx context.Context) ([]revision, error) {
		readStalledSocket(ctx) // the client drops the error
		return []revision{a1}, nil
	}
	for name, source := range listingSources {
		for which, tt := range tests {
			check.Bubble(t, name+"/"+which, func(t *testing.T) {
				for i := 0; i < 200 && !t.Failed(); i++ {
					sink := storeSink{newRevisionStore(a1, b1)}
					err := source(list)(stopAfter(t, tt.stopTime), sink)
					check.ErrorIs(t, "source()", err, context.DeadlineExceeded)
					checkStoreContents(t, sink, a1, b1)

					errs := errorsUntilDeadline(t, source(list), tt.stopTime)
					check.Equal(t, "calls to OnError", len(errs), tt.failures)
				}
			})
		}
	}
}

// Each case has a list that returns at the very deadline of Run, when the context may
// or may not be done yet, so the test repeats.
func TestListThatEndsAtDeadlineOfRunIsNoFailure(t *testing.T) {
	slow := listFunc(func(context.Context) ([]revision, error) {
		time.Sleep(time.Minute)
		return []revision{a1}, nil
	})
	stalled := listFunc(func(ctx context.Context) ([]revision, error) {
		return nil, readStalledSocket(ctx)
	})
	sources := map[string]Source[revision]{
		"ListSource/poll is due":       listOf(a1),
		"ListSource/list ends":         ListSource(slow),
		"ListSource/socket times out":  ListSource(stalled),
		"WatchSource/list ends":        WatchSource(slow),
		"WatchSource/socket times out": WatchSource(stalled),
	}
	for name, source := range sources {
		check.Bubble(t, name, func(t *testing.T) {
			for i := 0; i < 200 && !t.Failed(); i++ {
				start := time.Now()
				check.Equal(t, "errors", errorsUntilDeadline(t, source, time.Minute), nil)
				check.Equal(t, "duration of Run", time.Since(start), time.Minute)
			}
		})
	}
}

func TestListFailsUnderPastDeadlineThatNeverFires(t *testing.T) {
	for name, source := range listingSources {
		check.Bubble(t, name, func(t *testing.T) {
			inf := New(revisionKey, source(func(context.Context) ([]revision, error) {
				return []revision{a1}, nil
			}))
			inf.Logger = discardLogger

			err := runUntilError(inf)(overdueContext{stopAfter(t, time.Minute)})
			check.ErrorIs(t, "first error", err, context.DeadlineExceeded)
			checkStoreContents(t, inf)
		})
	}
}

// Helpers.

// errorsUntilDeadline runs an Informer with a timeout of d, and returns the errors
// that reach OnError. It polls every ten seconds.
func errorsUntilDeadline(t *testing.T, source Source[revision], d time.Duration) (errs []error) {
	t.Helper()
	inf := New(revisionKey, source)
	inf.Interval, inf.Logger = 10*time.Second, discardLogger
	inf.OnError = func(err error) { errs = append(errs, err) }
	runInformerFor(t, inf, d)
	return errs
}

// readStalledSocket reads from a server that sends nothing, as a client does that
// copies ctx's deadline to its socket.
func readStalledSocket(ctx context.Context) error {
	conn, _ := net.Pipe()
	defer conn.Close()
	deadline, _ := ctx.Deadline()
	conn.SetReadDeadline(deadline)
	_, err := io.ReadAll(conn)
	return err
}

// An overdueContext has a deadline that has passed without making it done.
type overdueContext struct{ context.Context }

func (overdueContext) Deadline() (time.Time, bool) { return time.Unix(0, 0), true }

// threeLists is a time in which a Source that lists hourly makes exactly three lists,
// whatever the jitter, if the second times out.
const threeLists = 90 * time.Minute

// A quietClient is a ListerWatcher for the objects a and b. Its nth list has version n,
// and so does a in that list.
type quietClient struct {
	short int // the list that stalls after a, and ends without an error when canceled

	lists   int
	watches []watchStart
}

// A watchStart records a call to Watch.
type watchStart struct {
	Lists int // how many came before it
	After int // the version from which it resumes
}

func (c *quietClient) list(ctx context.Context) ([]revision, error) {
	c.lists++
	a := revision{Key: "a", Version: c.lists}
	if c.lists == c.short {
		<-ctx.Done()
		return []revision{a}, nil
	}
	return []revision{a, b1}, nil
}

func (c *quietClient) List(ctx context.Context) ([]revision, int, error) {
	objs, err := c.list(ctx)
	return objs, c.lists, err
}

func (c *quietClient) Watch(ctx context.Context, after int, emit func(revisionEvent)) error {
	c.watches = append(c.watches, watchStart{Lists: c.lists, After: after})
	emit(revisionEvent{Type: Bookmark})
	return blockUntilDone(ctx)
}
