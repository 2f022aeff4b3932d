package main

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"path"
	"runtime"
	"slices"
	"strings"
	"time"
)

// A testID identifies a top-level test, as in "net/http.TestServe".
type testID string

// testMain is the name under which a package fails if none of its tests does,
// for example because of a leak check at exit. It does not count as a test.
const testMain = "TestMain"

func newTestID(pkg, name string) testID { return testID(pkg + "." + name) }

func (id testID) name() string { return strings.TrimPrefix(path.Ext(string(id)), ".") }
func (id testID) pkg() string  { return strings.TrimSuffix(string(id), "."+id.name()) }
func (id testID) isMain() bool { return id.name() == testMain }

// packagesOf returns the distinct packages of the given tests, sorted.
func packagesOf(ids []testID) []string {
	var packages []string
	for _, id := range ids {
		packages = append(packages, id.pkg())
	}
	slices.Sort(packages)
	return slices.Compact(packages)
}

// An event is a line of the output of "go test -json".
type event struct {
	Action      string
	Package     string
	Test        string
	FailedBuild string
}

// A tally accumulates the outcomes of tests over several attempts.
type tally struct {
	// passedIn holds every test that was started and not skipped, with the
	// first attempt in which it passed, or notPassed.
	passedIn map[testID]int
}

const notPassed = 0

func newTally() *tally {
	return &tally{passedIn: make(map[testID]int)}
}

// read adds the events of one attempt. It returns an error unless wantPackages
// packages were built and run.
func (t *tally) read(r io.Reader, attempt, wantPackages int) error {
	finished := 0
	unpassed := make(map[string]int) // number of running or failed tests, by package

	for decoder := json.NewDecoder(r); decoder.More(); {
		var e event
		if err := decoder.Decode(&e); err != nil {
			return err
		}

		switch {
		case e.FailedBuild != "":
			return fmt.Errorf("%s does not compile", e.FailedBuild)
		case strings.Contains(e.Test, "/"):
			// A subtest's failure is also its parent's.
		case e.Test != "":
			id := newTestID(e.Package, e.Test)
			switch e.Action {
			case "run":
				unpassed[e.Package]++
				t.start(id)
			case "pass":
				unpassed[e.Package]--
				t.pass(id, attempt)
			case "skip":
				unpassed[e.Package]--
				delete(t.passedIn, id)
			}
		case e.Action == "pass" || e.Action == "skip":
			finished++
			t.pass(newTestID(e.Package, testMain), attempt)
		case e.Action == "fail":
			finished++
			if unpassed[e.Package] == 0 {
				t.start(newTestID(e.Package, testMain))
			}
		}
	}

	if finished != wantPackages {
		return fmt.Errorf("%d of %d packages finished", finished, wantPackages)
	}
	return nil
}

// start records a test, which counts as failed until it passes. That covers
// tests that time out, for which there is no further event.
func (t *tally) start(id testID) {
	if _, ok := t.passedIn[id]; !ok {
		t.passedIn[id] = notPassed
	}
}

// pass records that a started test has passed.
func (t *tally) pass(id testID, attempt int) {
	if previous, ok := t.passedIn[id]; ok && previous == notPassed {
		t.passedIn[id] = attempt
	}
}

// tests returns all the tests, sorted.
func (t *tally) tests() []testID {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(t.passedIn)), testID.isMain)
}

// failed returns the tests that have not passed in any attempt, sorted.
func (t *tally) failed() []testID {
	var ids []testID
	for id, attempt := range t.passedIn {
		if attempt == notPassed {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// result summarizes t.
func (t *tally) result() *result {
	flaky := maps.Clone(t.passedIn)
	maps.DeleteFunc(flaky, func(_ testID, attempt int) bool { return attempt <= 1 })

	tests := t.tests()
	return &result{
		Date:      time.Now().UTC().Truncate(time.Second),
		Go:        runtime.Version(),
		Packages:  len(packagesOf(tests)),
		Tests:     len(tests),
		TestsHash: fmt.Sprintf("%x", sha256.Sum256(fmt.Append(nil, tests))),
		Failed:    t.failed(),
		Flaky:     flaky,
	}
}
