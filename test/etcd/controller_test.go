package e2e

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/etcd"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3client"
)

var prefixes = etcd.Prefixes{Source: "/src/", Effects: "/done/", Members: "/fleet/"}

type (
	task       = etcd.Task[string]
	controller = etcd.Controller[string]
)

// writeEffect writes the effect of an object: its value, its revision, and the epoch and name of
// the replica. If the object already has an effect of this revision, it writes nothing.
func writeEffect(ctx context.Context, task *task) error {
	if !task.Exists() {
		_, err := task.Commit(ctx, clientv3.OpDelete(task.EffectKey()))
		return err
	}
	value := fmt.Sprintf("%s %d %d %s", task.Object.Value, task.Object.Revision, task.Epoch, task.Member)
	if old := strings.Fields(string(task.Effect.Value)); len(old) > 1 && old[1] == strconv.FormatInt(task.Object.Revision, 10) {
		return nil
	}
	_, err := task.Commit(ctx, clientv3.OpPut(task.EffectKey(), value))
	return err
}

// monitor records which replica works on which key.
type monitor struct {
	mu      sync.Mutex // guards everything below
	running map[string]*run
	last    map[string]run
	tasks   int
	faults  []string
}

type run struct {
	member string
	epoch  int64
	ctx    context.Context
}

func newMonitor() *monitor { return &monitor{running: map[string]*run{}, last: map[string]run{}} }

// watch returns a function that calls reconcile. It checks that no other replica is working on the
// key, unless that replica knows that its lease has ended, and that each new owner has a higher
// epoch.
func (m *monitor) watch(reconcile func(context.Context, *task) error) func(context.Context, *task) error {
	return func(ctx context.Context, task *task) error {
		mine := &run{task.Member, task.Epoch, ctx}
		m.begin(task.Key, mine)
		defer m.end(task.Key, mine)
		return reconcile(ctx, task)
	}
}

func (m *monitor) begin(key string, mine *run) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.tasks++
	if other := m.running[key]; other != nil && other.ctx.Err() == nil {
		m.faults = append(m.faults, fmt.Sprintf("%q: %s starts in epoch %d while %s is working on it since epoch %d", key, mine.member, mine.epoch, other.member, other.epoch))
	}
	last := m.last[key]
	if mine.epoch < last.epoch || mine.epoch == last.epoch && mine.member != last.member {
		m.faults = append(m.faults, fmt.Sprintf("%q: %s has epoch %d after epoch %d of %s", key, mine.member, mine.epoch, last.epoch, last.member))
	}
	m.running[key], m.last[key] = mine, *mine
}

func (m *monitor) end(key string, mine *run) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.running[key] == mine {
		delete(m.running, key)
	}
}

func (m *monitor) check(t *testing.T) {
	t.Helper()
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, fault := range m.faults {
		t.Error(fault)
	}
	if m.tasks == 0 {
		t.Error("no task: nothing was checked")
	}
}

// replica is a Controller that is running.
type replica struct {
	*controller
	name string
	stop func()
}

func startReplica(t *testing.T, client *clientv3.Client, name string, reconcile func(context.Context, *task) error) replica {
	t.Helper()
	c := newReplica(client, name)
	return replica{c, name, background(t, func(ctx context.Context) error { return c.Run(ctx, 4, reconcile) })}
}

func newReplica(client *clientv3.Client, name string) *controller {
	c := etcd.NewController(client, prefixes, text)
	c.Name, c.TTL = name, 3*time.Second
	c.Queue.Limiter = typedqueue.NewItemExponentialFailureRateLimiter[string](5*time.Millisecond, time.Second)
	return c
}

// joined waits until each of the replicas sees all of them as members, and no others.
func joined(t *testing.T, replicas ...replica) {
	t.Helper()
	var names []string
	for _, r := range replicas {
		names = append(names, r.name)
	}
	slices.Sort(names)
	for _, r := range replicas {
		eventually(t, fmt.Sprintf("%s sees %v", r.name, names), func() bool { return slices.Equal(r.Members(), names) })
	}
}

