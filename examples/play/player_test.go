package main

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
)

// startPlayer returns a player that plays until the test ends.
func startPlayer(t *testing.T) *player {
	p := newPlayer()
	go p.run(t.Context())
	return p
}

func interveneAll(p *player, ops ...operation) {
	for _, op := range ops {
		p.intervene(op)
	}
}

// captions returns the text of p's events, oldest first.
func captions(p *player) []string {
	var texts []string
	for _, e := range slices.Backward(p.view().Events) {
		texts = append(texts, e.Text)
	}
	return texts
}

func checkCaption(t *testing.T, p *player, want string) {
	t.Helper()
	got := captions(p)
	if len(got) == 0 || !strings.Contains(got[len(got)-1], want) {
		t.Errorf("captions = %q, want the last to contain %q", got, want)
	}
}

func TestScenariosExplainEachStep(t *testing.T) {
	transcripts := map[string][]string{
		"Deduplication": {
			"Item a is added and becomes ready.",
			"Item b is added and becomes ready.",
			"Item a is added but is already queued. It keeps its position.",
			"Item a is added but is already queued. It keeps its position.",
			"Worker 1 gets item a, which moves from dirty to processing.",
			"Worker 2 gets item b, which moves from dirty to processing.",
			"Worker 1 is done with item a. It is not dirty, so it leaves the queue.",
			"Worker 2 is done with item b. It is not dirty, so it leaves the queue.",
		},
		"Late change": {
			"Item a is added and becomes ready.",
			"Worker 1 gets item a, which moves from dirty to processing.",
			"Item a is added while it is processing. It is marked dirty, but is not ready until Done.",
			"Item a is added again. It is already dirty, so nothing changes.",
			"Worker 1 is done with item a. It is dirty, so it becomes ready again.",
			"Worker 2 gets item a, which moves from dirty to processing.",
			"Worker 2 is done with item a. It is not dirty, so it leaves the queue.",
		},
		"Backoff": {
			"Item a is added and becomes ready.",
			"Worker 1 gets item a, which moves from dirty to processing.",
			"Worker 1 fails. Item a backs off for 4s.",
			"Item a is added during its backoff. The retry covers this change too.",
			"Item a is due and becomes ready.",
			"Worker 1 gets item a, which moves from dirty to processing.",
			"Worker 1 fails. Item a backs off for 8s.",
			"Item a is due and becomes ready.",
			"Worker 1 gets item a, which moves from dirty to processing.",
			"Worker 1 is done with item a. It is not dirty, so it leaves the queue.",
		},
		"Shutdown": {
			"Item a is added and becomes ready.",
			"Item b is added and becomes ready.",
			"Worker 1 gets item a, which moves from dirty to processing.",
			"The program is stopping. Workers finish their items and take no more.",
			"Worker 1 is done with item a. It is not dirty, so it leaves the queue.",
			"Drain shuts the queue down and returns what remains: b.",
			"Item c is rejected because the queue has shut down.",
		},
	}
	for _, s := range scenarios {
		t.Run(s.Name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := startPlayer(t)
				p.load(s)
				time.Sleep(time.Minute)

				want := append([]string{s.intro}, transcripts[s.Name]...)
				if diff := cmp.Diff(want, captions(p)); diff != "" {
					t.Errorf("captions mismatch (-want +got):\n%s", diff)
				}
			})
		})
	}
}

func TestCaptionReflectsStateOfItem(t *testing.T) {
	tests := []struct {
		ops  []operation
		want string
	}{
		{ops: []operation{addAfter("a"), add("a")}, want: "becomes ready"},
		{ops: []operation{addAfter("a"), addAfter("a")}, want: "already scheduled"},
		{ops: []operation{addAfter("a"), add("a"), get(1), done(1)}, want: "still scheduled"},
		{ops: []operation{add("a"), get(1), fail(1), addAfter("a")}, want: "to be added in 5s"},
		{ops: []operation{fail(3)}, want: "Worker 3 is idle"},
		{ops: []operation{drain}, want: "No work remains"},
		{ops: []operation{drain, addAfter("a")}, want: "rejected"},
	}
	for _, tt := range tests {
		synctest.Test(t, func(t *testing.T) {
			p := newPlayer()
			interveneAll(p, tt.ops...)
			checkCaption(t, p, tt.want)
		})
	}
}

func TestStepPausesWorkersButNotTimers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := startPlayer(t)
		p.pauseAndStep()
		checkCaption(t, p, "No item is ready")

		interveneAll(p, add("a"), addAfter("a"))
		p.pauseAndStep()
		time.Sleep(time.Minute)
		checkCaption(t, p, "Item a is due while it is processing")

		p.togglePause()
		time.Sleep(time.Minute)
		checkCaption(t, p, "leaves the queue")
	})
}

func TestStopDrainsQueueAndResetReplacesIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := startPlayer(t)
		interveneAll(p, add("a"), add("b"), get(1), stop)
		time.Sleep(time.Minute)
		checkCaption(t, p, "returns what remains: b.")

		p.reset()
		p.intervene(add("a"))
		checkCaption(t, p, "becomes ready")
	})
}

func TestUserOperationEndsScenario(t *testing.T) {
	p := newPlayer()
	p.load(scenarios[0])
	p.intervene(add("d"))
	p.pauseAndStep()
	checkCaption(t, p, "Worker 1 gets item d")
}
