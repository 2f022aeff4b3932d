package main

import (
	"context"
	"time"

	"example.com/typedqueue"
)

// A run is one execution of the command on a file.
type run struct {
	file      file     // as it was before the command started
	sum       checksum // of the content at that time
	started   time.Time
	err       error
	mustRerun bool // the command must run again, even if the content matches sum
}

// newHistory returns a Store for the last run on each file. Reading a run and
// then replacing it needs no lock, because a Runner never processes one path in
// two workers at once.
func newHistory() *typedqueue.Store[string, run] {
	return typedqueue.NewStore(func(r run) string { return r.file.path })
}

// needsRerun reports whether r, which has just ended, must be repeated because
// its file was written while the command was running. Previous is the run before
// r, or the zero run.
//
// The writer may be the user or the command, and foreach cannot tell which.
// Consider a formatter that always rewrites its file. The first run changes the
// file, so a second one follows. That run writes the same content again, which
// must not cause a third, or the runs would never end.
func needsRerun(ctx context.Context, r, previous run) bool {
	if hasVersion(r.file.path, r.file.version) {
		return false // nothing has written to the file
	}

	// Normally any write counts. Even if the user has undone an edit, the command
	// may have read the edited content.
	isRerun := previous.mustRerun
	if !isRerun && r.err == nil {
		return true
	}

	// In a rerun, only new content counts, so that the formatter comes to an end.
	// The same goes for a failed run, so that -attempts remains a limit.
	if hasChecksum(ctx, r.file.path, r.sum) {
		return false
	}

	// If ctx has cut the comparison short, leave it to the next attempt.
	return ctx.Err() == nil
}
