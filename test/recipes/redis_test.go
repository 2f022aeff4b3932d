//go:build linux

package recipes_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/redis/go-redis/v9"

	"example.com/typedqueue/informer"
	"example.com/typedqueue/internal/check"
	"example.com/typedqueue/test/recipes"
)

// Redis runs one command at a time. With HGETALL, a list of a million users kept
// every other client waiting for 200 ms.
func TestRedisListsInPages(t *testing.T) {
	t.Parallel()
	s := startRedis(t).(redisServer)
	must(t, s.put("listed", names(20_000)...))

	users, _, err := recipes.Redis{Client: s.client}.List(t.Context())
	must(t, err)
	check.Equal(t, "users", len(users), 20_000)

	stats, err := s.client.Info(t.Context(), "commandstats").Result()
	must(t, err)
	_, stats, _ = strings.Cut(stats, "cmdstat_hscan:")
	var pages int
	fmt.Sscanf(stats, "calls=%d", &pages)
	check.Between(t, "calls to HSCAN", pages, 10, 100)
}

func TestRedisCatchesUpWithChangesBetweenPages(t *testing.T) {
	t.Parallel()
	changes := map[string]func(redisServer) error{
		"hash grows": func(s redisServer) error { return s.put("updated", names(10_000)...) },
		"hash shrinks": func(s redisServer) error {
			_, err := s.deletion(names(4_900)...).Exec(s.ctx)
			return err
		},
	}
	for name, change := range changes {
		t.Run(name, func(t *testing.T) {
			s := startRedis(t).(redisServer)
			must(t, s.put("listed", names(5_000)...))

			changed := make(chan error, 1)
			recipe := s.interrupted(t, func() { changed <- change(s) })
			c := &cache{Informer: informer.New(userName, informer.WatchSource(recipe))}
			background(t, 1, func(ctx context.Context) { c.Run(ctx) })
			c.waitForWrite(t, s, "ada")

			if len(changed) == 0 {
				t.Fatal("the list was not interrupted")
			}
			must(t, <-changed)
			c.waitUntilEqual(t, s)
		})
	}
}

// A restarted server accepts an old cursor, but has its fields in another order.
func TestRedisListFailsIfServerRestartsBetweenPages(t *testing.T) {
	t.Parallel()
	s := startRedis(t).(redisServer)
	must(t, s.put("listed", names(5_000)...))

	recipe := s.interrupted(t, func() {
		s.kill()
		s.start(t)
	})
	if users, _, err := recipe.List(t.Context()); err == nil {
		t.Errorf("List() returned %d of 5000 users, want an error", len(users))
	}
}

func TestRedisListStopsBetweenPagesIfCanceled(t *testing.T) {
	t.Parallel()
	s := startRedis(t).(redisServer)
	must(t, s.put("listed", names(5_000)...))

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	_, _, err := s.interrupted(t, cancel).List(ctx)
	check.ErrorIs(t, "List()", err, context.Canceled)
}

// interrupted returns a recipe for s that calls f after its first HSCAN.
func (s redisServer) interrupted(t *testing.T, f func()) recipes.Redis {
	client := redis.NewClient(&redis.Options{Addr: s.client.Options().Addr, ReadTimeout: hangTimeout})
	t.Cleanup(func() { client.Close() })
	client.AddHook(afterScan(sync.OnceFunc(f)))
	return recipes.Redis{Client: client}
}

// An afterScan is a [redis.Hook] that is called after each HSCAN.
type afterScan func()

func (f afterScan) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		if cmd.Name() == "hscan" {
			defer f()
		}
		return next(ctx, cmd)
	}
}

func (afterScan) DialHook(next redis.DialHook) redis.DialHook { return next }

func (afterScan) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}