// waitForEffects waits until every object has the effect of its newest revision.
func waitForEffects(t *testing.T, client *clientv3.Client) {
	t.Helper()
	want := map[string]string{}
	got := must(t, func(ctx context.Context) (*clientv3.GetResponse, error) {
		return client.Get(ctx, prefixes.Source, clientv3.WithPrefix())
	})
	for _, kv := range got.Kvs {
		want[strings.TrimPrefix(string(kv.Key), prefixes.Source)] = fmt.Sprintf("%s %d", kv.Value, kv.ModRevision)
	}
	eventually(t, "every object has its effect", func() bool {
		effects := content(t, client, prefixes.Effects)
		for key, value := range effects {
			fields := strings.Fields(value)
			effects[key] = fields[0] + " " + fields[1]
		}
		return maps.Equal(effects, want)
	})
}

func putAll(t *testing.T, client *clientv3.Client, n int, value string) {
	t.Helper()
	for i := range n {
		put(t, client, fmt.Sprint(prefixes.Source, "key-", i), value)
	}
}

// TestReplicasShareKeys changes keys and members, and then checks etcd's history.
func TestReplicasShareKeys(t *testing.T) {
	nodes := startCluster(t, 1)
	client := dial(t, endpoints(nodes)...)
	m := newMonitor()
	start := func(name string) replica {
		return startReplica(t, dial(t, endpoints(nodes)...), name, m.watch(writeEffect))
	}
	const n = 200
	putAll(t, client, n, "one")
	a, b := start("a"), start("b")
	joined(t, a, b)
	waitForEffects(t, client)
	c := start("c")
	putAll(t, client, n, "two")
	joined(t, a, b, c)
	waitForEffects(t, client)
	b.stop()
	for i := range n / 2 {
		remove(t, client, fmt.Sprint(prefixes.Source, "key-", i))
	}
	joined(t, a, c)
	waitForEffects(t, client)
	for i := range n {
		owners := 0
		for _, r := range []replica{a, b, c} {
			if r.Owns(fmt.Sprint("key-", i)) {
				owners++
			}
		}
		if owners != 1 {
			t.Errorf("key-%d has %d owners", i, owners)
		}
	}
	if as, bs, cs := a.Stats(), b.Stats(), c.Stats(); as.Owned+cs.Owned != n/2 || as.Members != 2 || bs != (etcd.Stats{}) {
		t.Errorf("of %d objects, a has %+v, c has %+v, and b, which has left, has %+v", n/2, as, cs, bs)
	}
	m.check(t)
	if effects := history(t, client); effects < 2*n+n/2 {
		t.Errorf("%d effects in the history, less than %d", effects, 2*n+n/2)
	}
}

// The client of an etcd server in the same process has no connection. It works too.
func TestServerInProcess(t *testing.T) {
	nodes := startCluster(t, 1)
	client := v3client.New(nodes[0].server.Server)
	defer client.Close()
	put(t, client, prefixes.Source+"k", "x")
	defer startReplica(t, client, "a", writeEffect).stop()
	waitForEffects(t, client)
}

// history goes through all writes to etcd. It checks that each effect belonged to the newest
// revision of its object, and was written by a member. It returns the number of effects.
func history(t *testing.T, client *clientv3.Client) (effects int) {
	t.Helper()
	put(t, client, "/src-end", "")
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	there := map[string]*clientv3.Event{}
	for changed := range client.Watch(ctx, "/", clientv3.WithPrefix(), clientv3.WithRev(1)) {
		if err := changed.Err(); err != nil {
			t.Fatal(err)
		}
		for _, e := range changed.Events {
			key := string(e.Kv.Key)
			if key == "/src-end" {
				return effects
			}
			if name, ok := strings.CutPrefix(key, prefixes.Effects); ok {
				effects++
				checkEffect(t, e, there[prefixes.Source+name], there)
			}
			there[key] = e
			if e.Type == clientv3.EventTypeDelete {
				delete(there, key)
			}
		}
	}
	t.Fatal("the watch has ended too early")
	return 0
}

