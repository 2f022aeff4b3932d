//go:build linux

package recipes_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"example.com/typedqueue/informer"
	"example.com/typedqueue/internal/check"
	"example.com/typedqueue/test/recipes"
)

// Without a cast in the trigger, the schema installed and then every insert failed.
func TestPostgresKeyMayHaveAnotherType(t *testing.T) {
	t.Parallel()
	formats := map[string]string{
		"bigint": "%d",
		"uuid":   "00000000-0000-0000-0000-%012d",
	}
	for keyType, format := range formats {
		t.Run(keyType, func(t *testing.T) {
			s := startPostgres(t).(postgresServer)
			must(t, s.exec("DROP TABLE users; DROP FUNCTION notify_users"))
			must(t, s.exec(strings.Replace(recipes.PostgresSchema, "name text", "name "+keyType, 1)))
			key := func(n int) string { return fmt.Sprintf(format, n) }
			const insert = "INSERT INTO users VALUES ($1, 'created')"

			must(t, s.exec(insert, key(1)))
			c := startCache(t, s, time.Hour)
			must(t, s.exec(insert, key(2)))
			must(t, s.exec(insert, key(3)))
			c.waitUntilEqual(t, s)

			must(t, s.delete(key(1)))
			must(t, s.rename(key(2), key(4)))
			c.waitUntilEqual(t, s)
			check.Equal(t, "lists", c.lists.Load(), 1)
		})
	}
}

// A prepared statement kept the plan that suited the small table, which was to read
// all of it.
func TestPostgresLooksUpChangesByKeyOnceTableHasGrown(t *testing.T) {
	t.Parallel()
	const rows, changes = 10_000, 20
	s := startPostgres(t).(postgresServer)
	must(t, s.exec("ALTER TABLE users SET (autovacuum_enabled = false)")) // it would discard the plan
	must(t, s.put("listed", names(100)...))
	must(t, s.exec("ANALYZE users"))

	c := startCache(t, s, time.Hour)
	for i := range changes {
		c.waitForWrite(t, s, fmt.Sprint("early", i))
	}
	must(t, s.put("loaded", names(rows)...))
	for i := range changes {
		c.waitForWrite(t, s, fmt.Sprint("late", i))
	}
	c.stop()
	waitForConnections(t, s, 0) // a session reports its statistics when it ends

	var scanned int
	const stats = "SELECT seq_tup_read FROM pg_stat_user_tables WHERE relname = 'users'"
	must(t, s.pool.QueryRow(t.Context(), stats).Scan(&scanned))
	check.Between(t, "rows read by scans", scanned, 100, 3*rows) // a scan suits the load itself
}

func TestPostgresListsAgainAfterBulkChange(t *testing.T) {
	t.Parallel()
	s := startPostgres(t).(postgresServer)
	c := startCache(t, s, time.Hour)
	// The notifications of a bulk change, without the cost of its rows.
	must(t, s.exec("SELECT pg_notify('users', n::text) FROM generate_series(1, 110000) n"))
	c.waitForWrite(t, s, "ada")

	waitForCount(t, "lists", &c.lists, 2)
}

func TestPostgresRecoversWhileTableIsQuiet(t *testing.T) {
	t.Parallel()
	s := startPostgres(t)
	c := startCache(t, s, time.Hour)
	s.kill()
	s.start(t)
	c.checkRecoversOnce(t, s)
}

func TestPostgresAnnouncesReplicatedChanges(t *testing.T) {
	t.Parallel()
	const asReplica = "SET LOCAL session_replication_role = replica;" // as logical replication does
	s := startPostgres(t).(postgresServer)
	c := startCache(t, s, time.Hour)

	must(t, s.exec(asReplica+"INSERT INTO users VALUES ('ada', 'replicated')"))
	c.waitForWrite(t, s, "bob") // notifications arrive in order
	c.waitUntilEqual(t, s)

	must(t, s.exec(asReplica+"TRUNCATE users"))
	c.waitForWrite(t, s, "eve")
	c.waitUntilEqual(t, s)
}

// A dump creates the table, then loads its rows, and creates its key and triggers last.
// With --clean, it first drops them in the opposite order.
const (
	numRestored  = 10_000
	restoreTable = `
		DROP TRIGGER truncated ON users; DROP TRIGGER changed ON users; DROP TABLE users;
		CREATE TABLE users (name text NOT NULL, email text NOT NULL);`
	restoreRows     = `INSERT INTO users SELECT n, 'restored' FROM generate_series(0, 9999) n;`
	restoreTriggers = `
		ALTER TABLE users ADD PRIMARY KEY (name);
		CREATE TRIGGER changed AFTER INSERT OR UPDATE OR DELETE ON users FOR EACH ROW EXECUTE FUNCTION notify_users();
		CREATE TRIGGER truncated AFTER TRUNCATE ON users EXECUTE FUNCTION notify_users();`
)

