// Conformance runs the tests of Kubernetes with typedqueue in place of
// client-go's queues, and again with deliberate bugs in typedqueue. It must be
// run in its own directory, one instance at a time:
//
//	go run . [flags] [suite...]
//
// With no arguments it runs every suite. After each, it updates results.json and
// the tables in docs/conformance.md. It fails unless the tests that pass with
// client-go also pass with typedqueue, apart from knownFailures.
package main

import (
	"errors"
	"flag"
	"fmt"
	"log"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"
)

const repoRoot = "../.."

var (
	newBaseline = flag.Bool("baseline", false,
		"run the tests with client-go even if that result is on record")
	withMutants = flag.Bool("mutants", true, "also run the tests with each mutant")
	parallel    = flag.Int("p", 4, "test `n` packages at a time; most of them mainly sleep")
)

func main() {
	log.SetFlags(log.Ltime)
	flag.Parse()

	if err := run(flag.Args()); err != nil {
		log.Fatal(err)
	}
}

// run runs the named suites, or all of them if names is empty. One suite's
// failure does not keep the others from running.
func run(names []string) error {
	var selected []suite
	for _, name := range names {
		i := slices.IndexFunc(suites, func(s suite) bool { return s.name == name })
		if i < 0 {
			return fmt.Errorf("no suite is named %s", name)
		}
		selected = append(selected, suites[i])
	}
	if len(selected) == 0 {
		selected = suites
	}

	ws, err := newWorkspace()
	if err != nil {
		return err
	}
	log.Printf("testing commit %s; the output is in %s", ws.commit, ws.dir)

	var errs []error
	for _, s := range selected {
		if err := runSuite(ws, s); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", s.name, err))
		}
	}
	return errors.Join(errs...)
}

// runSuite runs one suite and records its results, even if they are bad.
func runSuite(ws workspace, s suite) error {
	records, err := readRecords()
	if err != nil {
		return err
	}
	rec := record{Commit: ws.commit}
	rec.Version, err = output("go", "list", "-f={{.Module.Version}}", s.importPaths()[0])
	if err != nil {
		return err
	}

	previous := records[s.name]
	rec.Baseline = previous.Baseline
	if *newBaseline || previous.Version != rec.Version {
		baseline, err := testSuite(ws, s, withClientGo)
		if err != nil {
			return err
		}
		if len(baseline.Failed) > 0 {
			return fmt.Errorf("tests fail even with client-go: %v", baseline.Failed)
		}
		rec.Baseline = baseline.Passed
	}

	rec.result, err = testSuite(ws, s, withTypedqueue)
	if err != nil {
		return err
	}
	records[s.name] = rec
	return errors.Join(writeRecords(records), rec.check())
}

// testSuite builds and runs the tests of s with one implementation.
func testSuite(ws workspace, s suite, impl implementation) (result, error) {
	log.Printf("building %s with %s", s.name, impl)
	binaries, err := ws.build(s, impl)
	if err != nil {
		return result{}, err
	}

	var (
		mu    sync.Mutex
		total result
		group errgroup.Group
	)
	group.SetLimit(*parallel)
	for _, b := range binaries {
		group.Go(func() error {
			r, err := b.test()
			mu.Lock()
			defer mu.Unlock()
			total.add(r)
			return err
		})
	}
	err = group.Wait()
	return total, err
}
