package recipes

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/typedqueue/informer"
)

const pageSize = 1000

// Redis is an [informer.ListerWatcher] for users in Redis or Valkey. Pass it to
// [informer.WatchSource]. The users are in a hash, and their changes in a stream,
// whose IDs are the versions. A writer must update both in one transaction:
//
//	MULTI
//	HSET users ada ada@example.com
//	XADD changes MAXLEN ~ 100000 * type Updated name ada email ada@example.com
//	EXEC
//
// A deletion is the same, with HDEL and the type Deleted.
//
// Connect to the primary, and do not use eviction, TTLs or Redis Cluster. A
// read-only account needs a stream that already has an entry.
type Redis struct {
	Client *redis.Client
}

// List returns all the users, and a version from just before it read them. It may
// miss the users who change meanwhile, but Watch replays those changes.
func (r Redis) List(ctx context.Context) (users []User, version string, err error) {
	version, err = r.lastID(ctx)
	if err != nil {
		return nil, "", err
	}
	emails, err := r.scan(ctx)
	if err != nil {
		return nil, "", err
	}
	for name, email := range emails {
		users = append(users, User{Name: name, Email: email})
	}
	return users, version, nil
}

// Watch emits the changes after a version, until it fails or ctx is done.
func (r Redis) Watch(ctx context.Context, after string, emit func(informer.Event[User, string])) error {
	for {
		// go-redis notices cancellation only between commands, so block briefly.
		args := &redis.XReadArgs{Streams: []string{"changes"}, ID: after, Count: pageSize, Block: time.Second}
		page, err := r.Client.XRead(ctx, args).Result()
		if err != nil && !errors.Is(err, redis.Nil) { // Nil is an empty page
			return err
		}

		// XREAD skips trimmed entries without an error. The oldest go first, so
		// the page has no gap if the entry before it is still there.
		previous, err := r.Client.XRange(ctx, "changes", after, after).Result()
		if err != nil {
			return err
		}
		if len(previous) == 0 {
			return informer.ErrExpired
		}

		if len(page) == 0 {
			emit(informer.Event[User, string]{Type: informer.Bookmark})
			continue
		}
		for _, entry := range page[0].Messages {
			kind, _ := entry.Values["type"].(string)
			name, _ := entry.Values["name"].(string)
			email, _ := entry.Values["email"].(string)
			user := User{Name: name, Email: email}
			emit(informer.Event[User, string]{Type: informer.EventType(kind), Object: user, Version: entry.ID})
			after = entry.ID
		}
	}
}

// scan reads the hash in pages, since HGETALL would block the whole server.
func (r Redis) scan(ctx context.Context) (map[string]string, error) {
	// After a restart or a failover, the cursor would skip users without an error.
	// The Client would reconnect and carry on, whereas a Conn fails.
	conn := r.Client.Conn()
	defer conn.Close()

	emails := make(map[string]string) // HSCAN may return a user twice
	var cursor uint64
	for ctx.Err() == nil {
		page, next, err := conn.HScan(ctx, "users", cursor, "", pageSize).Result()
		if err != nil {
			return nil, err
		}
		for pair := range slices.Chunk(page, 2) {
			emails[pair[0]] = pair[1]
		}
		if next == 0 {
			return emails, nil
		}
		cursor = next
	}
	return nil, ctx.Err()
}

// lastID returns the ID of the stream's last entry. It adds one to an empty
// stream, since Watch needs an entry to tell whether changes have been lost.
func (r Redis) lastID(ctx context.Context) (string, error) {
	last, err := r.Client.XRevRangeN(ctx, "changes", "+", "-", 1).Result()
	if err != nil {
		return "", err
	}
	if len(last) == 0 {
		return r.Client.XAdd(ctx, &redis.XAddArgs{Stream: "changes", Values: []string{"type", "Bookmark"}}).Result()
	}
	return last[0].ID, nil
}
