package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
)

const (
	resultsFile = "results.json"
	pageFile    = repoRoot + "/docs/conformance.md"
)

// A record describes the latest run of a suite.
type record struct {
	Version  string // of the module that contains the tests
	Commit   string // of this repository
	Baseline int    // number of tests with client-go, all of which passed
	result          // with typedqueue
}

// A result sums up the top-level tests of one or more packages.
type result struct {
	Passed int
	Failed []string       `json:",omitempty"`
	Flaky  []string       `json:",omitempty"` // passed, but not in the first attempt
	Queues map[string]int // how often the shims logged each event

	Mutated  int            `json:",omitempty"` // packages that ran with the mutants
	Detected map[string]int `json:",omitempty"` // how many of them failed, by mutant
}

func (r *result) add(other result) {
	r.Passed += other.Passed
	r.Failed = append(r.Failed, other.Failed...)
	r.Flaky = append(r.Flaky, other.Flaky...)
	r.Queues = addCounts(r.Queues, other.Queues)
	r.Mutated += other.Mutated
	r.Detected = addCounts(r.Detected, other.Detected)

	slices.Sort(r.Failed)
	slices.Sort(r.Flaky)
}

func addCounts(sum, counts map[string]int) map[string]int {
	if sum == nil {
		sum = make(map[string]int)
	}
	for key, n := range counts {
		sum[key] += n
	}
	return sum
}

// check returns an error if rec differs from its baseline without an explanation.
func (rec record) check() error {
	var errs []error
	if n := rec.Passed + len(rec.Failed); n != rec.Baseline {
		errs = append(errs, fmt.Errorf("%d tests ran with typedqueue, but %d with client-go", n, rec.Baseline))
	}
	for _, test := range rec.Failed {
		dot := strings.LastIndex(test, ".")
		if pkg, name := test[:dot], test[dot+1:]; knownFailures[pkg] != name {
			errs = append(errs, fmt.Errorf("%s fails with typedqueue", test))
		}
	}
	return errors.Join(errs...)
}

// readRecords returns the record of each suite, by name.
func readRecords() (map[string]record, error) {
	data, err := os.ReadFile(resultsFile)
	if err != nil {
		return nil, err
	}
	var records map[string]record
	err = json.Unmarshal(data, &records)
	return records, err
}

// generated matches the tables on the page and the comments around them.
var generated = regexp.MustCompile(`(?s)(<!-- Generated.*?-->\n).*(<!-- End)`)

// writeRecords saves records and updates the page.
func writeRecords(records map[string]record) error {
	data, err := json.MarshalIndent(records, "", "\t")
	if err != nil {
		return err
	}
	if err := os.WriteFile(resultsFile, append(data, '\n'), 0o666); err != nil {
		return err
	}

	page, err := os.ReadFile(pageFile)
	if err != nil {
		return err
	}
	page = generated.ReplaceAll(page, []byte("${1}"+tables(records)+"${2}"))
	return os.WriteFile(pageFile, page, 0o666)
}

const testsHeader = `
| Suite | Version | Pass with client-go | Pass with typedqueue | Of which on a retry |
|---|---|--:|--:|--:|
`

const queuesHeader = `
| Suite | Work queues replaced | Of which delivered items | Not replaced | Informer queues replaced | Packages that detect each mutant |
|---|--:|--:|--:|--:|---|
`

// tables formats records as Markdown.
func tables(records map[string]record) string {
	tests, queues := testsHeader, queuesHeader
	for _, s := range suites {
		rec, ok := records[s.name]
		if !ok {
			continue
		}
		tests += fmt.Sprintf("| %s | %s | %d | %d | %d |\n",
			s.name, rec.Version, rec.Baseline, rec.Passed, len(rec.Flaky))

		q := rec.Queues
		notReplaced := q["custom-clock"] + q["custom-queue"]
		queues += fmt.Sprintf("| %s | %d | %d | %d | %d | %s |\n",
			s.name, q["replaced"], q["exercised"], notReplaced, q["informer"], rec.detections())
	}
	return tests + queues + "\n"
}

func (r result) detections() string {
	if r.Mutated == 0 {
		return "not run"
	}
	var parts []string
	for _, m := range mutants {
		parts = append(parts, fmt.Sprintf("%s: %d of %d", m.name, r.Detected[m.name], r.Mutated))
	}
	return strings.Join(parts, ", ")
}
