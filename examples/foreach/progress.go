package main

import (
	"fmt"
	"log"
	"slices"
	"sync"
	"time"

	"example.com/typedqueue"
)

// displayPrecision is how often progress is shown, and how times are rounded.
const displayPrecision = 100 * time.Millisecond

// A progress counts results and reports them to the user.
type progress struct {
	console  *console
	watching bool

	mu         sync.Mutex
	failed     typedqueue.Set[string] // discarded files that have not succeeded since
	busySince  time.Time              // when the queue was last idle
	done       int                    // successful runs since then
	hasResults bool                   // a file has succeeded or failed since then
}

func newProgress(cfg config, console *console) *progress {
	return &progress{
		console:   console,
		watching:  !cfg.once,
		failed:    typedqueue.SetOf[string](),
		busySince: time.Now(),
	}
}

func (p *progress) markDone(path string) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.failed.Delete(path)
	p.done++
	p.hasResults = true
}

func (p *progress) markFailed(path string) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.failed.Insert(path)
	p.hasResults = true
}

// forget stops counting path as failed.
func (p *progress) forget(path string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.failed.Delete(path)
}

// start updates the status line until stop is called. In watch mode, it
// also logs a summary each time the queue becomes idle.
func (p *progress) start(stats func() typedqueue.Stats) (stop func()) {
	stopped := make(chan struct{})
	go func() {
		for {
			select {
			case <-stopped:
				return
			case <-time.After(displayPrecision):
				p.update(stats)
			}
		}
	}()

	// Sending, unlike closing, waits for an update in progress.
	return func() { stopped <- struct{}{} }
}

func (p *progress) update(stats func() typedqueue.Stats) {
	p.mu.Lock()
	defer p.mu.Unlock()

	s := stats()
	remaining := s.Ready + s.Processing + s.Delayed
	switch {
	case remaining > 0 && p.hasResults:
		p.console.showStatus(p.summaryLocked(remaining))
	case remaining == 0 && p.watching:
		if p.hasResults {
			log.Print(p.summaryLocked(0))
		}
		p.busySince = time.Now()
		p.done = 0
		p.hasResults = false
	}
}

// finish lists the failed and remaining files and logs the final summary. It
// reports whether there were no such files.
func (p *progress) finish(remaining []string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	// A file that failed but has been queued again counts only as remaining.
	for _, path := range remaining {
		p.failed.Delete(path)
	}
	for _, path := range slices.Sorted(p.failed.All()) {
		log.Printf("failed: %q", path)
	}
	for _, path := range slices.Sorted(slices.Values(remaining)) {
		log.Printf("remaining: %q", path)
	}

	allDone := p.failed.Len() == 0 && len(remaining) == 0
	nothingNew := p.watching && allDone && !p.hasResults
	if !nothingNew {
		log.Print(p.summaryLocked(len(remaining)))
	}
	return allDone
}

func (p *progress) summaryLocked(remaining int) string {
	elapsed := time.Since(p.busySince).Round(displayPrecision)
	return fmt.Sprintf("%d done, %d failed, %d remaining after %v",
		p.done, p.failed.Len(), remaining, elapsed)
}