func checkEffect(t *testing.T, effect, object *clientv3.Event, there map[string]*clientv3.Event) {
	t.Helper()
	if effect.Type == clientv3.EventTypeDelete {
		if object != nil {
			t.Errorf("revision %d deletes the effect of %q, which exists", effect.Kv.ModRevision, object.Kv.Key)
		}
		return
	}
	fields := strings.Fields(string(effect.Kv.Value))
	if object == nil || fields[1] != strconv.FormatInt(object.Kv.ModRevision, 10) {
		t.Errorf("revision %d is an effect of object revision %s, but the object is %v", effect.Kv.ModRevision, fields[1], object)
	}
	if there[prefixes.Members+fields[3]] == nil {
		t.Errorf("revision %d was written by %s, which is not a member", effect.Kv.ModRevision, fields[3])
	}
}

// keyThatMoves returns a key that belongs to from if the members are before, and to to if they are
// after.
func keyThatMoves(t *testing.T, from string, before []string, to string, after []string) string {
	t.Helper()
	for i := range 1000 {
		key := fmt.Sprint("moving-", i)
		if etcd.OwnerOf(key, before) == from && etcd.OwnerOf(key, after) == to {
			return key
		}
	}
	t.Fatal("no key moves")
	return ""
}

// When a key moves while its owner is working on it, the new owner waits for that. It does not wait
// with other keys.
func TestHandOver(t *testing.T) {
	nodes := startCluster(t, 1)
	client := dial(t, endpoints(nodes)...)
	slow := keyThatMoves(t, "a", []string{"a"}, "b", []string{"a", "b"})
	finish := make(chan struct{})
	m := newMonitor()
	a := startReplica(t, client, "a", m.watch(func(ctx context.Context, task *task) error {
		if task.Key == slow {
			hold(t, finish)
		}
		return writeEffect(ctx, task)
	}))
	othersAre := func(value string) func() bool {
		return func() bool {
			effects := content(t, client, prefixes.Effects)
			if effects[slow] != "" {
				t.Fatalf("%q already has an effect: %s", slow, effects[slow])
			}
			maps.DeleteFunc(effects, func(_, effect string) bool { return !strings.HasPrefix(effect, value+" ") })
			return len(effects) == 100
		}
	}
	put(t, client, prefixes.Source+slow, "x")
	putAll(t, client, 100, "x")
	eventually(t, "all others have effects", othersAre("x"))
	b := startReplica(t, dial(t, endpoints(nodes)...), "b", m.watch(writeEffect))
	joined(t, a, b)
	putAll(t, client, 100, "y")
	eventually(t, "all others have new effects", othersAre("y"))

	close(finish)
	put(t, client, prefixes.Source+slow, "z")
	waitForEffects(t, client)
	if got := content(t, client, prefixes.Effects)[slow]; !strings.HasSuffix(got, " b") {
		t.Errorf("the effect is %q, want one by b", got)
	}
	m.check(t)
}

// manualTask is a task that the test itself works on. It ends when the test sends its result.
type manualTask struct {
	*task
	ctx    context.Context
	result chan<- error
}

// startManual starts a replica, and returns a function that waits for its next task.
func startManual(t *testing.T, client *clientv3.Client) (next func() manualTask) {
	tasks := make(chan manualTask)
	startReplica(t, client, "a", func(ctx context.Context, task *task) error {
		result := make(chan error, 1)
		select {
		case tasks <- manualTask{task, ctx, result}:
		case <-t.Context().Done():
			return nil
		}
		select {
		case err := <-result:
			return err
		case <-t.Context().Done():
			return nil
		}
	})
	return func() manualTask { t.Helper(); return receive(t, "a task", tasks) }
}

