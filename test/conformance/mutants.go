package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// A mutant is a deliberate bug, which shows whether a suite would notice a
// broken queue. All mutants are compiled into one copy of typedqueue, so that
// the suites are built only once, and TYPEDQUEUE_MUTANT selects among them.
type mutant struct {
	Name        string
	Description string

	before string // the statement of mutatedFile that bug is inserted before
	bug    string
}

const mutatedFile = "queue.go"

var mutants = []mutant{
	{
		Name:        "spurious-requeue",
		Description: "every other `Done` requeues its item",
		before:      "q.processing.remove(e)",
		bug:         "q.markDirtyLocked(e, 0)",
	},
	{
		Name:        "lost-wakeup",
		Description: "every other wakeup of a blocked `Get` is lost",
		before:      "q.getters.signal()",
		bug:         "return",
	},
}

// triggerSource is an additional file of the mutated package.
const triggerSource = `package typedqueue

import (
	"os"
	"sync/atomic"
)

var mutantHits atomic.Int64

func mutantTriggers(name string) bool {
	return os.Getenv("TYPEDQUEUE_MUTANT") == name && mutantHits.Add(1)%2 == 1
}
`

// mutantTimeout is the time limit per package. It is short because mutants make
// many tests hang.
const mutantTimeout = 2 * time.Minute

// runMutants runs s with each mutant, and returns how many packages detect it.
// A package counts only if it passes under the same conditions with no mutant
// selected, so one that is merely slow does not.
func runMutants(ctx context.Context, ws workspace, s suite, rec record) (map[string]int, error) {
	if rec.Typedqueue == nil {
		return nil, errors.New("run the suite without -mutants first")
	}
	dir := ws.path("mutated")
	failingPackages := func(mutantName string) ([]string, error) {
		job := testJob{
			label:         s.name + "-mutant-" + mutantName,
			dir:           s.dir,
			packages:      s.importPaths(),
			attempts:      1,
			timeout:       mutantTimeout,
			env:           []string{"TYPEDQUEUE_MUTANT=" + mutantName},
			typedqueueDir: dir,
		}
		r, err := job.run(ctx, ws)
		if err != nil {
			return nil, err
		}
		return packagesOf(slices.DeleteFunc(r.Failed, job.expectsFailure)), nil
	}

	// The build cache needs dir to be the same in every run, so concurrent runs
	// take turns.
	detections := make(map[string]int)
	err := ws.withLock("mutated", func() error {
		if err := writeMutatedCopy(dir); err != nil {
			return err
		}
		control, err := failingPackages("none")
		if err != nil {
			return err
		}
		failsAnyway := func(pkg string) bool { return slices.Contains(control, pkg) }

		for _, m := range mutants {
			failing, err := failingPackages(m.Name)
			if err != nil {
				return err
			}
			detections[m.Name] = len(slices.DeleteFunc(failing, failsAnyway))
		}
		return nil
	})
	return detections, err
}

// writeMutatedCopy replaces dir with a copy of package typedqueue that contains
// all the mutants.
func writeMutatedCopy(dir string) error {
	sources, err := filepath.Glob(filepath.Join(repoRoot, "*.go"))
	if err != nil {
		return err
	}
	sources = append(sources, filepath.Join(repoRoot, "go.mod"), filepath.Join(repoRoot, "go.sum"))

	files := map[string]string{"mutant.go": triggerSource}
	for _, source := range sources {
		if strings.HasSuffix(source, "_test.go") {
			continue
		}
		data, err := os.ReadFile(source)
		if err != nil {
			return err
		}
		files[filepath.Base(source)] = string(data)
	}

	for _, m := range mutants {
		if n := strings.Count(files[mutatedFile], m.before); n != 1 {
			return fmt.Errorf("mutant %s: %q occurs %d times in %s, want 1",
				m.Name, m.before, n, mutatedFile)
		}
		mutated := fmt.Sprintf("if mutantTriggers(%q) { %s }; %s", m.Name, m.bug, m.before)
		files[mutatedFile] = strings.Replace(files[mutatedFile], m.before, mutated, 1)
	}

	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o777); err != nil {
		return err
	}
	for name, content := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o666); err != nil {
			return err
		}
	}
	return nil
}
