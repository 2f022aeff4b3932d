package main

import (
	"context"
	"time"

	"example.com/typedqueue"
)

// A run is one execution of the command on a file.
type run struct {
	path           string
	started, ended time.Time
	sum            checksum // of the file, before the command started
	needsRerun     bool     // the file changed while the command was running
}

// covers reports whether r has dealt with the content that has checksum sum.
func (r run) covers(sum checksum) bool {
	return r.sum == sum && !r.needsRerun
}

// A history remembers the last run for each file. It needs no lock beyond the
// Store's, because a Runner never processes one path in two workers at once.
type history struct {
	runs *typedqueue.Store[string, run]
}

func newHistory() *history {
	return &history{runs: typedqueue.NewStore(func(r run) string { return r.path })}
}

// lastRun returns the last run for path, or the zero run, which covers nothing.
func (h *history) lastRun(path string) run {
	r, _ := h.runs.Get(path)
	return r
}

// forget drops the last run for path.
func (h *history) forget(path string) {
	h.runs.DeleteKey(path)
}

// recordRun records a run that has just ended with runErr. The arguments listed
// and sum describe the file as it was before the run.
func (h *history) recordRun(ctx context.Context, listed file, sum checksum, started time.Time, runErr error) {
	r := run{path: listed.path, started: started, ended: time.Now(), sum: sum}
	wasRerun := h.lastRun(r.path).needsRerun

	switch {
	case hasVersion(r.path, listed.version):
		// Nothing has touched the file.
	case runErr == nil && !wasRerun:
		// There is no telling what the command read, even if the file has the
		// same content again.
		r.needsRerun = true
	default:
		// The writer may be the command itself, which must neither run forever
		// nor escape its backoff, so only different content counts. If ctx is
		// done, the comparison is left to the next attempt.
		r.needsRerun = !hasChecksum(ctx, r.path, sum) && ctx.Err() == nil
	}
	h.runs.Add(r)
}
