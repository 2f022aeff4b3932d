package kube_test

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"regexp"
	"testing"
	"testing/synctest"
	"time"
)

var update = flag.Bool("update", false, "write DIFFERENCES.md")

// A scenario is run with two libraries.
type scenario struct {
	does string                                 // describes what do does
	do   func(t *testing.T, lib library) string // returns what happened
	why  string                                 // why typedqueue behaves differently; empty if it does not
}

// A library creates queues, stores and informers.
type library struct {
	name string
	queueMakers
	objectMakers
}

// A chapter is a table of DIFFERENCES.md.
type chapter struct {
	title        string
	theirs, ours library
	scenarios    []scenario
}

func chapters() []chapter {
	ours := library{"typedqueue", ourQueues, ourObjects}
	clientGo := library{"client-go", clientGoQueues, clientGoObjects}
	ourPriority := library{name: "typedqueue", queueMakers: queueMakers{newQueue: newOurPriorityQueue}}
	controllerRuntime := library{name: "controller-runtime", queueMakers: queueMakers{newQueue: newTheirPriorityQueue}}
	return []chapter{
		{"Work queues", clientGo, ours, queueScenarios},
		{"Retries", clientGo, ours, retryScenarios},
		{"Metrics", clientGo, ours, metricsScenarios},
		{"Informers", clientGo, ours, informerScenarios},
		{"FIFO and DeltaFIFO", clientGo, ours, objectQueueScenarios},
		{"Stores", clientGo, ours, storeScenarios},
		{"Priority queues for controllers (`kube.NewQueue`)", controllerRuntime, ourPriority, priorityScenarios},
	}
}

// TestDifferences runs each scenario with typedqueue and with the library that it replaces, and
// checks that DIFFERENCES.md lists the differences. To update that file:
//
//	go test -run TestDifferences -update .
func TestDifferences(t *testing.T) {
	const file = "DIFFERENCES.md"
	var tables bytes.Buffer
	same := 0
	for _, c := range chapters() {
		same += c.write(t, &tables)
	}
	mod, err := os.ReadFile("newest.mod")
	if err != nil {
		t.Fatal(err)
	}
	versions := regexp.MustCompile(`(client-go|controller-runtime) v\S+`).FindAll(mod, 2)
	page := fmt.Appendf(nil, pageText, versions[0], versions[1], same, &tables)
	if *update {
		os.WriteFile(file, page, 0o666) // if this fails, the comparison below does too
	}
	if old, err := os.ReadFile(file); err != nil || !bytes.Equal(old, page) {
		t.Errorf("%s is out of date (%v): run this test with -update. It should say:\n%s", file, err, page)
	}
}

// write writes a row for each scenario with a difference. It returns the number of the others.
func (c chapter) write(t *testing.T, w *bytes.Buffer) (same int) {
	fmt.Fprintf(w, "\n## %s\n\n| What you do | %s | %s | Why |\n|---|---|---|---|\n", c.title, c.theirs.name, c.ours.name)
	for _, s := range c.scenarios {
		theirs, ours := s.run(t, c.theirs), s.run(t, c.ours)
		switch differs := theirs != ours; {
		case differs && s.why != "":
			fmt.Fprintf(w, "| %s | %s | %s | %s |\n", s.does, theirs, ours, s.why)
		case differs:
			t.Errorf("%s: %s: %s; %s: %s. Say why", s.does, c.theirs.name, theirs, c.ours.name, ours)
		case s.why != "":
			t.Errorf("%s: no difference: %s", s.does, ours)
		default:
			same++
		}
	}
	return same
}

func (s scenario) run(t *testing.T, lib library) (happened string) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Hour) }) // until all goroutines have ended
		happened = s.do(t, lib)
	})
	return happened
}

const pageText = `# Moving from client-go: what behaves differently

This page is written by a test. It does the same things with typedqueue and with %s or
%s, and records what happens. In %d other scenarios there is no difference.
%s`
