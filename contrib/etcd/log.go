package etcd

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"example.com/typedqueue"
)

// postpone is like typedqueue.RetryAfter, for the routine waits that every
// handoff and every concurrent update causes. They show in the queue's Stats and
// Snapshot, but a quietHandler keeps them out of the log.
func postpone(delay time.Duration, reason error) error {
	return typedqueue.RetryAfter(delay, routineError{reason})
}

type routineError struct{ error }

func (e routineError) Unwrap() error { return e.error }

// A quietHandler drops a Runner's records about the results of postpone.
type quietHandler struct{ slog.Handler }

func (h quietHandler) Handle(ctx context.Context, record slog.Record) error {
	for attr := range record.Attrs {
		if err, ok := attr.Value.Any().(error); ok && errors.As(err, new(routineError)) {
			return nil
		}
	}
	return h.Handler.Handle(ctx, record)
}
