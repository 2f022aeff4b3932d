//go:build linux

package recipes_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"

	"example.com/typedqueue/informer"
	"example.com/typedqueue/test/internal/tools"
	"example.com/typedqueue/test/recipes"
)

// A server is a running database of users.
type server interface {
	source(relistInterval time.Duration, watches *atomic.Int64) informer.Source[recipes.User]
	connections() (int, error)          // of the sources
	emails() (map[string]string, error) // by name, read without the recipe

	put(email string, names ...string) error
	rename(from, to string) error
	delete(name string) error
	deleteAndLoseHistory(name string) error // in a way that a source can detect
	deleteSilently(name string) error       // in a way that it cannot
	wipe() error

	breakWatches() error // but not lists
	repairWatches() error

	start(*testing.T)
	kill()
	freeze(*testing.T) (thaw func())
}

// Redis.

const idleTimeout = 5 * time.Second

type redisServer struct {
	*process
	ctx    context.Context
	client *redis.Client
}

func startRedis(t *testing.T) server {
	program := tools.Require(t, "redis-server", "valkey-server")
	host, port := freeAddress(t)
	client := redis.NewClient(&redis.Options{Addr: host + ":" + port, ReadTimeout: hangTimeout})
	t.Cleanup(func() { client.Close() })

	p := &process{
		args: []string{program, "--bind", host, "--port", port,
			"--appendonly", "yes", "--appendfsync", "no", "--loglevel", "warning"},
		dir:        t.TempDir(),
		killSignal: syscall.SIGKILL,
		ping:       func(ctx context.Context) error { return client.Ping(ctx).Err() },
	}
	p.start(t)
	return redisServer{p, t.Context(), client}
}

func (s redisServer) source(relistInterval time.Duration, watches *atomic.Int64) informer.Source[recipes.User] {
	return func(ctx context.Context, sink informer.Sink[recipes.User]) error {
		client := redis.NewClient(&redis.Options{
			Addr:        s.client.Options().Addr,
			ClientName:  "recipe",
			ReadTimeout: 10 * time.Second, // for a long list on a busy machine

			// This copies a context's deadline to the socket, which may expire first.
			// The renewal of a watch must not look like a failure even so.
			ContextTimeoutEnabled: true,
		})
		defer client.Close()
		return informer.Reflector[recipes.User, string]{
			Client:         watchCounter{recipes.Redis{Client: client}, watches},
			RelistInterval: relistInterval,
			IdleTimeout:    idleTimeout,
		}.Source()(ctx, sink)
	}
}

type watchCounter struct {
	recipes.Redis
	watches *atomic.Int64
}

func (w watchCounter) Watch(ctx context.Context, after string, emit func(informer.Event[recipes.User, string])) error {
	w.watches.Add(1)
	return w.Redis.Watch(ctx, after, emit)
}

func (s redisServer) connections() (int, error) {
	list, err := s.client.ClientList(s.ctx).Result()
	return strings.Count(list, " name=recipe "), err
}

func (s redisServer) emails() (map[string]string, error) {
	return s.client.HGetAll(s.ctx, "users").Result()
}

func (s redisServer) put(email string, names ...string) error {
	tx := s.client.TxPipeline()
	for _, name := range names {
		tx.HSet(s.ctx, "users", name, email)
		tx.Do(s.ctx, "XADD", "changes", "*", "type", "Updated", "name", name, "email", email)
	}
	_, err := tx.Exec(s.ctx)
	return err
}

func (s redisServer) rename(from, to string) error {
	if err := s.put("renamed", to); err != nil {
		return err
	}
	return s.delete(from)
}

func (s redisServer) delete(name string) error {
	_, err := s.deletion(name).Exec(s.ctx)
	return err
}

func (s redisServer) deleteAndLoseHistory(name string) error {
	tx := s.deletion(name)
	tx.XTrimMaxLen(s.ctx, "changes", 0)
	_, err := tx.Exec(s.ctx)
	return err
}

func (s redisServer) deletion(names ...string) redis.Pipeliner {
	tx := s.client.TxPipeline()
	for _, name := range names {
		tx.HDel(s.ctx, "users", name)
		tx.Do(s.ctx, "XADD", "changes", "*", "type", "Deleted", "name", name)
	}
	return tx
}

func (s redisServer) deleteSilently(name string) error {
	return s.client.HDel(s.ctx, "users", name).Err()
}

func (s redisServer) wipe() error { return s.client.FlushAll(s.ctx).Err() }

func (s redisServer) breakWatches() error {
	return s.client.ACLSetUser(s.ctx, "default", "-xread").Err()
}

func (s redisServer) repairWatches() error {
	return s.client.ACLSetUser(s.ctx, "default", "+xread").Err()
}

// PostgreSQL.

type postgresServer struct {
	*process
	ctx    context.Context
	pool   *pgxpool.Pool
	tracer pgx.QueryTracer // of the sources
}

