package main

import (
	"context"
	"errors"
	"io/fs"
	"log"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/fsnotify/fsnotify"

	"example.com/typedqueue"
)

const (
	// A tree is listed periodically even without a notification, because there
	// is none for a write through another hard link or from another machine.
	defaultPollInterval = 2 * time.Second

	// To keep a large tree from occupying a CPU, the pause before a periodic
	// list is at least pollPauseFactor times as long as the last list took.
	pollPauseFactor = 50

	// Even after a notification, the pause is at least changePauseFactor times
	// as long as the last list took.
	changePauseFactor = 2
)

// newWatcher is a variable so that tests can make it fail.
var newWatcher = fsnotify.NewWatcher

// A tree is the regular files under a directory that the user has selected.
// It is not safe for concurrent use.
type tree struct {
	root         string
	match        string
	hidden       bool
	pollInterval time.Duration

	lastList       []file
	unreadable     typedqueue.Set[string] // paths that any list has failed to read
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
	watcher, err := newWatcher()
	if err != nil {
		t.warnPolling(err)
	} else {
		defer watcher.Close()
	}

	start := time.Now()
	files, err := t.listWithWatcher(ctx, watcher)
	if err != nil {
		return err
	}
	sink.Replace(files)

	t.waitForChange(ctx, watcher, time.Since(start))
	return nil
}

// waitForChange waits until the tree should be listed again or ctx is done,
// given that the last list took listTime. The watcher may be nil.
func (t *tree) waitForChange(ctx context.Context, watcher *fsnotify.Watcher, listTime time.Duration) {
	earliest := time.After(changePauseFactor * listTime)
	latest := time.After(max(t.pollInterval, pollPauseFactor*listTime))
	select {
	case <-earliest:
	case <-ctx.Done():
		return
	}

	var events <-chan fsnotify.Event
	var errs <-chan error
	if watcher != nil {
		events, errs = watcher.Events, watcher.Errors
	}
	select {
	case <-events:
	case <-errs: // events may have been lost
	case <-latest:
	case <-ctx.Done():
	}
}

// list returns the files. It fails only if ctx is done.
func (t *tree) list(ctx context.Context) ([]file, error) {
	return t.listWithWatcher(ctx, nil)
}

// listWithWatcher is like list. If watcher is non-nil, it also adds each
// directory to watcher before reading it, so that no change is missed.
func (t *tree) listWithWatcher(ctx context.Context, watcher *fsnotify.Watcher) ([]file, error) {
	files, unreadable, err := t.walk(ctx, watcher)
	if err != nil {
		return nil, err
	}

	// To an informer, a file that is missing from a list has been deleted, so a
	// Source that cannot read everything normally returns an error. Here, one
	// unreadable directory would then hold up all the others. Instead, assume
	// that whatever cannot be read is unchanged.
	for _, f := range t.lastList {
		if isWithin(f.path, unreadable) {
			files = append(files, f)
		}
	}
	t.lastList = files
	return files, nil
}

// walk returns the files that it finds and the paths that it cannot read. It
// follows no symbolic links below the root.
func (t *tree) walk(ctx context.Context, watcher *fsnotify.Watcher) ([]file, typedqueue.Set[string], error) {
	var files []file
	unreadable := typedqueue.SetOf[string]()
	noteError := func(path string, err error) {
		if !isGone(err) {
			unreadable.Insert(filepath.Clean(path))
			t.warnUnreadable(path, err)
		}
	}

	// The separator makes WalkDir follow a root that is a symbolic link.
	root := t.root + string(filepath.Separator)
	err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			noteError(path, err)
			return fs.SkipDir
		case path != root && !t.selects(entry):
			if entry.IsDir() {
				return fs.SkipDir
			}
		case entry.IsDir():
			t.watchDir(watcher, path)
		default:
			v, err := readVersion(path)
			if err != nil {
				noteError(path, err)
				break
			}
			files = append(files, file{path: explicitPath(path), version: v, listedAt: time.Now()})
		}
		return ctx.Err()
	})
	return files, unreadable, err
}

// selects reports whether entry passes the -hidden and -match filters.
func (t *tree) selects(entry fs.DirEntry) bool {
	if strings.HasPrefix(entry.Name(), ".") && !t.hidden {
		return false
	}
	matches, _ := path.Match(t.match, entry.Name()) // parseFlags checked the pattern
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

// warnUnreadable logs err once per path.
func (t *tree) warnUnreadable(path string, err error) {
	if t.unreadable.Insert(path) {
		log.Print(err)
	}
}

// hadErrors reports whether any list so far has met an unreadable path.
func (t *tree) hadErrors() bool {
	return t.unreadable.Len() > 0
}

// isWithin reports whether path or one of its ancestors is among roots, which
// must be clean paths.
func isWithin(path string, roots typedqueue.Set[string]) bool {
	path = filepath.Clean(path)
	for !roots.Contains(path) {
		parent := filepath.Dir(path)
		if parent == path {
			return false
		}
		path = parent
	}
	return true
}

// explicitPath prefixes a local path with "./", so that a command cannot
// mistake a name such as "-rf" for a flag.
func explicitPath(path string) string {
	if filepath.IsLocal(path) {
		return "." + string(filepath.Separator) + path
	}
	return path
}