// A task whose object has changed, or that is over, cannot write.
func TestStale(t *testing.T) {
	nodes := startCluster(t, 1)
	client := dial(t, endpoints(nodes)...)
	put(t, client, prefixes.Source+"k", "one")
	next := startManual(t, client)
	first := next()
	put(t, client, prefixes.Source+"k", "two")
	err := writeEffect(t.Context(), first.task)
	if !errors.Is(err, etcd.ErrStale) || errors.Is(err, etcd.ErrFenced) {
		t.Errorf("Commit after the object has changed = %v", err)
	}
	first.result <- err
	second := next()
	if second.Object.Value != "two" {
		t.Errorf("the next task has %q", second.Object.Value)
	}
	if err := writeEffect(t.Context(), first.task); !errors.Is(err, etcd.ErrFenced) {
		t.Errorf("Commit after the task = %v", err)
	}
	if got := content(t, client, prefixes.Effects); len(got) != 0 {
		t.Errorf("effects of refused transactions: %v", got)
	}
	second.result <- writeEffect(t.Context(), second.task)
	waitForEffects(t, client)
}

// A task of a replica whose lease has ended cannot write. There is another task for its key.
func TestFenced(t *testing.T) {
	nodes := startCluster(t, 1)
	client := dial(t, endpoints(nodes)...)
	put(t, client, prefixes.Source+"k", "one")
	next := startManual(t, client)
	first := next()
	if _, err := client.Revoke(t.Context(), first.Lease); err != nil {
		t.Fatal(err)
	}
	err := writeEffect(t.Context(), first.task)
	if !errors.Is(err, etcd.ErrFenced) || errors.Is(err, etcd.ErrStale) {
		t.Errorf("Commit after the lease = %v", err)
	}
	receive(t, "the task's context ends", first.ctx.Done())
	if cause := context.Cause(first.ctx); !errors.Is(cause, etcd.ErrFenced) {
		t.Errorf("the task's context ended with %v", cause)
	}
	if got := content(t, client, prefixes.Effects); len(got) != 0 {
		t.Errorf("effects of refused transactions: %v", got)
	}
	first.result <- err
	second := next()
	if second.Lease == first.Lease || second.Epoch <= first.Epoch {
		t.Errorf("after lease %d and epoch %d come %d and %d", first.Lease, first.Epoch, second.Lease, second.Epoch)
	}
	second.result <- writeEffect(t.Context(), second.task)
	waitForEffects(t, client)
}

// A replica that lost its lease while it was working on a key reports the key when it joins again.
func TestRejoinWithKey(t *testing.T) {
	nodes := startCluster(t, 1)
	client := dial(t, endpoints(nodes)...)
	start := put(t, client, prefixes.Source+"k", "one")
	tasks, finish := make(chan *task, 10), make(chan struct{})
	release := sync.OnceFunc(func() { close(finish) })
	startReplica(t, client, "a", func(ctx context.Context, task *task) error { tasks <- task; <-finish; return nil })
	t.Cleanup(release)
	first := receive(t, "a task", tasks)
	if _, err := client.Revoke(context.Background(), first.Lease); err != nil {
		t.Fatal(err)
	}
	reports := client.Watch(t.Context(), prefixes.Members+"a", clientv3.WithRev(start))
	want := []string{`{}`, `{"holds":["aw=="]}`}
	if got := firstReports(t, reports, 2); !slices.Equal(got, want) {
		t.Errorf("a joins with %s, want %s", got, want)
	}
	release()
	if second := receive(t, "another task", tasks); second.Epoch <= first.Epoch {
		t.Errorf("epoch %d after %d", second.Epoch, first.Epoch)
	}
	eventually(t, "a reports no more keys of others", func() bool {
		return !strings.Contains(content(t, client, prefixes.Members)["a"], "holds")
	})
}

// firstReports returns the reports that a member writes when it joins, the first n times.
func firstReports(t *testing.T, reports clientv3.WatchChan, n int) (first []string) {
	t.Helper()
	for changed := range reports {
		for _, e := range changed.Events {
			if e.IsCreate() {
				first = append(first, string(e.Kv.Value))
			}
		}
		if len(first) >= n {
			return first
		}
	}
	t.Fatal("the watch has ended")
	return nil
}