func startPostgres(t *testing.T) server {
	// PostgreSQL refuses to run as root, and another user may be unable to reach
	// a link in the checkout's bin/, or t.TempDir.
	program, err := filepath.EvalSymlinks(tools.Require(t, "postgres"))
	must(t, err)
	dir, err := os.MkdirTemp("", "postgres")
	must(t, err)
	t.Cleanup(func() { must(t, os.RemoveAll(dir)) })
	var user *syscall.Credential
	if os.Geteuid() == 0 {
		const nobody = 65534
		user = &syscall.Credential{Uid: nobody, Gid: nobody}
		must(t, os.Chown(dir, nobody, nobody))
	}

	p := &process{dir: dir, user: user, killSignal: syscall.SIGQUIT} // a crash that leaves no children
	initdb := p.command(t, filepath.Join(filepath.Dir(program), "initdb"),
		"--username=test", "--auth=trust", "--no-locale", "--no-sync", dir)
	initdb.Stdout = nil
	must(t, initdb.Run())

	host, port := freeAddress(t)
	pool, err := pgxpool.New(t.Context(), "postgres://test@"+host+":"+port+"/postgres?sslmode=disable")
	must(t, err)
	t.Cleanup(pool.Close)
	p.args = []string{program, "-D", dir, "-h", host, "-p", port,
		"--unix-socket-directories=", "--fsync=off", "--log-min-messages=fatal"}
	p.ping = pool.Ping
	p.start(t)

	s := postgresServer{process: p, ctx: t.Context(), pool: pool}
	must(t, s.exec(recipes.PostgresSchema))
	return s
}

func (s postgresServer) source(relistInterval time.Duration, watches *atomic.Int64) informer.Source[recipes.User] {
	config := s.pool.Config().ConnConfig
	config.Tracer = s.tracer
	config.RuntimeParams["application_name"] = "recipe"
	config.OnNotification = func(*pgconn.PgConn, *pgconn.Notification) {} // as in the Config of a Conn
	return func(ctx context.Context, sink informer.Sink[recipes.User]) error {
		watches.Add(1)
		return recipes.Postgres(config, relistInterval)(ctx, sink)
	}
}

func (s postgresServer) connections() (n int, err error) {
	err = s.pool.QueryRow(s.ctx, "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'recipe'").Scan(&n)
	return n, err
}

func (s postgresServer) emails() (emails map[string]string, err error) {
	err = s.pool.QueryRow(s.ctx, "SELECT json_object_agg(name, email) FROM users").Scan(&emails)
	return emails, err
}

func (s postgresServer) put(email string, names ...string) error {
	return s.exec("INSERT INTO users SELECT unnest($1::text[]), $2 ON CONFLICT (name) DO UPDATE SET email = $2", names, email)
}

func (s postgresServer) rename(from, to string) error {
	return s.exec("UPDATE users SET name = $2 WHERE name = $1", from, to)
}

func (s postgresServer) delete(name string) error {
	return s.exec("DELETE FROM users WHERE name = $1", name)
}

func (s postgresServer) deleteAndLoseHistory(name string) error {
	if err := s.deleteSilently(name); err != nil {
		return err
	}
	return s.exec("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'recipe'")
}

func (s postgresServer) deleteSilently(name string) error {
	// These run in one transaction, so no other writer finds the trigger disabled.
	return s.exec(`
		ALTER TABLE users DISABLE TRIGGER changed;
		DELETE FROM users WHERE name = '` + name + `';
		ALTER TABLE users ENABLE ALWAYS TRIGGER changed`)
}

func (s postgresServer) wipe() error { return s.exec("TRUNCATE users") }

// breakWatches ends each new session that waits for a notification, before its first ping.
func (s postgresServer) breakWatches() error {
	return s.exec("ALTER ROLE test SET idle_session_timeout = '1s'")
}

func (s postgresServer) repairWatches() error {
	return s.exec("ALTER ROLE test RESET idle_session_timeout")
}

func (s postgresServer) exec(sql string, args ...any) error {
	_, err := s.pool.Exec(s.ctx, sql, args...)
	return err
}

// Processes.

// A process runs a server. It ends with the test, even if the test is killed.
type process struct {
	args       []string
	dir        string
	user       *syscall.Credential // nil means the test's own
	killSignal syscall.Signal
	ping       func(context.Context) error

	cmd *exec.Cmd
}

func (p *process) command(t *testing.T, args ...string) *exec.Cmd {
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Dir = p.dir
	cmd.Stdout = t.Output()
	cmd.Stderr = cmd.Stdout
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: p.user, Pdeathsig: p.killSignal}
	return cmd
}

func (p *process) start(t *testing.T) {
	p.cmd = p.command(t, p.args...)
	must(t, p.cmd.Start())
	t.Cleanup(p.kill)
	eventually(t, func() error { return p.ping(t.Context()) })
}

func (p *process) kill() {
	p.cmd.Process.Signal(p.killSignal)
	p.cmd.Wait()
}

// freeze suspends the process and its children, whose connections stay open. A
// shell resumes them when its input is closed, so also if the test is killed.
func (p *process) freeze(t *testing.T) (thaw func()) {
	tools.Require(t, "pgrep")
	const script = `pids="$0 $(pgrep -P $0)"; kill -STOP $pids; read line; kill -CONT $pids`
	sh := exec.Command("sh", "-c", script, strconv.Itoa(p.cmd.Process.Pid))
	sh.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // to survive Ctrl-C
	input, err := sh.StdinPipe()
	must(t, err)
	must(t, sh.Start())

	thaw = sync.OnceFunc(func() {
		input.Close()
		sh.Wait()
	})
	t.Cleanup(thaw)
	return thaw
}

// freeAddress returns a port at a random loopback address. At 127.0.0.1, another
// socket could take the port while the server is down.
func freeAddress(t *testing.T) (host, port string) {
	host = fmt.Sprintf("127.1.%d.%d", rand.N(256), rand.N(256))
	l, err := net.Listen("tcp", host+":0")
	must(t, err)
	defer l.Close()
	return host, strconv.Itoa(l.Addr().(*net.TCPAddr).Port)
}
