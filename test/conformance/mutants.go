package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// A mutant is a deliberate bug, which shows whether a suite would notice a
// broken queue. All mutants are compiled into one copy of typedqueue, so that
// the suites are built only once, and TYPEDQUEUE_MUTANT selects among them.
type mutant struct {
	name   string
	before string // the statement of mutatedFile that bug is inserted before
	bug    string
}

const (
	mutatedFile = "queue.go"
	noMutant    = "no-mutant"
)

// Each mutant strikes every other time that its statement is reached.
var mutants = []mutant{
	{
		name:   "spurious-requeue",
		before: "q.processing.remove(e)",
		bug:    "q.markDirtyLocked(e, 0)",
	},
	{
		name:   "lost-wakeup",
		before: "q.getters.signal()",
		bug:    "return",
	},
}

// triggerSource is an additional file of the mutated package.
const triggerSource = `package typedqueue

import (
	"os"
	"sync/atomic"
)

var (
	selectedMutant = os.Getenv("TYPEDQUEUE_MUTANT")
	mutantHits     atomic.Int64
)

func mutantTriggers(name string) bool {
	return name == selectedMutant && mutantHits.Add(1)%2 == 1
}
`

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
				m.name, m.before, n, mutatedFile)
		}
		mutated := fmt.Sprintf("if mutantTriggers(%q) { %s }; %s", m.name, m.bug, m.before)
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
