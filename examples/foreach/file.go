package main

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"io/fs"
	"os"
	"syscall"
	"time"

	"github.com/djherbis/times"
)

// A file is a regular file as one listing saw it.
type file struct {
	path     string
	version  version
	listedAt time.Time
}

// A version is metadata that changes whenever a file's content may have.
//
// Size and modification time are not enough, since tools such as cp -p restore
// the latter. They cannot restore the status change time.
type version struct {
	info       fs.FileInfo
	changeTime time.Time // zero if the system has none
}

func (v version) equal(other version) bool {
	return os.SameFile(v.info, other.info) &&
		v.info.Size() == other.info.Size() &&
		v.info.ModTime().Equal(other.info.ModTime()) &&
		v.changeTime.Equal(other.changeTime)
}

// readVersion returns the current version of a file. The error matches
// [fs.ErrNotExist] if there is no regular file at path.
func readVersion(path string) (version, error) {
	info, err := os.Lstat(path)
	switch {
	case isGone(err):
		return version{}, fs.ErrNotExist
	case err != nil:
		return version{}, err
	case !info.Mode().IsRegular():
		return version{}, fs.ErrNotExist
	}

	v := version{info: info}
	if ts, err := times.Lstat(path); err == nil && ts.HasChangeTime() {
		v.changeTime = ts.ChangeTime()
	}
	return v, nil
}

// isGone reports whether err means that a path does not exist, possibly because
// a file has replaced one of its parent directories.
func isGone(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

// isDeleted reports whether there is known to be no regular file at path.
func isDeleted(path string) bool {
	_, err := readVersion(path)
	return errors.Is(err, fs.ErrNotExist)
}

// hasVersion reports whether the file at path is known to be at version v.
func hasVersion(path string, v version) bool {
	current, err := readVersion(path)
	return err == nil && current.equal(v)
}

// A checksum identifies the content of a file.
type checksum [sha256.Size]byte

// readChecksum returns the checksum of a file. It gives up when ctx is done.
func readChecksum(ctx context.Context, path string) (checksum, error) {
	v, err := readVersion(path)
	if err != nil {
		return checksum{}, err
	}
	f, err := os.Open(path)
	if err != nil {
		return checksum{}, err
	}
	defer f.Close()
	stop := context.AfterFunc(ctx, func() { f.Close() })
	defer stop()

	// The limit is for a file that grows faster than it can be read.
	hash := sha256.New()
	if _, err := io.Copy(hash, io.LimitReader(f, v.info.Size())); err != nil {
		return checksum{}, cmp.Or(ctx.Err(), err)
	}
	return checksum(hash.Sum(nil)), nil
}

// hasChecksum reports whether the file at path is known to have checksum sum.
func hasChecksum(ctx context.Context, path string, sum checksum) bool {
	current, err := readChecksum(ctx, path)
	return err == nil && current == sum
}
