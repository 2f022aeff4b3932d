package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// A testJob runs the tests of some packages, with go test or with tryout.
type testJob struct {
	label    string // names the job in messages and its files in the workspace
	dir      string // working directory
	packages []string
	attempts int           // maximum number of runs of a failing package
	timeout  time.Duration // per package
	flags    []string      // additional flags for go test
	env      []string      // additional environment variables

	// typedqueueDir is the source tree that replaces client-go's queues. If it
	// is empty, nothing is replaced.
	typedqueueDir string
}

// run runs the job. A failing test is part of the result, not an error.
func (j testJob) run(ctx context.Context, ws workspace) (*result, error) {
	t := newTally()
	for _, id := range j.excludedTests() {
		t.start(id) // and never pass
	}

	packages := j.packages
	for attempt := 1; attempt <= j.attempts && len(packages) > 0; attempt++ {
		if err := j.runAttempt(ctx, ws, t, attempt, packages); err != nil {
			return nil, err
		}
		unexpected := slices.DeleteFunc(t.failed(), j.expectsFailure)
		log.Printf("%s, attempt %d: %d tests, unexpected failures: %v",
			j.label, attempt, len(t.tests()), unexpected)
		packages = packagesOf(unexpected)
	}

	r := t.result()
	if j.typedqueueDir != "" {
		// Only the first attempt covers every package.
		if err := readJSON(j.file(ws, 1, "queues.json"), &r.Queues); err != nil {
			return nil, err
		}
	}
	return r, nil
}

// runAttempt runs the tests of packages once and adds their outcomes to t.
func (j testJob) runAttempt(
	ctx context.Context, ws workspace, t *tally, attempt int, packages []string,
) error {
	args, err := j.commandLine(ws, attempt)
	if err != nil {
		return err
	}
	output, err := os.Create(j.file(ws, attempt, "output.json"))
	if err != nil {
		return err
	}
	defer output.Close()

	cmd := exec.CommandContext(ctx, args[0], slices.Concat(args[1:], packages)...)
	cmd.Dir = j.dir
	cmd.Env = append(ws.environ(), j.env...)
	cmd.Stdout = output
	cmd.Stderr = os.Stderr
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	cmd.WaitDelay = 10 * time.Second // go test can hang if interrupted while compiling
	runErr := cmd.Run()
	if err := ctx.Err(); err != nil {
		return err
	}

	// If the output is complete, runErr only says that some test failed.
	if _, err := output.Seek(0, io.SeekStart); err != nil {
		return err
	}
	if err := t.read(output, attempt, len(packages)); err != nil {
		return fmt.Errorf("%s: %w", output.Name(), errors.Join(err, runErr))
	}
	return nil
}

// commandLine returns the program and flags for an attempt.
func (j testJob) commandLine(ws workspace, attempt int) ([]string, error) {
	args := []string{"go", "test"}
	if j.typedqueueDir != "" {
		dir, err := filepath.Abs(j.typedqueueDir)
		if err != nil {
			return nil, err
		}
		report := j.file(ws, attempt, "queues.json")
		args = []string{ws.path("tryout"), "-informers", "-typedqueue=" + dir, "-report=" + report}
	}

	var skip []string
	for _, id := range j.excludedTests() {
		skip = append(skip, "^"+id.name()+"$")
	}
	args = append(args, "-json", "-count=1", "-vet=off")
	args = append(args, "-timeout="+j.timeout.String(), "-skip="+strings.Join(skip, "|"))
	return append(args, j.flags...), nil
}

// file returns the path of a file that belongs to an attempt.
func (j testJob) file(ws workspace, attempt int, suffix string) string {
	return ws.path(fmt.Sprintf("%s-%d-%s", j.label, attempt, suffix))
}

func (j testJob) expectsFailure(id testID) bool {
	_, known := knownFailures[id]
	return known && j.typedqueueDir != ""
}

// excludedTests returns the tests that j must not run because they would panic.
func (j testJob) excludedTests() []testID {
	var ids []testID
	for id, failure := range knownFailures {
		if failure.panics && j.expectsFailure(id) && slices.Contains(j.packages, id.pkg()) {
			ids = append(ids, id)
		}
	}
	return ids
}
