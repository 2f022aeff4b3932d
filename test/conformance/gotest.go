package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// cache returns the path of a file that is kept for the next run.
func cache(name string) string {
	dir, err := os.UserCacheDir()
	if err != nil {
		log.Fatal(err)
	}
	dir = filepath.Join(dir, "typedqueue-conformance")
	if err := os.MkdirAll(dir, 0o777); err != nil {
		log.Fatal(err)
	}
	return filepath.Join(dir, name)
}

// goCommand runs go and returns what it prints.
func goCommand(ctx context.Context, args ...string) (string, error) {
	out, err := exec.CommandContext(ctx, "go", args...).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("go %s: %w\n%s", strings.Join(args, " "), err, out)
	}
	return strings.TrimSpace(string(out)), nil
}

// results says of each test in which attempt it has passed, or 0. The name of a test is that of its
// package, a dot, and that of its function. Tests that were skipped are not there.
type results map[string]int

// test runs the tests of s with command, which is go test or takes the same arguments. Packages with
// tests that fail run again, with at most the given number of attempts. It also returns what tryout
// says about the first one.
func test(ctx context.Context, s suite, attempts int, command ...string) (r results, messages string, err error) {
	r = make(results)
	packages := s.packages()
	for attempt := 1; len(packages) > 0 && attempt <= attempts; attempt++ {
		args := slices.Concat(command, []string{"-json", "-vet=off"}, packages)
		cmd := exec.CommandContext(ctx, args[0], args[1:]...)
		cmd.Dir = s.directory()
		m, err := r.run(ctx, attempt, cmd)
		if err != nil {
			return nil, "", err
		}
		messages = cmp.Or(messages, m)
		packages = packagesOf(r.failed())
		log.Printf("%s with %s: %d tests, failed: %s", s.Name, filepath.Base(command[0]), len(r), r.failed())
	}
	return r, messages, nil
}

// passed returns in which attempt a test has passed, or 0.
func (r results) passed(name string) int {
	if attempt, known := r[name]; known || !strings.HasSuffix(name, ".TestMain") {
		return attempt
	}
	return 1 // the package has not failed on its own
}

// made returns what tryout says about the queues that tests have made.
func made(messages string) map[string]int {
	counts := make(map[string]int)
	for _, m := range regexp.MustCompile(`tryout: (.* by [a-z-]+).*: (\d+)`).FindAllStringSubmatch(messages, -1) {
		n, _ := strconv.Atoi(m[2])
		counts[m[1]] += n
	}
	return counts
}

// failed returns the names of the tests that have not passed.
func (r results) failed() (names []string) {
	for name, attempt := range r {
		if attempt == 0 {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// packagesOf returns the packages of tests, whose names must be sorted.
func packagesOf(tests []string) (packages []string) {
	for _, name := range tests {
		packages = append(packages, name[:strings.LastIndex(name, ".")])
	}
	return slices.Compact(packages)
}

// run runs cmd, which prints what go test -json does, and adds its results to r. It returns what cmd
// prints to its standard error.
func (r results) run(ctx context.Context, attempt int, cmd *exec.Cmd) (string, error) {
	output, err := os.Create(cache(filepath.Base(cmd.Path) + ".json")) // to look up why a test failed
	if err != nil {
		return "", err
	}
	defer output.Close()
	var messages strings.Builder
	cmd.Stderr = &messages
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	cmd.WaitDelay = 10 * time.Second // go test can hang if it is interrupted while it compiles
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return "", err
	}
	if err := cmd.Start(); err != nil {
		return "", err
	}
	events := json.NewDecoder(io.TeeReader(stdout, output))
	for err == nil {
		var e event
		if err = events.Decode(&e); err == nil {
			r.add(e, attempt)
		}
	}
	if err == io.EOF {
		err = nil
	}
	io.Copy(output, stdout) // after an error, so that the command can end
	failure := cmd.Wait()   // usually that a test has failed
	if err = errors.Join(err, ctx.Err()); err == nil && len(r) == 0 {
		err = failure
	}
	if err != nil {
		return "", fmt.Errorf("%w\n%s", err, &messages)
	}
	return messages.String(), nil
}

// event is a line of go test -json.
type event struct{ Action, Package, Test string }

func (r results) add(e event, attempt int) {
	name := e.Package + "." + e.Test
	if e.Test == "" { // the result of the whole package, which can fail although its tests pass
		name += "TestMain"
	}
	passed, known := r[name]
	switch {
	case e.Package == "" || strings.Contains(e.Test, "/"): // the result of a subtest is also that of its test
	case e.Action == "run":
		r[name] = passed
	case e.Action == "skip":
		delete(r, name)
	case e.Action == "pass" && passed == 0 && (known || e.Test != ""):
		r[name] = attempt
	case e.Action == "fail" && e.Test == "" && !slices.Contains(packagesOf(r.failed()), e.Package):
		r[name] = 0
	}
}