func TestPostgresDeletesNothingDuringRestore(t *testing.T) {
	t.Parallel()
	// Each starts the restore, and returns once the recipe has met the empty table.
	starts := map[string]func(*testing.T, postgresServer, *cache, *queryHook){
		"into a new database": func(t *testing.T, s postgresServer, c *cache, _ *queryHook) {
			must(t, s.exec(restoreTable))
			must(t, s.exec("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'recipe'"))
			waitForCount(t, "failures", &c.failures, 2)
		},
		"just before a list": func(t *testing.T, s postgresServer, c *cache, hook *queryHook) {
			hook.before.Store("SELECT name, email FROM users", restoreTable)
			must(t, s.exec("SELECT pg_notify('users', '')")) // as after a TRUNCATE
			waitForCount(t, "failures", &c.failures, 1)
		},
		"just before a changed row is read": func(t *testing.T, s postgresServer, c *cache, hook *queryHook) {
			hook.before.Store("SELECT name, email FROM users WHERE name = ANY($1)", restoreTable)
			must(t, s.exec("SELECT pg_notify('users', '0')"))
			waitForCount(t, "failures", &c.failures, 1)
		},
	}
	for name, start := range starts {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := startPostgres(t).(postgresServer)
			must(t, s.put("live", names(numRestored)...))
			hook := &queryHook{t: t, server: s}
			s.tracer = hook
			c := startCache(t, s, time.Hour)
			var deletions atomic.Int64
			c.AddHandler(informer.Handler[string, recipes.User]{OnDelete: func(string, recipes.User) { deletions.Add(1) }})

			start(t, s, c, hook)
			check.Equal(t, "recoveries during the restore", c.recoveries.Load(), 0)
			must(t, s.exec(restoreRows))
			must(t, s.exec(restoreTriggers))

			c.waitUntilEqual(t, s)
			c.checkRecoversOnce(t, s)
			check.Equal(t, "deletions", deletions.Load(), 0)
		})
	}
}

// The whole restore falls between two pings, and sends no notification.
func TestPostgresListsAgainOnceItsTriggerIsReplaced(t *testing.T) {
	t.Parallel()
	s := startPostgres(t).(postgresServer)
	must(t, s.put("live", names(numRestored)...))
	c := startCache(t, s, time.Hour)

	must(t, s.exec(restoreTable+restoreRows+restoreTriggers))
	c.waitUntilEqual(t, s)
	check.Equal(t, "users", c.Len(), numRestored)
}

// A queryHook is a [pgx.QueryTracer] that changes the database just before a query.
type queryHook struct {
	t      *testing.T
	server postgresServer
	before sync.Map // the statements to run once, by query
}

func (h *queryHook) TraceQueryStart(ctx context.Context, _ *pgx.Conn, query pgx.TraceQueryStartData) context.Context {
	if sql, ok := h.before.LoadAndDelete(query.SQL); ok {
		check.ErrorIs(h.t, "the statements before a query", h.server.exec(sql.(string)), nil)
	}
	return ctx
}

func (*queryHook) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

// Behind PgBouncer in transaction mode, the cache synced and then never changed.
func TestPostgresFailsIfProxyPoolsTransactions(t *testing.T) {
	t.Parallel()
	config := startPostgres(t).(postgresServer).pool.Config().ConnConfig
	config.Tracer = sessionResetter{}

	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	users := informer.New(userName, recipes.Postgres(config, time.Hour))
	users.OnError = cancel
	background(t, 1, func(ctx context.Context) { users.Run(ctx) })

	if users.WaitSynced(ctx) == nil {
		t.Fatal("the cache has synced, want a failure")
	}
	if err := context.Cause(ctx); !strings.Contains(err.Error(), "proxy") {
		t.Errorf("got %q, want an error that names the proxy", err)
	}
}

// A sessionResetter is a [pgx.QueryTracer] that ends all subscriptions after each
// statement, as if the next one ran in another session.
type sessionResetter struct{}

func (sessionResetter) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	return ctx
}

func (sessionResetter) TraceQueryEnd(ctx context.Context, conn *pgx.Conn, _ pgx.TraceQueryEndData) {
	conn.PgConn().Exec(ctx, "UNLISTEN *").Close()
}