// When a replica joins or leaves, each member writes one report.
func TestWritesPerChange(t *testing.T) {
	nodes := startCluster(t, 1)
	client := dial(t, endpoints(nodes)...)
	putAll(t, client, 50, "x")
	changes := client.Watch(t.Context(), prefixes.Members, clientv3.WithPrefix(), clientv3.WithRev(1))
	var all []replica
	for i, name := range []string{"a", "b", "c", "d"} {
		all = append(all, startReplica(t, client, name, writeEffect))
		joined(t, all...)
		waitForEffects(t, client)
		writes(t, changes, i+1)
	}
	all[3].stop()
	writes(t, changes, 4)
}

// writes waits until n members have written. The test fails if one of them writes twice, unless it
// was working on keys that had moved.
func writes(t *testing.T, changes clientv3.WatchChan, n int) {
	t.Helper()
	wrote := map[string]string{}
	for len(wrote) < n {
		for _, e := range receive(t, "a write", changes).Events {
			key, value := string(e.Kv.Key), string(e.Kv.Value)
			if before, again := wrote[key]; again && !strings.Contains(before, "holds") {
				t.Errorf("%s was written twice: %s, then %s", key, before, value)
			}
			wrote[key] = value
		}
	}
}

// If an object is deleted and its owner dies before it has deleted the effect, another replica
// does.
func TestDeletionSurvivesOwner(t *testing.T) {
	nodes := startCluster(t, 1)
	client := dial(t, endpoints(nodes)...)
	p := startProxy(t, nodes[0].endpoint())
	key := keyThatMoves(t, "a", []string{"a", "b"}, "b", []string{"b"})
	put(t, client, prefixes.Source+key, "x")
	stuck := make(chan struct{})
	a := startReplica(t, dial(t, p.endpoint()), "a", func(ctx context.Context, task *task) error {
		if !task.Exists() {
			hold(t, stuck)
		}
		return writeEffect(ctx, task)
	})
	b := startReplica(t, client, "b", writeEffect)
	joined(t, a, b)
	waitForEffects(t, client)
	remove(t, client, prefixes.Source+key)
	eventually(t, "a is working on it", func() bool { return a.Queue.Stats().Processing == 1 })
	p.cut()
	waitForEffects(t, client)
	p.mend()
	close(stuck)
	joined(t, a, b)
}

// An effect without an object is deleted, and an object whose effect was deleted gets a new one.
func TestStrayEffects(t *testing.T) {
	nodes := startCluster(t, 1)
	client := dial(t, endpoints(nodes)...)
	put(t, client, prefixes.Source+"k", "x")
	put(t, client, prefixes.Effects+"before", "stray 0")
	startReplica(t, client, "a", writeEffect)
	waitForEffects(t, client)
	put(t, client, prefixes.Effects+"after", "stray 0")
	waitForEffects(t, client)
	remove(t, client, prefixes.Effects+"k")
	waitForEffects(t, client)
}

// An object that cannot be decoded is reported as a failure, and not reconciled.
func TestUndecodableObject(t *testing.T) {
	nodes := startCluster(t, 1)
	client := dial(t, endpoints(nodes)...)
	failures := make(chan typedqueue.Failure[string], 10)
	c := newReplica(client, "a")
	c.Queue.OnFailure = func(f typedqueue.Failure[string]) { failures <- f }
	put(t, client, prefixes.Source+"k", "bad")
	background(t, func(ctx context.Context) error { return c.Run(ctx, 1, writeEffect) })
	if f := receive(t, "a failure", failures); !f.GaveUp || !strings.Contains(f.Err.Error(), "not a text") {
		t.Errorf("failure %+v", f)
	}
	put(t, client, prefixes.Source+"k", "good")
	waitForEffects(t, client)
}

