package main

import (
	"context"
	"errors"
	"io/fs"
	"log"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"example.com/typedqueue"
	"github.com/fsnotify/fsnotify"
)

const (
	// A tree is listed periodically even without a notification, because there
	// is none for a write through another hard link or from another machine.
	defaultPollInterval = 2 * time.Second

	// To keep a large tree from occupying a CPU, the pause after a list is at
	// least one of these multiples of the time that the list took.
	pollPauseFactor   = 50
	changePauseFactor = 2
)

// A tree is the regular files under a directory that the user has selected.
// It is not safe for concurrent use.
type tree struct {
	root         string
	match        string
	hidden       bool
	pollInterval time.Duration

	unreadable     typedqueue.Set[string] // paths whose errors have been logged
	pollingWarning sync.Once
}

func newTree(cfg config) *tree {
	return &tree{
		root:         cfg.dir,
		match:        cfg.match,
		hidden:       cfg.hidden,
		pollInterval: defaultPollInterval,
		unreadable:   typedqueue.SetOf[string](),
	}
}

// listAndWatch is a [typedqueue.Source]. It lists the files and returns when
// something may have changed, so that the informer calls it again.
//
// It never interprets a notification. Comparing whole lists is correct even if
// a directory was moved or the system has dropped events.
func (t *tree) listAndWatch(ctx context.Context, sink typedqueue.Sink[file]) error {
	var events <-chan fsnotify.Event
	var watchErrs <-chan error
	watcher, err := fsnotify.NewWatcher()
	if err != nil {
		t.warnPolling(err)
	} else {
		defer watcher.Close()
		events, watchErrs = watcher.Events, watcher.Errors
	}

	start := time.Now()
	files, err := t.list(ctx, watcher)
	if err != nil {
		return err
	}
	sink.Replace(files)
	elapsed := time.Since(start)

	pause := time.After(changePauseFactor * elapsed)
	select {
	case <-events:
	case <-watchErrs:
	case <-time.After(max(t.pollInterval, pollPauseFactor*elapsed)):
	case <-ctx.Done():
	}
	select {
	case <-pause:
	case <-ctx.Done():
	}
	return nil
}

// list returns the files, without following symbolic links. It logs and skips
// what it cannot read, and fails only if ctx is done. If watcher is non-nil,
// list adds each directory to it before reading it, so no change is missed.
func (t *tree) list(ctx context.Context, watcher *fsnotify.Watcher) ([]file, error) {
	// The separator makes WalkDir follow a root that is a symbolic link.
	root := t.root + string(filepath.Separator)

	var files []file
	err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			t.warnUnreadable(path, err)
		case path != root && !t.selects(entry):
			if entry.IsDir() {
				return fs.SkipDir
			}
		case entry.IsDir():
			t.watchDir(watcher, path)
		default:
			v, err := readVersion(path)
			if err != nil {
				t.warnUnreadable(path, err)
				break
			}
			files = append(files, file{path: explicitPath(path), version: v, listedAt: time.Now()})
		}
		return ctx.Err()
	})
	return files, err
}

// selects reports whether entry passes the -hidden and -match filters.
func (t *tree) selects(entry fs.DirEntry) bool {
	if strings.HasPrefix(entry.Name(), ".") && !t.hidden {
		return false
	}
	matches, _ := filepath.Match(t.match, entry.Name()) // parseFlags checked the pattern
	return matches || entry.IsDir()
}

func (t *tree) watchDir(watcher *fsnotify.Watcher, dir string) {
	if watcher == nil {
		return
	}
	err := watcher.Add(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrPermission) {
		t.warnPolling(err)
	}
}

func (t *tree) warnPolling(err error) {
	t.pollingWarning.Do(func() {
		log.Printf("cannot watch every directory (%v); falling back to polling", err)
	})
}

// warnUnreadable logs err once per path, unless the path is simply gone.
func (t *tree) warnUnreadable(path string, err error) {
	if !errors.Is(err, fs.ErrNotExist) && t.unreadable.Insert(path) {
		log.Print(err)
	}
}

// explicitPath prefixes a local path with "./", so that a command cannot
// mistake a name such as "-rf" for a flag.
func explicitPath(path string) string {
	if filepath.IsLocal(path) {
		return "." + string(filepath.Separator) + path
	}
	return path
}
