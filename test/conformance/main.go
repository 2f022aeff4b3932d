// Conformance runs the tests of Kubernetes and related projects twice: with
// client-go's work queues, as a baseline, and with typedqueue in their place.
// It must be run in its own directory:
//
//	go run . [flags] [suite...]
//
// With no arguments it runs every suite, including "apiserver", which stands
// for the test of contrib/kube that needs a real API server.
//
// After each suite it updates results/SUITE.json and docs/conformance.md.
// Several processes may run different suites at once. The exit status is
// nonzero if a suite could not be run, or if its two runs differ in a way that
// knownFailures does not explain.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"
)

// Locations, relative to this directory.
const (
	repoRoot   = "../.."
	kubeDir    = repoRoot + "/contrib/kube"
	pageFile   = repoRoot + "/docs/conformance.md"
	resultsDir = "results"
)

const (
	apiServerSuite        = "apiserver"
	apiServerTest  testID = "example.com/typedqueue/contrib/kube.TestWaitForWriteWithAPIServer"
)

// maxAttempts is how often a failing package is run. Many upstream tests have
// deadlines that a busy machine can miss.
const maxAttempts = 3

var (
	reuseBaseline = flag.Bool("reuse-baseline", false,
		"reuse the recorded client-go results of a suite whose version has not changed")
	withMutants = flag.Bool("mutants", false,
		"rerun recorded suites with deliberate bugs in typedqueue")
	pageOnly = flag.Bool("page", false,
		"only regenerate the page from the recorded results")
	timeout = flag.Duration("timeout", 20*time.Minute,
		"time limit for the tests of one package, except with -mutants")
)

func main() {
	log.SetFlags(log.Ltime)
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, flag.Args())
	stop()
	if err != nil {
		log.Fatal(err)
	}
}

// run runs the named suites in order, or all of them if names is empty. One
// suite's failure does not keep the others from running.
func run(ctx context.Context, names []string) error {
	if *pageOnly {
		return writePage()
	}
	ws, err := newWorkspace()
	if err != nil {
		return err
	}

	if len(names) == 0 {
		names = append(names, apiServerSuite)
		for _, s := range suites {
			names = append(names, s.name)
		}
	}

	var failed []string
	for _, name := range names {
		if err := runSuite(ctx, ws, name); err != nil {
			log.Printf("FAIL %s: %v", name, err)
			failed = append(failed, name)
		}
		if err := ctx.Err(); err != nil {
			return err
		}
	}
	if len(failed) > 0 {
		return fmt.Errorf("failed suites: %v; the test output is in %s", failed, ws.dir)
	}
	return nil
}

// runSuite runs one suite and records its results, even if they are bad.
func runSuite(ctx context.Context, ws workspace, name string) error {
	if name == apiServerSuite {
		return runAPIServerTest(ctx, ws)
	}
	i := slices.IndexFunc(suites, func(s suite) bool { return s.name == name })
	if i < 0 {
		return errors.New("no such suite")
	}
	s := suites[i]

	if err := ws.buildTryout(ctx); err != nil {
		return err
	}
	if s.needsServers {
		if err := ws.buildServers(ctx); err != nil {
			return err
		}
	}

	rec, err := readRecord(name)
	if err != nil {
		return err
	}
	if *withMutants {
		rec.Mutants, err = runMutants(ctx, ws, s, rec)
	} else {
		rec, err = runBoth(ctx, ws, s, rec)
	}
	if err != nil {
		return err
	}

	err = ws.withLock("results", func() error {
		if err := writeRecord(name, rec); err != nil {
			return err
		}
		return writePage()
	})
	return errors.Join(err, rec.check())
}

// runBoth runs s with client-go and with typedqueue. Of the previous record it
// keeps at most the baseline, since the mutants were made from older code.
func runBoth(ctx context.Context, ws workspace, s suite, previous record) (record, error) {
	version, err := goOutput(ctx, s.dir, "list", "-f={{.Module.Version}}", s.importPaths()[0])
	if err != nil {
		return record{}, err
	}
	rec := record{Version: version}

	if *reuseBaseline && previous.Version == version {
		log.Printf("%s: reusing the baseline of %s", s.name, previous.Baseline.Date.Format(time.DateOnly))
		rec.Baseline = previous.Baseline
	} else {
		baseline := testJob{
			label:    s.name + "-baseline",
			dir:      s.dir,
			packages: s.importPaths(),
			attempts: maxAttempts,
			timeout:  *timeout,
		}
		if rec.Baseline, err = baseline.run(ctx, ws); err != nil {
			return record{}, err
		}
	}

	replaced := testJob{
		label:         s.name + "-typedqueue",
		dir:           s.dir,
		packages:      s.importPaths(),
		attempts:      maxAttempts,
		timeout:       *timeout,
		typedqueueDir: repoRoot,
	}
	rec.Typedqueue, err = replaced.run(ctx, ws)
	return rec, err
}

// runAPIServerTest runs apiServerTest, and returns an error if it fails, is
// skipped or does not exist.
func runAPIServerTest(ctx context.Context, ws workspace) error {
	if err := ws.buildServers(ctx); err != nil {
		return err
	}

	job := testJob{
		label:    apiServerSuite,
		dir:      kubeDir,
		packages: []string{apiServerTest.pkg()},
		attempts: 1,
		timeout:  *timeout,
		flags:    []string{"-run=^" + apiServerTest.name() + "$"},
	}
	result, err := job.run(ctx, ws)
	if err != nil {
		return err
	}
	if result.Tests != 1 || len(result.Failed) > 0 {
		return fmt.Errorf("%s failed or did not run", apiServerTest)
	}
	return nil
}
