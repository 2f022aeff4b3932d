package informer

import (
	"context"
	"log/slog"
	"net/url"
	"strings"
	"testing"
	"time"

	"example.com/typedqueue/internal/check"
)

// A keyError has a secret in its message, which its LogValue leaves out.
type keyError struct{ logged int }

func (*keyError) Error() string { return "bad key hunter2" }

func (e *keyError) LogValue() slog.Value {
	e.logged++
	return slog.StringValue("key refused")
}

// A failingClient calls fail in List, or else in Watch.
type failingClient struct {
	inList bool
	fail   func() error
}

func (c failingClient) List(context.Context) ([]string, int, error) {
	if c.inList {
		return nil, 0, c.fail()
	}
	return nil, 1, nil
}

func (c failingClient) Watch(context.Context, int, func(Event[string, int])) error {
	return c.fail()
}

// failingSources returns a Source for each place in which fail may be called.
func failingSources(fail func() error) map[string]Source[string] {
	return map[string]Source[string]{
		"List":       WatchSource(failingClient{inList: true, fail: fail}),
		"Watch":      WatchSource(failingClient{fail: fail}),
		"ListSource": ListSource(func(context.Context) ([]string, error) { return nil, fail() }),
	}
}

func TestLogOmitsWhatAnErrorHides(t *testing.T) {
	dial := func(address string) error {
		_, err := url.Parse(address)
		return err
	}
	tests := map[string]struct {
		fail func() error
		want string
	}{
		"LogValue":    {fail: func() error { return new(keyError) }, want: "key refused"},
		"panic":       {fail: func() error { panic(new(keyError)) }, want: "panic: key refused"},
		"invalid URL": {fail: func() error { return dial("pg://ann:hunter2@host/%zz") }, want: "parse: invalid URL"},
	}
	for name, tt := range tests {
		for place, source := range failingSources(tt.fail) {
			check.Bubble(t, name+"/"+place, func(t *testing.T) {
				var log check.LogRecorder
				inf := selfKeyedInformer(source)
				inf.Logger = log.Logger()
				inf.Run(stopAfter(t, time.Minute))

				if got := strings.Join(log.Lines(), "\n"); !strings.Contains(got, tt.want) || strings.Contains(got, "hunter2") {
					t.Errorf("log = %.1000s, want %q and no secret", got, tt.want)
				}
			})
		}
	}
}

func TestFailureThatIsNotLoggedIsNotFormatted(t *testing.T) {
	failure := new(keyError)
	for place, source := range failingSources(func() error { return failure }) {
		check.Bubble(t, place, func(t *testing.T) {
			var reported error
			inf := selfKeyedInformer(source)
			inf.Logger = slog.New(slog.DiscardHandler)
			inf.OnError = func(err error) { reported = err }
			inf.Run(stopAfter(t, time.Minute))

			check.ErrorIs(t, "OnError's argument", reported, failure)
			check.Equal(t, "calls to LogValue", failure.logged, 0)
		})
	}
}
