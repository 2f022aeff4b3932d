//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"example.com/typedqueue"
)

func TestNotificationEndsWatchBeforeNextPoll(t *testing.T) {
	t.Parallel()
	p := newProgram(t, "dir/a")
	tree := newTree(config{dir: p.cmd.Dir, match: "*"})
	tree.pollInterval = time.Hour
	store := typedqueue.NewStore(func(f file) string { return f.path })

	result := make(chan error, 1)
	go func() { result <- tree.listAndWatch(t.Context(), store) }()
	p.waitFor("the list", func() bool { return store.Len() == 1 })

	p.write("dir/b", "b")
	p.waitFor("listAndWatch to return", func() bool { return len(result) == 1 })
	must(t, <-result)
}

func TestWatchPollsWithoutNotifications(t *testing.T) {
	t.Parallel()
	for name, env := range map[string]string{"no watcher": noWatcherEnv, "no watches": noWatchesEnv} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := newProgram(t, "a", "b/b")
			p.enable(env)
			p.watch(".", "cat")
			p.waitForOutput("a", "b/b")

			p.write("b/b", "changed")
			p.waitForOutput("a", "b/b", "changed")
			if got := strings.Count(p.stderr(), "falling back to polling"); got != 1 {
				t.Errorf("got %d warnings, want 1", got)
			}
		})
	}
}

func TestUnreadableFilesDoNotCountAsDeleted(t *testing.T) {
	t.Parallel()
	for _, mode := range []os.FileMode{0o000, 0o644} {
		t.Run(mode.String(), func(t *testing.T) {
			t.Parallel()
			p := newProgram(t, "dir/a")
			p.enable(unprivilegedEnv)
			p.watch("-workers=1", ".", "cat")
			p.waitForLog("1 done")

			must(t, os.Chmod(p.path("dir"), mode))
			defer os.Chmod(p.path("dir"), 0o755)
			p.waitForLog("permission denied")
			p.write("during", "during")
			p.waitForOutput("dir/a", "during")

			// Had dir/a been forgotten, it would now be processed again.
			must(t, os.Chmod(p.path("dir"), 0o755))
			p.write("later", "later")
			p.waitForWord("later")
			p.write("last", "last")
			p.waitForOutput("dir/a", "during", "later", "last")
		})
	}
}

func TestListAllocatesLinearly(t *testing.T) {
	for name, subdir := range map[string]string{"wide": ".", "deep": "d"} {
		t.Run(name, func(t *testing.T) {
			small := allocsPerListedFile(t, 40, subdir)
			large := allocsPerListedFile(t, 360, subdir)
			if large > 2*small {
				t.Errorf("allocations per file = %.1f in a large tree, want about %.1f", large, small)
			}
		})
	}
}

// allocsPerListedFile lists n files, each in subdir relative to the one before.
func allocsPerListedFile(t *testing.T, n int, subdir string) float64 {
	t.Helper()
	dir := t.TempDir()
	tree := newTree(config{dir: dir, match: "*"})
	for i := range n {
		dir = filepath.Join(dir, subdir)
		must(t, os.MkdirAll(dir, 0o777))
		writeLine(t, filepath.Join(dir, fmt.Sprint(i)), "")
	}

	allocs := testing.AllocsPerRun(1, func() {
		if files, err := tree.list(t.Context()); len(files) != n || err != nil {
			t.Errorf("list() = %d files, %v; want %d, nil", len(files), err, n)
		}
	})
	return allocs / float64(n)
}

func TestChecksumOfHugeFileCanBeCanceled(t *testing.T) {
	sparse := openFile(t, filepath.Join(t.TempDir(), "sparse"), os.O_WRONLY|os.O_CREATE)
	must(t, sparse.Truncate(64<<30))
	ctx, cancel := context.WithCancel(t.Context())
	cancel()

	if _, err := readChecksum(ctx, sparse.Name()); !errors.Is(err, context.Canceled) {
		t.Errorf("readChecksum() error = %v, want %v", err, context.Canceled)
	}
}
