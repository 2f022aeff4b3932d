package main

import (
	"bytes"
	"encoding/json"
	"io"
	"os"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
)

// encodeEvents returns events as go test would print them for package p.
func encodeEvents(t *testing.T, events []event) io.Reader {
	t.Helper()
	var buf bytes.Buffer
	for _, e := range events {
		e.Package = "p"
		if err := json.NewEncoder(&buf).Encode(e); err != nil {
			t.Fatal(err)
		}
	}
	return &buf
}

func TestTallySummarizesAttempts(t *testing.T) {
	var (
		run         = event{Action: "run", Test: "TestA"}
		pass        = event{Action: "pass", Test: "TestA"}
		fail        = event{Action: "fail", Test: "TestA"}
		skip        = event{Action: "skip", Test: "TestA"}
		runSubtest  = event{Action: "run", Test: "TestA/sub"}
		passPackage = event{Action: "pass"}
		failPackage = event{Action: "fail"}
	)
	tests := []struct {
		name     string
		attempts [][]event
		want     result
	}{
		{
			name:     "subtests do not count",
			attempts: [][]event{{run, runSubtest, pass, passPackage}},
			want:     result{Tests: 1},
		},
		{
			name:     "skipped tests do not count",
			attempts: [][]event{{run, skip, passPackage}},
		},
		{
			name:     "timeout",
			attempts: [][]event{{run, failPackage}},
			want:     result{Tests: 1, Failed: []testID{"p.TestA"}},
		},
		{
			name:     "failure outside any test",
			attempts: [][]event{{run, pass, failPackage}},
			want:     result{Tests: 1, Failed: []testID{"p.TestMain"}},
		},
		{
			name:     "flaky test",
			attempts: [][]event{{run, fail, failPackage}, {run, pass, passPackage}},
			want:     result{Tests: 1, Flaky: map[testID]int{"p.TestA": 2}},
		},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			tally := newTally()
			for i, events := range test.attempts {
				if err := tally.read(encodeEvents(t, events), i+1, 1); err != nil {
					t.Fatal(err)
				}
			}

			ignore := cmpopts.IgnoreFields(result{}, "Date", "Go", "Packages", "TestsHash")
			if diff := cmp.Diff(test.want, *tally.result(), ignore, cmpopts.EquateEmpty()); diff != "" {
				t.Errorf("result mismatch (-want +got):\n%s", diff)
			}
		})
	}
}

func TestTallyRejectsIncompleteRuns(t *testing.T) {
	for name, events := range map[string][]event{
		"no output":     nil,
		"truncated":     {{Action: "run", Test: "TestA"}},
		"build failure": {{Action: "fail", FailedBuild: "p"}},
	} {
		if err := newTally().read(encodeEvents(t, events), 1, 1); err == nil {
			t.Errorf("%s: read() = nil, want an error", name)
		}
	}
}

func TestCheckRejectsUnexplainedDifferences(t *testing.T) {
	known := []testID{"k8s.io/client-go/util/workqueue.TestRateLimitingQueue"}
	unknown := []testID{"p.TestA"}
	tests := []struct {
		name       string
		baseline   result
		typedqueue result
		wantErr    bool
	}{
		{name: "same number", baseline: result{Tests: 2}, typedqueue: result{Tests: 2, TestsHash: "a"}},
		{name: "fewer tests", baseline: result{Tests: 2}, typedqueue: result{Tests: 1}, wantErr: true},
		{
			name:       "other names",
			baseline:   result{TestsHash: "a"},
			typedqueue: result{TestsHash: "b"},
			wantErr:    true,
		},
		{name: "known failure", typedqueue: result{Failed: known}},
		{name: "unknown failure", typedqueue: result{Failed: unknown}, wantErr: true},
		{name: "broken baseline", baseline: result{Failed: unknown}, wantErr: true},
	}
	for _, test := range tests {
		rec := record{Baseline: &test.baseline, Typedqueue: &test.typedqueue}
		if err := rec.check(); (err != nil) != test.wantErr {
			t.Errorf("%s: check() = %v, want error: %t", test.name, err, test.wantErr)
		}
	}
}

func TestTotalCountsOnlySuitesThatExerciseWorkQueues(t *testing.T) {
	var p page
	p.add("exercised", record{
		Baseline:   &result{Tests: 3},
		Typedqueue: &result{Tests: 3, Failed: []testID{"p.TestA"}, Queues: queueCounts{Exercised: 1}},
	})
	p.add("only created", record{
		Baseline:   &result{Tests: 10},
		Typedqueue: &result{Tests: 10, Queues: queueCounts{Replaced: 1, Informers: 1}},
	})
	p.add("not run", record{Baseline: &result{Tests: 100}})

	if p.Passed != 2 || p.Tests != 3 {
		t.Errorf("total = %d of %d, want 2 of 3", p.Passed, p.Tests)
	}
}

func TestPageIsUpToDate(t *testing.T) {
	want, err := renderPage()
	if err != nil {
		t.Fatal(err)
	}
	got, err := os.ReadFile(pageFile)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, string(got)); diff != "" {
		t.Errorf("%s is stale; run \"go run . -page\" (-want +got):\n%s", pageFile, diff)
	}
}

func TestMutantsBreakTheQueueOnlyWhenSelected(t *testing.T) {
	dir := t.TempDir()
	if err := writeMutatedCopy(dir); err != nil {
		t.Fatal(err)
	}
	if err := os.CopyFS(dir, os.DirFS("testdata")); err != nil {
		t.Fatal(err)
	}
	probe := func(mutantName string) error {
		t.Setenv("TYPEDQUEUE_MUTANT", mutantName)
		_, err := goOutput(t.Context(), dir, "test", "-vet=off")
		return err
	}

	if err := probe("none"); err != nil {
		t.Fatalf("with no mutant selected: %v", err)
	}
	for _, m := range mutants {
		if err := probe(m.Name); err == nil {
			t.Errorf("the probe passed with mutant %s, want a failure", m.Name)
		}
	}
}

func TestModulesProvideSuiteDependencies(t *testing.T) {
	if testing.Short() {
		t.Skip("downloads Kubernetes and the other projects")
	}
	for _, s := range suites {
		args := append([]string{"list", "-test", "-deps"}, s.importPaths()...)
		if _, err := goOutput(t.Context(), s.dir, args...); err != nil {
			t.Errorf("%s: %v", s.name, err)
		}
	}
}
