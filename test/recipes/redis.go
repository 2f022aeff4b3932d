package recipes

import (
	"context"
	"errors"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/typedqueue/informer"
)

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
type Redis struct {
	Client *redis.Client
}

// List returns all the users, and a version from just before it read them.
func (r Redis) List(ctx context.Context) (users []User, version string, err error) {
	version, err = r.lastID(ctx)
	if err != nil {
		return nil, "", err
	}
	emails, err := r.Client.HGetAll(ctx, "users").Result()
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
		args := &redis.XReadArgs{Streams: []string{"changes"}, ID: after, Count: 1000, Block: time.Second}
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
