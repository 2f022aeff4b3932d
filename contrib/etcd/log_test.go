package etcd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"example.com/typedqueue"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
)

// logOf runs f in a bubble and returns the lines that it logs.
func logOf(t *testing.T, f func(t *testing.T)) []string {
	t.Helper()
	var log bytes.Buffer
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))
	synctest.Test(t, f)
	return strings.Split(strings.TrimSpace(log.String()), "\n")
}

func newTestController(client *clientv3.Client) *Controller[string] {
	decode := func(value []byte) (string, error) { return string(value), nil }
	return NewController(client, Prefixes{"/orders/", "/shipped/", "/shippers/"}, decode)
}

// While etcd is away for an hour, a replica tries to connect every few seconds, and logs a line per minute.
func TestOutage(t *testing.T) {
	lines := logOf(t, func(t *testing.T) {
		last := time.Now()
		config := ClientConfig("etcd.example:2379")
		config.DialOptions = append(config.DialOptions, grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
			if pause := time.Since(last); pause > 3*time.Second {
				t.Errorf("no attempt to connect for %v", pause)
			}
			last = time.Now()
			return nil, errors.New("connection refused")
		}))
		client, err := clientv3.New(config)
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		_ = newTestController(client).Run(ctx, 1, func(context.Context, *Task[string]) error { return nil })
		if pause := time.Since(last); pause > 3*time.Second {
			t.Errorf("no attempt to connect for the last %v", pause)
		}
	})
	if len(lines) < 60 || len(lines) > 70 {
		t.Errorf("%d lines in an hour", len(lines))
	}
	for _, want := range []string{
		"time=2000-01-01T00:00:05", "level=WARN", "queue=/orders/", "since=2000-01-01T00:00:05", "etcd.example:2379", "connection refused",
	} {
		if !strings.Contains(lines[0], want) {
			t.Errorf("the first line does not contain %q: %s", want, lines[0])
		}
	}
}

// The log has the first failure of each key, and the one after which it is given up. While 1,000 keys go on
// failing for an hour, it has a line per minute.
func TestFailuresInLog(t *testing.T) {
	lines := logOf(t, func(t *testing.T) {
		c := newTestController(&clientv3.Client{})
		c.Queue = typedqueue.RateLimitingQueue[string]{OnFailure: c.Queue.OnFailure} // one that does not wait for etcd
		for i := range 1000 {
			c.Queue.Add(fmt.Sprint("order-", i))
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		_ = c.Queue.Run(ctx, 8, func(_ context.Context, key string) error {
			if key == "order-7" {
				return typedqueue.Terminal(errors.New("no such address"))
			}
			return errors.New("permission denied")
		})
	})
	count := func(text string) (n int) {
		for _, line := range lines {
			if strings.Contains(line, text) {
				n++
			}
		}
		return n
	}
	for _, test := range []struct {
		text        string
		least, most int
	}{
		{"queue=/orders/", len(lines), len(lines)},
		{"attempt=1 ", 1000, 1000},
		{`level=ERROR msg="typedqueue: run failed" queue=/orders/ item=order-7 err="no such address"`, 1, 1},
		{"level=WARN", len(lines) - 1, len(lines) - 1},
		{"failing=999", 60, 70},
	} {
		if n := count(test.text); n < test.least || n > test.most {
			t.Errorf("%d of %d lines contain %q, want %d to %d", n, len(lines), test.text, test.least, test.most)
		}
	}
}
