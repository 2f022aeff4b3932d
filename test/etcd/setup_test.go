package etcd_test

import (
	"bufio"
	"errors"
	"io"
	"net"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/typedqueue/contrib/etcd"
)

// tokenTTL is how long a server remembers the unused token of a login.
const tokenTTL = 2 * time.Second

// A setup is a way to reach etcd. It prepares c, which listens at endpoint, and
// returns the configuration for a client.
type setup func(c *cluster, endpoint string) clientv3.Config

// These tests spend their time waiting for a probe, so they run together however
// few tests may run in parallel.
func TestFaultsInEachSetup(t *testing.T) {
	t.Parallel()
	setups := map[string]setup{
		"direct":     direct,
		"password":   withPassword,
		"grpc-proxy": behindGRPCProxy,
	}
	faults := map[string]func(*testing.T, setup){
		"none":                       testQuietCluster,
		"eviction":                   testEviction,
		"lost quorum":                testLostQuorum,
		"restore":                    testRestore,
		"wipe past the old revision": testWipePastOldRevision,
	}

	var wg sync.WaitGroup
	for setupName, setup := range setups {
		for faultName, test := range faults {
			wg.Go(func() {
				t.Run(setupName+"/"+faultName, func(t *testing.T) { test(t, setup) })
			})
		}
	}
	wg.Wait()
}

// grpc-proxy confirms the second watch of a prefix itself, with a revision that
// etcd has not reached. That once looked like a restore.
func testQuietCluster(t *testing.T, setup setup) {
	c := startCluster(t)
	c.putObjects(10, "x")
	d := startDeployment(c, setup(c, c.addr()))
	late := startMirror(t, d.dial(t, "late mirror"))
	late.waitInSync(c)

	d.waitForProbes(t)
	d.checkCost(c, cost{})
	late.log.checkNoWarnings()
}

// A new watch once joined a stream whose token had expired, and etcd refused it.
func testEviction(t *testing.T, setup setup) {
	c := startCluster(t)
	c.putObjects(10, "x")
	d := startDeployment(c, setup(c, c.addr()))
	time.Sleep(3 * tokenTTL) // polling for the token's expiry would renew it

	c.do(clientv3.OpDelete(prefixes.Members, clientv3.WithPrefix()))
	for _, r := range d.replicas {
		r.log.waitFor("membership restored")
	}
	d.checkCost(c, cost{rejoins: 1})

	// The first mirror is already watching the same prefix on this client.
	late := startMirror(t, d.clients["mirror"].Client)
	late.waitInSync(c)
	c.putObjects(1, "watched")
	late.waitInSync(c)
	late.log.checkNoWarnings()
}

func testLostQuorum(t *testing.T, setup setup) {
	nodes := startNodes(t)
	c := &cluster{t: t, client: dial(t, nodes[0].addr())}
	c.putObjects(10, "x")
	network := newProxy(t)
	network.connect(nodes[0].addr())
	d := startDeployment(c, setup(c, network.addr()))

	// The watches reconnect before the node has noticed that it is alone, so it
	// accepts their logins, which then time out.
	nodes[0].cut()
	network.disconnect()
	network.connect(nodes[0].addr())
	nodes[1].isolate()
	d.mirror.log.waitFor("source is failing")

	nodes[0].connect()
	nodes[1].connect()
	d.mirror.log.waitFor("source recovered")
	d.checkCost(c, cost{})
}

func direct(_ *cluster, endpoint string) clientv3.Config {
	return etcd.ClientConfig(endpoint)
}

// withPassword turns on authentication, with a user who may access only prefixes.
func withPassword(c *cluster, endpoint string) clientv3.Config {
	const user, password = "shipper", "secret"
	ctx := c.t.Context()
	must := func(_ any, err error) {
		c.t.Helper()
		if err != nil {
			c.t.Fatal(err)
		}
	}

	for _, name := range []string{"root", user} {
		must(c.client.UserAdd(ctx, name, password))
		must(c.client.RoleAdd(ctx, name))
		must(c.client.UserGrantRole(ctx, name, name))
	}
	readWrite := clientv3.PermissionType(clientv3.PermReadWrite)
	for _, prefix := range []string{prefixes.Objects, prefixes.Effects, prefixes.Members} {
		must(c.client.RoleGrantPermission(ctx, user, prefix, clientv3.GetPrefixRangeEnd(prefix), readWrite))
	}
	must(c.client.AuthEnable(ctx))
	c.logIn("root", password)

	config := etcd.ClientConfig(endpoint)
	config.Username, config.Password = user, password
	return config
}

// etcdProgram builds etcd, and returns its path.
var etcdProgram = sync.OnceValues(func() (string, error) {
	out, err := exec.Command("go", "tool", "-n", "go.etcd.io/etcd/server/v3").Output()
	return strings.TrimSpace(string(out)), err
})

// behindGRPCProxy runs etcd's grpc-proxy until the test ends.
func behindGRPCProxy(c *cluster, endpoint string) clientv3.Config {
	program, err := etcdProgram()
	if err != nil {
		c.t.Fatalf("building etcd: %v", err)
	}

	// The proxy cannot pick a port itself, and another test may take ours first.
	var addr string
	retry(c.t, func() error {
		listener, err := net.Listen("tcp", anyPort)
		if err != nil {
			return err
		}
		addr = listener.Addr().String()
		listener.Close()

		cmd := exec.Command(program, "grpc-proxy", "start",
			"--listen-addr", addr,
			"--endpoints", endpoint,
			"--data-dir", c.t.TempDir())
		return startAndWaitForLog(c.t, cmd, "started gRPC proxy")
	})
	return etcd.ClientConfig(addr)
}

// startAndWaitForLog starts cmd, and returns once it has logged text or exited.
func startAndWaitForLog(t *testing.T, cmd *exec.Cmd, text string) error {
	log, err := cmd.StderrPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
	})

	var line string
	for lines := bufio.NewScanner(log); lines.Scan(); {
		line = lines.Text()
		if strings.Contains(line, text) {
			go io.Copy(io.Discard, log)
			return nil
		}
	}
	return errors.New("exited after logging " + line)
}
