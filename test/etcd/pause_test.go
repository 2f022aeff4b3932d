//go:build unix

package e2e

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	"example.com/typedqueue/contrib/etcd"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// If this environment variable names an endpoint, the test binary is a replica instead.
const replicaOf = "ETCD_TEST_REPLICA_OF"

// The keys of etcd through which parent and child communicate.
const (
	atWork  = "/told/at-work"
	goOn    = "/told/go-on"
	outcome = "/told/outcome"
)

func TestMain(m *testing.M) {
	if endpoint := os.Getenv(replicaOf); endpoint != "" {
		child(endpoint)
		return
	}
	os.Exit(m.Run())
}

// child is a replica that writes the effect of its first task only when the parent says so. It
// ignores the context of the task, so only etcd can refuse the write.
func child(endpoint string) {
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}})
	if err != nil {
		panic(err)
	}
	first := true
	reconcile := func(ctx context.Context, task *task) error {
		if !first {
			return writeEffect(ctx, task)
		}
		first = false
		ctx = context.Background()
		if _, err := client.Put(ctx, atWork, ""); err != nil {
			panic(err)
		}
		for range client.Watch(ctx, goOn, clientv3.WithRev(1)) {
			break
		}
		err := writeEffect(ctx, task)
		said := "accepted"
		if errors.Is(err, etcd.ErrFenced) {
			said = "fenced"
		}
		if _, err := client.Put(ctx, outcome, said); err != nil {
			panic(err)
		}
		return err
	}
	_ = newReplica(client, "a").Run(context.Background(), 4, reconcile) // until it is killed
}

// TestPausedReplica pauses the process of a replica in the middle of a task until its lease has
// ended and another replica has done the task. Then it lets the process continue.
func TestPausedReplica(t *testing.T) {
	nodes := startCluster(t, 1)
	client := dial(t, endpoints(nodes)...)
	key := keyThatMoves(t, "a", []string{"a", "b"}, "b", []string{"b"})
	put(t, client, prefixes.Source+key, "x")
	there := func(key string) func() bool {
		return func() bool { return len(content(t, client, key)) == 1 }
	}
	a := exec.Command(os.Args[0])
	a.Env = append(os.Environ(), replicaOf+"="+nodes[0].endpoint())
	a.Stderr = os.Stderr
	if err := a.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = a.Process.Kill()
		_ = a.Wait() // killed
	}()
	eventually(t, "a has started", there(atWork))
	b := startReplica(t, client, "b", writeEffect)
	eventually(t, "both are members", func() bool { return len(b.Members()) == 2 })
	signal(t, a, syscall.SIGSTOP)
	waitForEffects(t, client)
	put(t, client, goOn, "")
	signal(t, a, syscall.SIGCONT)
	eventually(t, "a has tried to write", there(outcome))
	if got := content(t, client, outcome)[""]; got != "fenced" {
		t.Errorf("the paused replica's effect was %s", got)
	}
	if got := content(t, client, prefixes.Effects)[key]; !strings.HasSuffix(got, " b") {
		t.Errorf("the effect is %q, want one by b", got)
	}
	eventually(t, "a is back", func() bool { return slices.Equal(b.Members(), []string{"a", "b"}) })
	put(t, client, prefixes.Source+key, "y")
	waitForEffects(t, client)
	if got := content(t, client, prefixes.Effects)[key]; !strings.HasSuffix(got, " a") {
		t.Errorf("the effect is %q, want one by a", got)
	}
}

func signal(t *testing.T, p *exec.Cmd, s os.Signal) {
	t.Helper()
	if err := p.Process.Signal(s); err != nil {
		t.Fatal(err)
	}
}
