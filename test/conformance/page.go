package main

import (
	_ "embed"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"text/template"
)

//go:embed page.md.tmpl
var pageSource string

var pageTemplate = template.Must(template.New("page").Parse(pageSource))

// A page is the data for pageTemplate.
type page struct {
	// These totals cover the suites that exercised typedqueue's work queues.
	NumSuites      int
	Tests          int
	Passed         int
	BaselinePassed int

	Suites        []suiteRow
	MutatedSuites []suiteRow
	NotRun        []string
	Failures      []failureRow
	Mutants       []mutant
}

// A suiteRow describes a suite that has been run.
type suiteRow struct {
	record
	Name    string
	Counted bool // whether it is part of the totals
}

// A failureRow describes a test that failed at least once.
type failureRow struct {
	Test       testID
	Baseline   string
	Typedqueue string
	Reason     string
}

// add adds a suite's results to p.
func (p *page) add(name string, rec record) {
	if rec.Typedqueue == nil {
		p.NotRun = append(p.NotRun, name)
		return
	}

	row := suiteRow{record: rec, Name: name, Counted: rec.Typedqueue.Queues.Exercised > 0}
	p.Suites = append(p.Suites, row)
	if len(rec.Mutants) > 0 {
		p.MutatedSuites = append(p.MutatedSuites, row)
	}
	if row.Counted {
		p.NumSuites++
		p.Tests += rec.Baseline.Tests
		p.Passed += rec.Typedqueue.Passed()
		p.BaselinePassed += rec.Baseline.Passed()
	}

	var ids []testID
	for _, r := range []*result{rec.Baseline, rec.Typedqueue} {
		ids = append(ids, r.Failed...)
		ids = slices.AppendSeq(ids, maps.Keys(r.Flaky))
	}
	slices.Sort(ids)
	for _, id := range slices.Compact(ids) {
		p.Failures = append(p.Failures, failureRow{
			Test:       id,
			Baseline:   describeOutcome(rec.Baseline, id),
			Typedqueue: describeOutcome(rec.Typedqueue, id),
			Reason:     knownFailures[id].reason,
		})
	}
}

func describeOutcome(r *result, id testID) string {
	if slices.Contains(r.Failed, id) {
		return "fails"
	}
	if attempt, ok := r.Flaky[id]; ok {
		return fmt.Sprintf("passes on attempt %d", attempt)
	}
	return "passes"
}

// renderPage returns the page for the recorded results.
func renderPage() (string, error) {
	p := page{Mutants: mutants}
	for _, s := range suites {
		rec, err := readRecord(s.name)
		if err != nil {
			return "", err
		}
		p.add(s.name, rec)
	}

	var text strings.Builder
	err := pageTemplate.Execute(&text, p)
	return text.String(), err
}

func writePage() error {
	text, err := renderPage()
	if err != nil {
		return err
	}
	return os.WriteFile(pageFile, []byte(text), 0o666)
}
