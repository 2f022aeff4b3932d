// Grader counts how many of the bugs in bugs.go a test of DeltaFIFO catches. It is
// for the exercise "Six hidden bugs" in docs/exercises.md. In the root of the
// repository, run
//
//	go run ./internal/grader my_test.go
//
// It changes no file there, and exits with status 1 unless every bug is caught.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// target is the file that has the bugs.
const target = "deltafifo.go"

func main() {
	log.SetFlags(0)
	if len(os.Args) != 2 {
		log.Fatal("usage: go run ./internal/grader my_test.go")
	}
	if err := grade(os.Args[1]); err != nil {
		log.Fatal(err)
	}
}

// grade runs the tests of testFile with each bug, and prints the results.
func grade(testFile string) error {
	data, err := os.ReadFile(target)
	if err != nil {
		return err
	}
	source := string(data)

	// A test that always fails would catch every bug.
	output, passed, err := runTests(testFile, source)
	if err != nil {
		return err
	}
	if !passed {
		return fmt.Errorf("%s\n%s must pass when there is no bug", output, testFile)
	}

	caught := 0
	for i, bug := range bugs {
		if strings.Count(source, bug.correct) != 1 {
			return fmt.Errorf("cannot plant bug %d: undo your changes to %s", i+1, target)
		}
		_, passed, err := runTests(testFile, strings.Replace(source, bug.correct, bug.wrong, 1))
		if err != nil {
			return err
		}
		if passed {
			fmt.Printf("bug %d: missed\n", i+1)
		} else {
			fmt.Printf("bug %d: caught\n", i+1)
			caught++
		}
	}

	fmt.Printf("caught %d of %d\n", caught, len(bugs))
	if caught < len(bugs) {
		return errors.New("which states does the property never reach?")
	}
	return nil
}

// runTests runs the tests of testFile, with source in place of the target. It
// returns an error if they do not compile.
func runTests(testFile, source string) (output []byte, passed bool, err error) {
	dir, err := os.MkdirTemp("", "grader")
	if err != nil {
		return nil, false, err
	}
	defer os.RemoveAll(dir)

	overlay, err := writeOverlay(dir, source)
	if err != nil {
		return nil, false, err
	}
	binary := filepath.Join(dir, "test.exe")
	build := exec.Command("go", "test", "-c", "-vet=off", "-overlay", overlay, "-o", binary, testFile)
	if output, err := build.CombinedOutput(); err != nil {
		return nil, false, fmt.Errorf("%s%w", output, err)
	}

	// The seed is fixed, so that the score changes only when the test does.
	test := exec.Command(binary, "-test.timeout=1m")
	test.Env = append(test.Environ(), "RAPID_SEED=1", "RAPID_CHECKS=1000", "RAPID_NOFAILFILE=1", "RAPID_SHRINKTIME=0s")
	output, err = test.CombinedOutput()
	if test.ProcessState == nil {
		return nil, false, err // it did not start
	}
	return output, err == nil, nil
}

// writeOverlay writes files to dir that make the go command read source in place
// of the target, and returns the argument for its -overlay flag.
func writeOverlay(dir, source string) (string, error) {
	replacement := filepath.Join(dir, target)
	if err := os.WriteFile(replacement, []byte(source), 0o666); err != nil {
		return "", err
	}
	data, err := json.Marshal(map[string]any{"Replace": map[string]string{target: replacement}})
	if err != nil {
		return "", err
	}
	overlay := filepath.Join(dir, "overlay.json")
	return overlay, os.WriteFile(overlay, data, 0o666)
}
