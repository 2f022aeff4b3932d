// Package mutants tests the properties of the root package. It plants each bug of
// bugs_test.go in a copy of the module, and requires a property to catch it.
package mutants

import (
	"flag"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"example.com/typedqueue/test/internal/scratch"
)

const root = "../.."

var runProperties = flag.Bool("mutants", false, "run each bug's property, which takes minutes")

func TestPropertiesCatchBugs(t *testing.T) {
	if !*runProperties {
		t.Skip("make mutants runs this test")
	}
	for _, b := range bugs {
		t.Run(b.description, func(t *testing.T) {
			t.Parallel()
			dir := scratch.Copy(t, root)
			if got, output := b.property.run(dir); got != passed {
				t.Fatalf("without the bug, %s %s, want it to pass:\n%s", b.property.name, got, output)
			}
			b.plant(t, dir)
			if got, output := b.property.run(dir); got != failed {
				t.Fatalf("with the bug, %s %s, want it to fail:\n%s", b.property.name, got, output)
			}
		})
	}
}

// A change to the code or to its tests must keep the list of bugs up to date.
func TestBugsApplyAndTheirPropertiesExist(t *testing.T) {
	for _, b := range bugs {
		t.Run(b.description, func(t *testing.T) {
			t.Parallel()
			b.plant(t, scratch.Copy(t, root))
			if !slices.Contains(propertiesIn(t, b.property.pkg+"/*_test.go"), b.property.function()) {
				t.Errorf("package %s has no %s", b.property.pkg, b.property.function())
			}
		})
	}
}

// Each guarantee of the README has a bug. So has each of the root's properties for sizes
// and interleavings, which are easily mistaken for repetitions of other tests.
func TestKeyPropertiesHaveBugs(t *testing.T) {
	properties := slices.Concat(
		find(t, filepath.Join(root, "README.md"), `\[(TestProperty\w+)\]`),
		propertiesIn(t, "model*_test.go"),
		propertiesIn(t, "internal/sizes/*_test.go"),
		propertiesIn(t, "internal/races/atomic_test.go"),
		propertiesIn(t, "internal/races/datarace_test.go"),
		propertiesIn(t, "internal/races/leaks_test.go"),
	)
	for _, name := range properties {
		if !slices.ContainsFunc(bugs, func(b bug) bool { return b.property.function() == name }) {
			t.Errorf("no bug is listed for %s", name)
		}
	}
}

// A bug is a change to one file of the root package.
type bug struct {
	description    string
	file           string
	correct, wrong string
	property       property // which must catch it
}

// plant puts b into the copy dir, which must still compile.
func (b bug) plant(t *testing.T, dir string) {
	t.Helper()
	scratch.Replace(t, filepath.Join(dir, b.file), b.correct, b.wrong)
	if output, err := scratch.Command(dir, "go build .").CombinedOutput(); err != nil {
		t.Fatalf("the bug does not compile: %v\n%s", err, output)
	}
}

// A property is a test or a subtest.
type property struct {
	pkg, name string
	race      bool // it needs the race detector
}

// function returns the name of p's test function.
func (p property) function() string {
	function, _, _ := strings.Cut(p.name, "/")
	return function
}

// A verdict is how the run of a property has ended.
type verdict string

const (
	passed verdict = "passes"
	failed verdict = "fails"
	broken verdict = "does not run to its end"
)

// notCounterexample matches the failures that say nothing about the property. A test of
// internal/races fails too if its second binary does not build, times out or is killed.
var notCounterexample = regexp.MustCompile(`test timed out|lack a stand-in|signal: killed|\[rapid\] only generated`)

// run runs p, and no other test, in the copy dir.
func (p property) run(dir string) (verdict, string) {
	pattern := "^" + strings.ReplaceAll(p.name, "/", "$/^") + "$"
	command := fmt.Sprintf("go test %s -run '%s' -race=%t -v -vet=off -timeout=3m -rapid.shrinktime=0", p.pkg, pattern, p.race)
	data, err := scratch.Command(dir, command).CombinedOutput()
	output := string(data)

	switch {
	case err == nil && strings.Contains(output, "--- PASS: "+p.name+" "):
		return passed, output
	case strings.Contains(output, "--- FAIL: "+p.name+" ") && !notCounterexample.MatchString(output):
		return failed, output
	}
	return broken, output
}

// propertiesIn returns the names of the properties in the files that match pattern.
func propertiesIn(t *testing.T, pattern string) []string {
	t.Helper()
	return find(t, filepath.Join(root, pattern), `(?m)^func (TestProperty\w+)\(`)
}

// find returns the first group of each match of expr in the files that match pattern.
// There must be at least one.
func find(t *testing.T, pattern, expr string) []string {
	t.Helper()
	files, err := filepath.Glob(pattern)
	if err != nil {
		t.Fatal(err)
	}

	var groups []string
	for _, file := range files {
		for _, match := range regexp.MustCompile(expr).FindAllStringSubmatch(scratch.ReadFile(t, file), -1) {
			groups = append(groups, match[1])
		}
	}
	if len(groups) == 0 {
		t.Fatalf("no match for %q in %s", expr, pattern)
	}
	return groups
}
