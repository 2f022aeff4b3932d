package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"
)

// A record holds the latest results of a suite.
type record struct {
	Version    string  // of the module that contains the tests
	Baseline   *result `json:",omitempty"`
	Typedqueue *result `json:",omitempty"`

	// Mutants holds the number of packages that detected each mutant.
	Mutants map[string]int `json:",omitempty"`
}

// A result summarizes a run of a suite with one implementation of the queues.
type result struct {
	Date     time.Time
	Go       string // toolchain version
	Packages int    // number of packages that have tests
	Tests    int    // number of top-level tests that were not skipped

	// TestsHash is a hash of the tests' names. A baseline without one can be
	// compared only by its numbers of tests and packages.
	TestsHash string `json:",omitempty"`

	Failed []testID       `json:",omitempty"` // failed in every attempt
	Flaky  map[testID]int `json:",omitempty"` // the later attempt in which each passed
	Queues queueCounts    `json:",omitzero"`
}

// queueCounts is the output of "tryout -report".
type queueCounts struct {
	Replaced    int
	Exercised   int
	CustomClock int
	CustomQueue int
	Informers   int
}

// Passed returns the number of tests that passed in some attempt.
func (r *result) Passed() int {
	failedTests := slices.DeleteFunc(slices.Clone(r.Failed), testID.isMain)
	return r.Tests - len(failedTests)
}

// SameTests reports whether both runs consisted of the same tests.
func (rec record) SameTests() bool {
	a, b := rec.Baseline, rec.Typedqueue
	if a.TestsHash != "" {
		return a.TestsHash == b.TestsHash
	}
	return a.Tests == b.Tests && a.Packages == b.Packages
}

// check returns an error if the two runs differ without an explanation. So that
// a broken environment cannot pass, a failure in the baseline is an error too.
func (rec record) check() error {
	var errs []error
	if !rec.SameTests() {
		errs = append(errs, fmt.Errorf("different tests ran: %d with client-go, %d with typedqueue",
			rec.Baseline.Tests, rec.Typedqueue.Tests))
	}
	for _, id := range rec.Baseline.Failed {
		errs = append(errs, fmt.Errorf("%s fails with client-go", id))
	}
	for _, id := range rec.Typedqueue.Failed {
		if _, known := knownFailures[id]; !known {
			errs = append(errs, fmt.Errorf("%s fails with typedqueue", id))
		}
	}
	return errors.Join(errs...)
}

func recordFile(suiteName string) string {
	return filepath.Join(resultsDir, suiteName+".json")
}

// readRecord returns a suite's record, which is zero if it has never been run.
func readRecord(suiteName string) (record, error) {
	var rec record
	err := readJSON(recordFile(suiteName), &rec)
	if errors.Is(err, os.ErrNotExist) {
		return record{}, nil
	}
	return rec, err
}

func writeRecord(suiteName string, rec record) error {
	data, err := json.MarshalIndent(rec, "", "\t")
	if err != nil {
		return err
	}
	return os.WriteFile(recordFile(suiteName), append(data, '\n'), 0o666)
}

func readJSON(file string, v any) error {
	data, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(data, v); err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	return nil
}
