package main

import (
	"context"
	"errors"
	"log"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
)

// settle is long enough for a change to be processed.
const settle = 3 * time.Second

// watchWhile watches a new working directory, in virtual time, while edit runs.
// The command fails for files that contain "bad". watchWhile returns the
// contents that the command read, and whether the job succeeded.
func watchWhile(t *testing.T, cfg config, edit func()) (read []string, ok bool) {
	t.Chdir(t.TempDir())
	cfg.dir = "."
	cfg.match = "*"
	synctest.Test(t, func(t *testing.T) {
		j := newJob(cfg, func(_ context.Context, path string) error {
			content, err := os.ReadFile(path)
			read = append(read, string(content))
			if string(content) == "bad" {
				return errors.New("bad content")
			}
			return err
		})

		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go func() { ok = j.run(ctx) }()
		time.Sleep(time.Millisecond) // so that no edit coincides with a poll
		edit()
		time.Sleep(settle)
	})
	return read, ok
}

func TestWatchNoticesReplacedFile(t *testing.T) {
	read, _ := watchWhile(t, config{}, func() {
		// The versions have the same size and modification time.
		for _, content := range []string{"old", "new"} {
			writeFile(t, ".temp", content)
			must(t, os.Chtimes(".temp", time.Time{}, time.Unix(1, 0)))
			must(t, os.Rename(".temp", "a"))
			time.Sleep(settle)
		}
	})
	checkEqual(t, "contents read", read, []string{"old", "new"})
}

func TestWatchWaitsUntilFileStopsGrowing(t *testing.T) {
	for _, debounce := range []time.Duration{time.Second, pollInterval / 3} {
		t.Run(debounce.String(), func(t *testing.T) {
			read, _ := watchWhile(t, config{debounce: debounce}, func() {
				for i := range 50 {
					writeFile(t, "sub/a", strings.Repeat("x", i+1))
					time.Sleep(100 * time.Millisecond)
				}
			})
			checkEqual(t, "contents read", read, []string{strings.Repeat("x", 50)})
		})
	}
}

func TestWatchFailsUnlessBadFileIsCorrected(t *testing.T) {
	tests := map[string]struct {
		edit func() error
		want bool
	}{
		"unchanged": {edit: func() error { return nil }, want: false},
		"edited":    {edit: func() error { return os.Truncate("a", 0) }, want: true},
		"deleted":   {edit: func() error { return os.Remove("a") }, want: true},
	}
	for name, tt := range tests {
		for state, attempts := range map[string]int{"in backoff": 0, "discarded": 1} {
			t.Run(state+"/"+name, func(t *testing.T) {
				_, ok := watchWhile(t, config{attempts: attempts}, func() {
					writeFile(t, "a", "bad")
					time.Sleep(time.Minute)
					must(t, tt.edit())
				})
				checkEqual(t, "success", ok, tt.want)
			})
		}
	}
}

func TestProgressIsLoggedWhenItChanges(t *testing.T) {
	var out strings.Builder
	defer log.SetOutput(log.Writer())
	log.SetOutput(&out)

	watchWhile(t, config{debounce: time.Minute}, func() {
		writeFile(t, "a", "")
		time.Sleep(time.Minute)
	})
	for _, line := range []string{"0 done, 0 failed, 1 remaining\n", "1 done, 0 failed, 0 remaining\n"} {
		checkEqual(t, "occurrences of "+strconv.Quote(line), strings.Count(out.String(), line), 1)
	}
}

func TestFileDeletedWhileQueuedIsSkipped(t *testing.T) {
	t.Chdir(t.TempDir())
	writeFile(t, "a", "")
	writeFile(t, "b", "")

	cfg := config{once: true, dir: ".", match: "*", attempts: 1}
	j := newJob(cfg, func(context.Context, string) error { return os.Remove("b") })
	checkEqual(t, "success", j.run(t.Context()), true)
}

func TestDeletedFileDoesNotRemain(t *testing.T) {
	for _, content := range []string{"good", "bad"} {
		_, ok := watchWhile(t, config{debounce: time.Minute, attempts: 1}, func() {
			writeFile(t, "a", content)
			time.Sleep(time.Minute + settle)

			// The debounce keeps this version in the queue until the end.
			writeFile(t, "a", "edited")
			time.Sleep(settle)
			must(t, os.Remove("a"))
		})
		checkEqual(t, "success after deleting a "+content+" file", ok, true)
	}
}

func TestInterruptedListIsFailure(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for _, once := range []bool{false, true} {
		if newJob(config{once: once, dir: ".", match: "*"}, nil).run(ctx) {
			t.Errorf("run() = true with -once=%t, want false", once)
		}
	}
}

func writeFile(t *testing.T, path, content string) {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(path), 0o777))
	must(t, os.WriteFile(path, []byte(content), 0o666))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func checkEqual[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("%s mismatch (-want +got):\n%s", what, diff)
	}
}
