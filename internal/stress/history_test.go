package stress

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"
)

// This file states the work queue's guarantees for one item, as its callers see them:
//
//   - Attempts do not overlap.
//   - Each attempt has a request of its own that is due, so none is early or extra.
//   - Each request is served by a later attempt, so none is lost.
//
// A caller cannot see which requests have collapsed, so the queue gets the benefit of
// the doubt. A request that has collapsed may later excuse an early attempt on its
// item, or a lost deadline. The tests rely on having many other items.

// A request is a call that asks for an attempt.
type request struct {
	method             string
	at                 time.Duration // when it was made
	minDelay, maxDelay time.Duration // these differ only for a backoff
	served             bool          // it needs no further attempt
}

func (req request) isDelayed() bool                  { return req.minDelay > 0 }
func (req request) mayBeDue(now time.Duration) bool  { return now >= req.at+req.minDelay }
func (req request) mustBeDue(now time.Duration) bool { return now >= req.at+req.maxDelay }

func (req request) String() string {
	return fmt.Sprintf("%s at %v (due from %v to %v)", req.method, req.at, req.at+req.minDelay, req.at+req.maxDelay)
}

// A history is what the program has seen of one item.
type history struct {
	mu         sync.Mutex
	requests   []request
	attempts   int
	processing bool
}

func (h *history) record(req request) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.requests = append(h.requests, req)
}

// startAttempt records an attempt, or returns an error if none may start now.
func (h *history) startAttempt(now time.Duration) error {
	h.mu.Lock()
	defer h.mu.Unlock()

	if h.processing {
		return errors.New("two workers have the item, want one at most")
	}
	h.processing = true

	h.attempts++
	if due := h.countDueLocked(now); h.attempts > due {
		return fmt.Errorf("an attempt is early or extra: got %d, want at most %d for the requests %v", h.attempts, due, h.requests)
	}
	h.markServedLocked(now)

	// If each request has had its own attempt, the queue holds none of them. Forget
	// them, so that an old deadline does not excuse the loss of a new one.
	if h.attempts == len(h.requests) {
		h.requests, h.attempts = nil, 0
	}
	return nil
}

// countDueLocked returns the number of requests that may have caused an attempt by now.
func (h *history) countDueLocked(now time.Duration) int {
	due := 0
	for _, req := range h.requests {
		if req.mayBeDue(now) {
			due++
		}
	}
	return due
}

// markServedLocked marks the requests that an attempt serves if it starts now. It serves
// every Add. The queue keeps only an item's earliest deadline, so once that has passed,
// it serves all the delayed requests too.
func (h *history) markServedLocked(now time.Duration) {
	deadlinePassed := slices.ContainsFunc(h.requests, func(req request) bool {
		return req.isDelayed() && req.mayBeDue(now)
	})
	for i, req := range h.requests {
		if !req.isDelayed() || deadlinePassed {
			h.requests[i].served = true
		}
	}
}

func (h *history) endAttempt() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.processing = false
}

func (h *history) isProcessing() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.processing
}

// unserved returns a request that is due by the given time and still needs an attempt.
func (h *history) unserved(by time.Duration) (req request, ok bool) {
	h.mu.Lock()
	defer h.mu.Unlock()

	for _, req := range h.requests {
		if !req.served && req.mustBeDue(by) {
			return req, true
		}
	}
	return request{}, false
}
