package main

import (
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"time"
)

const (
	// A failing package is run again, because many upstream tests have deadlines
	// that a busy machine can miss.
	maxAttempts       = 3
	maxMutantAttempts = 2

	packageTimeout = 20 * time.Minute
)

// A testBinary is the compiled tests of one package.
type testBinary struct {
	pkg  string // import path
	dir  string // source directory, in which the tests run
	file string
	impl implementation
}

// test runs the tests until they pass, at most maxAttempts times, and then with
// each mutant. A failing test is part of the result, not an error.
func (b testBinary) test() (result, error) {
	attempts, err := b.runUntilPass(noMutant, maxAttempts, packageTimeout)
	if err != nil {
		return result{}, err
	}
	r := summarize(b.pkg, attempts)
	if name := b.knownFailure(); name != "" {
		r.Failed = append(r.Failed, b.pkg+"."+name)
	}

	// A failure can be blamed on a mutant only if the package uses a queue and
	// otherwise passes.
	control := attempts[0]
	if !*withMutants || !control.ok || control.queues["exercised"] == 0 {
		return r, nil
	}
	timeout := 2*control.duration + 30*time.Second // mutants make many tests hang
	r.Mutated = 1
	r.Detected = make(map[string]int)
	for _, m := range mutants {
		attempts, err := b.runUntilPass(m.name, maxMutantAttempts, timeout)
		if err != nil {
			return result{}, err
		}
		if last := attempts[len(attempts)-1]; !last.ok {
			r.Detected[m.name] = 1
		}
	}
	return r, nil
}

// runUntilPass runs the binary up to n times, and returns each outcome.
func (b testBinary) runUntilPass(mutant string, n int, timeout time.Duration) ([]outcome, error) {
	var attempts []outcome
	for i := range n {
		o, err := b.run(mutant, i+1, timeout)
		if err != nil {
			return nil, err
		}
		attempts = append(attempts, o)
		if o.ok {
			break
		}
	}
	return attempts, nil
}

// knownFailure returns the name of the test that cannot pass, if any.
func (b testBinary) knownFailure() string {
	if b.impl == withClientGo {
		return ""
	}
	return knownFailures[b.pkg]
}

// An outcome describes one run of a test binary.
type outcome struct {
	ok       bool            // whether the exit status was zero
	passed   map[string]bool // for each top-level test that was not skipped
	queues   map[string]int  // how often the shims logged each event
	duration time.Duration
}

// run runs the binary once with the named mutant. The output goes to a file
// beside the binary.
func (b testBinary) run(mutant string, attempt int, timeout time.Duration) (outcome, error) {
	label := fmt.Sprintf("%s.%d", mutant, attempt)
	eventLog := b.file + ".events"
	if err := os.WriteFile(eventLog, nil, 0o666); err != nil {
		return outcome{}, err
	}
	logFile, err := os.Create(b.file + "." + label + ".log")
	if err != nil {
		return outcome{}, err
	}
	defer logFile.Close()

	cmd := exec.Command(b.file, b.flags(timeout, mutant != noMutant)...)
	cmd.Dir = b.dir
	cmd.Env = append(cmd.Environ(), "TYPEDQUEUE_EVENTS="+eventLog, "TYPEDQUEUE_MUTANT="+mutant)
	cmd.Stdout = logFile
	cmd.Stderr = logFile
	start := time.Now()
	err = cmd.Run()
	if _, exited := errors.AsType[*exec.ExitError](err); err != nil && !exited {
		return outcome{}, err
	}
	o := outcome{ok: err == nil, duration: time.Since(start), queues: make(map[string]int)}
	log.Printf("%s, %s: %v after %v", b.pkg, label, cmd.ProcessState, o.duration.Round(time.Second))

	text, err := os.ReadFile(logFile.Name())
	if err != nil {
		return outcome{}, err
	}
	o.passed = parseTests(string(text))

	events, err := os.ReadFile(eventLog)
	if err != nil {
		return outcome{}, err
	}
	for event := range strings.FieldsSeq(string(events)) {
		o.queues[event]++
	}
	return o, nil
}

func (b testBinary) flags(timeout time.Duration, failFast bool) []string {
	flags := []string{"-test.v=test2json", "-test.paniconexit0", fmt.Sprint("-test.failfast=", failFast)}
	if name := b.knownFailure(); name != "" {
		flags = append(flags, "-test.skip=^"+name+"$")
	}
	return append(flags, fmt.Sprint("-test.timeout=", timeout))
}

// testLine matches a status line of a top-level test. With -test.v=test2json,
// a control character sets those apart from what the tests print.
var testLine = regexp.MustCompile(`\x16(=== RUN|--- PASS|--- SKIP):? +([^/\s]+)\s`)

// parseTests reports which tests passed, given the output of a test binary.
func parseTests(text string) map[string]bool {
	passed := make(map[string]bool)
	for _, match := range testLine.FindAllStringSubmatch(text, -1) {
		switch status, name := match[1], match[2]; status {
		case "=== RUN":
			passed[name] = false // no line follows if the test times out
		case "--- PASS":
			passed[name] = true
		case "--- SKIP":
			delete(passed, name)
		}
	}
	return passed
}

// summarize returns the result of a package, which its last attempt decides.
func summarize(pkg string, attempts []outcome) result {
	first, last := attempts[0], attempts[len(attempts)-1]
	r := result{Queues: last.queues}
	for name, passed := range last.passed {
		if !passed {
			r.Failed = append(r.Failed, pkg+"."+name)
			continue
		}
		r.Passed++
		if !first.passed[name] {
			r.Flaky = append(r.Flaky, pkg+"."+name)
		}
	}
	if !last.ok && len(r.Failed) == 0 {
		r.Failed = []string{pkg + ".TestMain"} // a leak check, for example
	}
	return r
}
