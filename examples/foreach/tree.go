package main

import (
	"context"
	"errors"
	"io/fs"
	"log"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/djherbis/times"

	"example.com/typedqueue"
)

const separator = string(filepath.Separator)

// A tree is the regular files under a directory that the user has selected.
type tree struct {
	cfg        config
	unreadable typedqueue.Set[string] // paths that a list has had to skip
}

func newTree(cfg config) *tree {
	// WalkDir shortens "link/../dir" to "dir", which may be another directory.
	if strings.Contains(cfg.dir, separator+"..") {
		if dir, err := filepath.EvalSymlinks(cfg.dir); err == nil {
			cfg.dir = dir
		}
	}
	return &tree{cfg: cfg, unreadable: typedqueue.SetOf[string]()}
}

// list returns the files. It fails only if ctx is done.
//
// An Informer takes a missing object for deleted, so a list function normally
// fails unless it can read everything. This one can skip unreadable paths,
// because foreach does nothing for a deleted file.
func (t *tree) list(ctx context.Context) ([]file, error) {
	var files []file
	root := t.cfg.dir + separator // so that the root may be a symbolic link
	err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			t.skip(path, err)
		case entry.IsDir() && path != root && !t.selects(entry):
			return fs.SkipDir
		case entry.Type().IsRegular() && t.selects(entry):
			if filepath.IsLocal(path) {
				path = "." + separator + path // so that "-rf" is not taken for a flag
			}
			if f, err := statFile(path); err != nil {
				t.skip(path, err)
			} else {
				files = append(files, f)
			}
		}
		return ctx.Err()
	})
	return files, err
}

// selects reports whether entry passes the -hidden and -match filters.
func (t *tree) selects(entry fs.DirEntry) bool {
	if strings.HasPrefix(entry.Name(), ".") && !t.cfg.hidden {
		return false
	}
	matches, _ := filepath.Match(t.cfg.match, entry.Name()) // the pattern is valid
	return matches || entry.IsDir()
}

// skip logs err once per path, unless the path has merely been deleted.
func (t *tree) skip(path string, err error) {
	if !errors.Is(err, fs.ErrNotExist) && t.unreadable.Insert(path) {
		log.Print(err)
	}
}

// A file is the metadata of one version of a file.
type file struct {
	path       string
	info       fs.FileInfo
	changeTime time.Time // zero if the system has none
	seenAt     time.Time
}

func filePath(f file) string { return f.path }

func statFile(path string) (file, error) {
	info, err := os.Lstat(path)
	if err != nil {
		return file{}, err
	}
	f := file{path: path, info: info, seenAt: time.Now()}
	if ts := times.Get(info); ts.HasChangeTime() {
		f.changeTime = ts.ChangeTime()
	}
	return f, nil
}

func isDeleted(path string) bool {
	_, err := os.Lstat(path)
	return errors.Is(err, fs.ErrNotExist)
}

// sameVersion reports whether a file is unchanged. Size and modification time
// are not enough, since mv and cp -p can replace a file and preserve both.
func sameVersion(a, b file) bool {
	return os.SameFile(a.info, b.info) &&
		a.info.Size() == b.info.Size() &&
		a.info.ModTime().Equal(b.info.ModTime()) &&
		a.changeTime.Equal(b.changeTime)
}

// timeUntilQuiet returns how long it will be until f has been unchanged for the
// given period. An Informer ignores updates that are Equal, so in its cache,
// f.seenAt is when this version first appeared.
func (f file) timeUntilQuiet(period time.Duration) time.Duration {
	if current, err := statFile(f.path); err == nil && !sameVersion(f, current) {
		return period // it has changed again since the last list
	}
	return period - time.Since(f.seenAt)
}