// If two replicas have the same name, the second waits until the first has left.
func TestNameIsTaken(t *testing.T) {
	nodes := startCluster(t, 1)
	client := dial(t, endpoints(nodes)...)
	m := newMonitor()
	putAll(t, client, 10, "x")
	a := startReplica(t, client, "a", m.watch(writeEffect))
	waitForEffects(t, client)
	again := startReplica(t, dial(t, endpoints(nodes)...), "a", m.watch(writeEffect))
	putAll(t, client, 10, "y")
	waitForEffects(t, client)
	if again.Members() != nil {
		t.Error("both are members")
	}
	a.stop()
	eventually(t, "the other joins", func() bool { return len(again.Members()) == 1 })
	putAll(t, client, 10, "z")
	waitForEffects(t, client)
	m.check(t)
}

// Run leaves neither its key in etcd nor goroutines behind, whether its context is canceled or its
// queue is shut down. After the former it can be called again.
func TestRunEnds(t *testing.T) {
	nodes := startCluster(t, 1)
	client := dial(t, endpoints(nodes)...)
	c := newReplica(client, "a")
	ctx, cancel := context.WithCancel(t.Context())
	for _, test := range []struct {
		what string
		ctx  context.Context
		end  func()
		want error
	}{
		{"context", ctx, cancel, context.Canceled},
		{"queue", t.Context(), c.Queue.ShutDown, nil},
	} {
		putAll(t, client, 10, test.what)
		ended := make(chan error, 1)
		go func() { ended <- c.Run(test.ctx, 4, writeEffect) }()
		waitForEffects(t, client)
		test.end()
		if err := receive(t, "Run ends", ended); !errors.Is(err, test.want) {
			t.Errorf("%s: Run = %v, want %v", test.what, err, test.want)
		}
		if got := content(t, client, prefixes.Members); len(got) != 0 {
			t.Errorf("%s: members after Run: %v", test.what, got)
		}
		buf := make([]byte, 1<<20)
		if stacks := string(buf[:runtime.Stack(buf, true)]); strings.Contains(stacks, "typedqueue/etcd.") {
			t.Errorf("%s: a goroutine is left:\n%s", test.what, stacks)
		}
	}
}

// TestMembershipChurn starts, stops, disconnects and reconnects replicas at random. Meanwhile keys
// change, and the server is restarted and compacted.
func TestMembershipChurn(t *testing.T) {
	nodes := startCluster(t, 1)
	client := dial(t, endpoints(nodes)...)
	m := newMonitor()
	names := []string{"a", "b", "c", "d"}
	proxies := map[string]*proxy{}
	running := map[string]replica{}
	start := func(name string) {
		running[name] = startReplica(t, dial(t, proxies[name].endpoint()), name, m.watch(writeEffect))
	}
	for _, name := range names {
		proxies[name] = startProxy(t, nodes[0].endpoint())
	}
	random := newRandom(t)
	for range scale(t, 12) {
		name := names[random.IntN(len(names))]
		switch r, runs := running[name]; {
		case !runs:
			start(name)
		case random.IntN(2) == 0:
			proxies[name].mend()
			r.stop()
			delete(running, name)
		case random.IntN(2) == 0:
			proxies[name].cut()
		default:
			proxies[name].mend()
		}
		disturb(t, nodes[0], client, random)
	}
	for _, name := range names {
		proxies[name].mend()
		if _, runs := running[name]; !runs {
			start(name)
		}
	}
	joined(t, slices.Collect(maps.Values(running))...)
	waitForEffects(t, client)
	m.check(t)
}

// disturb changes keys, and sometimes restarts the server or compacts.
func disturb(t *testing.T, n *node, client *clientv3.Client, random *rand.Rand) {
	t.Helper()
	if random.IntN(8) == 0 {
		n.stop()
		n.start(t)
	}
	for range 20 {
		write(t, client, random)
	}
	if random.IntN(4) == 0 {
		compact(t, client)
	}
}
