package snippets

import (
	"context"
	"maps"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sync/errgroup"

	"example.com/typedqueue"
	"example.com/typedqueue/informer"
	"example.com/typedqueue/worker"
)

// ../snippets_test.go appends the two programs to this file, as runWithQueue and
// runWithPool. The first is only compiled.
//
// In both tests, Bob is deleted from the mirror and is back before its next list, so
// the lists do not show that he was gone.

var (
	ann      = User{ID: "ann", Team: "red"}
	movedAnn = User{ID: "ann", Team: "blue"}
	bob      = User{ID: "bob", Team: "red"}
	dan      = User{ID: "dan", Team: "red"}
	eve      = User{ID: "eve", Team: "red"}
)

func TestPoolRepairsRestoredMirror(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server = newStore(movedAnn, eve)
		mirror = &fakeMirror{users: newStore(ann, bob)}
		startPool(t)

		time.Sleep(10 * time.Minute)
		requireMirror(t, "before the restore", []User{movedAnn, eve})

		mirror.users.Replace([]User{ann, bob, dan}) // no list has shown Dan yet
		time.Sleep(time.Hour)
		requireMirror(t, "an hour after the restore", []User{movedAnn, eve})
	})
}

func TestPoolDeletesUserWhomLateWriteRevives(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server = newStore(bob)
		mirror = &fakeMirror{users: newStore(bob)}
		mirror.delayNextPut.Store(true)
		startPool(t)

		time.Sleep(time.Second)
		server.Delete(bob)
		time.Sleep(putDelay / 2)
		requireMirror(t, "before the late write", nil)

		time.Sleep(putDelay / 2)
		requireMirror(t, "just after the late write", []User{bob})

		time.Sleep(time.Hour)
		requireMirror(t, "an hour after the late write", nil)
	})
}

// startPool runs the second program until the test ends, and requires a clean stop.
func startPool(t *testing.T) {
	result := make(chan error)
	go func() { result <- runWithPool(t.Context()) }()
	t.Cleanup(func() {
		if err := <-result; err != nil {
			t.Errorf("runWithPool() = %v, want nil after a cancellation", err)
		}
	})
}

// requireMirror stops the test unless the mirror has exactly the given users.
func requireMirror(t *testing.T, when string, users []User) {
	t.Helper()
	got, want := maps.Collect(mirror.users.All()), maps.Collect(newStore(users...).All())
	if diff := cmp.Diff(want, got); diff != "" {
		t.Fatalf("mirror %s (-want +got):\n%s", when, diff)
	}
}

func newStore(users ...User) *typedqueue.Store[string, User] {
	s := typedqueue.NewStore(userID)
	s.Replace(users)
	return s
}

// What the programs leave to their reader.

type User struct{ ID, Team string }

func userID(u User) string { return u.ID }

// For runWithQueue.
var (
	client informer.ListerWatcher[User, int]
	work   func(context.Context, *typedqueue.RateLimitingQueue[string], *informer.Informer[string, User]) error
)

// For runWithPool. Each test sets both.
var (
	server *typedqueue.Store[string, User]
	mirror *fakeMirror
)

func listUsers(context.Context) ([]User, error) { return server.List(), nil }

const putDelay = 10 * time.Minute

type fakeMirror struct {
	users        *typedqueue.Store[string, User]
	delayNextPut atomic.Bool // that Put times out, but takes effect after putDelay
}

func (m *fakeMirror) IDs(context.Context) ([]string, error) { return m.users.Keys(), nil }

func (m *fakeMirror) Put(ctx context.Context, u User) error {
	if m.delayNextPut.Swap(false) {
		time.AfterFunc(putDelay, func() { m.users.Add(u) })
		<-ctx.Done()
		return ctx.Err()
	}
	m.users.Add(u)
	return nil
}

func (m *fakeMirror) Delete(_ context.Context, id string) error {
	m.users.DeleteKey(id)
	return nil
}
