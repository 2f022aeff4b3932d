package main

import (
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// An implementation says whose queues the tests use.
type implementation string

const (
	withClientGo   implementation = "client-go"
	withTypedqueue implementation = "typedqueue"
)

// A workspace is a directory that holds a copy of typedqueue with the mutants, a
// go.mod that uses the copy, and the test binaries with their output.
type workspace struct {
	dir    string
	commit string // that the copy was made from
}

func newWorkspace() (workspace, error) {
	commit, err := currentCommit()
	if err != nil {
		return workspace{}, err
	}

	// The path is part of the build cache's keys, so it must not be temporary.
	cacheDir, err := os.UserCacheDir()
	if err != nil {
		return workspace{}, err
	}
	ws := workspace{dir: filepath.Join(cacheDir, "typedqueue-conformance"), commit: commit}

	if err := writeMutatedCopy(ws.path("typedqueue")); err != nil {
		return workspace{}, err
	}
	return ws, ws.writeModfile(ws.path("modules"))
}

// writeModfile writes a variant of this module's go.mod that uses the copy of
// typedqueue and a patched client-go, which it puts in modulesDir.
func (ws workspace) writeModfile(modulesDir string) error {
	for _, name := range []string{"go.mod", "go.sum"} {
		if err := copyFile(ws.path(name), name, nil); err != nil {
			return err
		}
	}

	clientGoDir, err := patchClientGo(modulesDir)
	if err != nil {
		return err
	}
	_, err = output(
		"go", "mod", "edit", "-modfile="+ws.path("go.mod"),
		"-require=example.com/typedqueue@v0.0.0",
		"-replace=example.com/typedqueue="+ws.path("typedqueue"),
		"-replace="+clientGoModule+"="+clientGoDir,
	)
	return err
}

// currentCommit returns the abbreviated hash of HEAD, with a suffix if any Go
// file differs from it.
func currentCommit() (string, error) {
	commit, err := output("git", "rev-parse", "--short", "HEAD")
	if err != nil {
		return "", err
	}
	changes, err := output("git", "-C", repoRoot, "status", "--porcelain", "*.go")
	if changes != "" {
		commit += "-dirty"
	}
	return commit, err
}

func (ws workspace) path(elem ...string) string {
	return filepath.Join(ws.dir, filepath.Join(elem...))
}

// build compiles the tests of s.
func (ws workspace) build(s suite, impl implementation) ([]testBinary, error) {
	goTest := []string{"go", "test"}
	if impl == withTypedqueue {
		goTest = append(goTest, "-modfile="+ws.path("go.mod"), "-mod=mod")
	}

	packages := s.importPaths()
	outDir := ws.path(s.name, string(impl)) + "/"
	flags := []string{"-c", "-o=" + outDir, "-vet=off", "-ldflags=-s"}
	if _, err := output(slices.Concat(goTest, flags, packages)...); err != nil {
		return nil, err
	}

	var binaries []testBinary
	for _, pkg := range packages {
		dir, err := output("go", "list", "-f={{.Dir}}", pkg)
		if err != nil {
			return nil, err
		}
		binaries = append(binaries, testBinary{
			pkg:  pkg,
			dir:  dir,
			file: outDir + path.Base(pkg) + ".test",
			impl: impl,
		})
	}
	return binaries, nil
}

// output runs a command and returns its standard output.
func output(args ...string) (string, error) {
	var stderr strings.Builder
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Stderr = &stderr

	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%v: %w\n%s", cmd, err, &stderr)
	}
	return strings.TrimSpace(string(out)), nil
}
