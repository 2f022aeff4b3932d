// Package progress tells the user how many files are done, failed and remaining.
package progress

import (
	"fmt"
	"log"
	"slices"
	"sync"
	"time"

	"example.com/typedqueue"
	"example.com/typedqueue/examples/foreach/internal/console"
)

// precision is the unit to which durations are rounded for display.
const precision = 100 * time.Millisecond

// updateInterval is how often the status line is redrawn.
const updateInterval = 100 * time.Millisecond

// A Reporter counts results and reports them. It is safe for concurrent use.
type Reporter struct {
	console  *console.Console
	watching bool

	mu         sync.Mutex
	failed     typedqueue.Set[string] // discarded files that have not succeeded since
	busySince  time.Time              // when the queue was last idle
	done       int                    // successful runs since then
	hasResults bool                   // a file has succeeded or failed since then
}

// NewReporter returns a Reporter that shows its status line on out. If watching
// is set, it also logs a summary each time the queue becomes idle.
func NewReporter(out *console.Console, watching bool) *Reporter {
	return &Reporter{
		console:   out,
		watching:  watching,
		failed:    typedqueue.SetOf[string](),
		busySince: time.Now(),
	}
}

// MarkDone counts a success for path, which then no longer counts as failed.
func (r *Reporter) MarkDone(path string) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.failed.Delete(path)
	r.done++
	r.hasResults = true
}

// MarkFailed counts path as failed.
func (r *Reporter) MarkFailed(path string) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.failed.Insert(path)
	r.hasResults = true
}

// Forget stops counting path as failed.
func (r *Reporter) Forget(path string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failed.Delete(path)
}

// Start updates the status line until stop is called.
func (r *Reporter) Start(stats func() typedqueue.Stats) (stop func()) {
	stopped := make(chan struct{})
	go func() {
		for {
			select {
			case <-stopped:
				return
			case <-time.After(updateInterval):
				r.update(stats)
			}
		}
	}()

	// Sending, unlike closing, waits for an update in progress.
	return func() { stopped <- struct{}{} }
}

func (r *Reporter) update(stats func() typedqueue.Stats) {
	r.mu.Lock()
	defer r.mu.Unlock()

	s := stats()
	remaining := s.Ready + s.Processing + s.Delayed
	switch {
	case remaining > 0 && r.hasResults:
		r.console.ShowStatus(r.summaryLocked(remaining))
	case remaining == 0 && r.watching:
		if r.hasResults {
			log.Print(r.summaryLocked(0))
		}
		r.busySince = time.Now()
		r.done = 0
		r.hasResults = false
	}
}

// Finish lists the failed and remaining files and logs the final summary. It
// reports whether there were no such files.
func (r *Reporter) Finish(remaining []string) (allDone bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	// A file that failed but has been queued again counts only as remaining.
	for _, path := range remaining {
		r.failed.Delete(path)
	}
	for _, path := range slices.Sorted(r.failed.All()) {
		log.Printf("failed: %q", path)
	}
	for _, path := range slices.Sorted(slices.Values(remaining)) {
		log.Printf("remaining: %q", path)
	}

	allDone = r.failed.Len() == 0 && len(remaining) == 0
	nothingNew := r.watching && allDone && !r.hasResults
	if !nothingNew {
		log.Print(r.summaryLocked(len(remaining)))
	}
	return allDone
}

func (r *Reporter) summaryLocked(remaining int) string {
	elapsed := time.Since(r.busySince).Round(precision)
	return fmt.Sprintf("%d done, %d failed, %d remaining after %v",
		r.done, r.failed.Len(), remaining, elapsed)
}
