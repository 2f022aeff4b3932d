package main

import (
	_ "embed"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"text/template"
	"time"
)

// A record is the last result of a suite.
type record struct {
	Date     time.Time
	Version  string // of the module with the tests
	Go       string // the version of Go
	Packages int    // how many packages have tests
	Tests    int    // how many were not skipped

	Original, Typedqueue int            // how many tests have passed with client-go's queues, and with typedqueue
	Unsteady             []outcome      `json:",omitempty"` // the tests that have not passed at once with both
	Made                 map[string]int // "informers by typedqueue": how many tests have used
	Noticed              map[string]int `json:",omitempty"` // in how many packages tests notice a fault
}

// An outcome says in which attempt a test has passed with each queue, or 0.
type outcome struct {
	Test                 string
	Original, Typedqueue int
}

const recordsFile = "results.json"

// readRecords returns the last results, by the names of the suites.
func readRecords() (map[string]*record, error) {
	records := make(map[string]*record)
	content, err := os.ReadFile(recordsFile)
	if errors.Is(err, fs.ErrNotExist) {
		return records, nil
	} else if err != nil {
		return nil, err
	}
	return records, json.Unmarshal(content, &records)
}

//go:embed page.md
var page string

// writePage writes the results to their file, and CONFORMANCE.md.
func writePage(records map[string]*record) error {
	content, err := json.MarshalIndent(records, "", "\t")
	if err != nil {
		return err
	}
	if err := os.WriteFile(recordsFile, append(content, '\n'), 0o666); err != nil {
		return err
	}
	tmpl, err := template.New("").Funcs(template.FuncMap{
		"record": func(s suite) *record { return records[s.Name] },
		"reason": func(test string) string { return reasons[test] },
		"attempt": func(attempt int) string {
			return [...]string{"fails", "passes", "passes in attempt 2", "passes in attempt 3"}[attempt]
		},
	}).Parse(page)
	if err != nil {
		return err
	}
	file, err := os.Create("CONFORMANCE.md")
	if err != nil {
		return err
	}
	defer file.Close()
	return tmpl.Execute(file, map[string]any{"Suites": suites, "Faults": faults})
}
