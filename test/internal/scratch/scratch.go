// Package scratch makes copies of the root module that a test may edit.
package scratch

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Copy copies the module in root to a temporary directory, and returns that. An
// overlay would not do, since internal/races reads the source itself.
func Copy(t *testing.T, root string) string {
	t.Helper()
	dir := t.TempDir()
	for _, pattern := range []string{"go.*", "*.go"} {
		files, err := filepath.Glob(filepath.Join(root, pattern))
		must(t, err)
		for _, file := range files {
			WriteFile(t, filepath.Join(dir, filepath.Base(file)), ReadFile(t, file))
		}
	}
	for _, sub := range []string{"informer", "internal", "worker"} {
		must(t, os.CopyFS(filepath.Join(dir, sub), os.DirFS(filepath.Join(root, sub))))
	}
	return dir
}

// Replace replaces before, which must occur once in the named file, with after.
func Replace(t *testing.T, name, before, after string) {
	t.Helper()
	source := ReadFile(t, name)
	if n := strings.Count(source, before); n != 1 {
		t.Fatalf("%s has %d occurrences of %q, want 1", filepath.Base(name), n, before)
	}
	WriteFile(t, name, strings.Replace(source, before, after, 1))
}

// Command returns a shell command that runs script in the copy dir. Its properties
// have a fixed seed and the default number of cases.
func Command(dir, script string) *exec.Cmd {
	// Without -trimpath, the build cache would miss in each new directory.
	const setup = `export GOFLAGS="$(go env GOFLAGS) -trimpath"; `
	cmd := exec.Command("sh", "-ec", setup+script)
	cmd.Dir = dir
	cmd.Env = append(cmd.Environ(), "RAPID_SEED=1", "RAPID_CHECKS=100", "RAPID_STEPS=30")
	return cmd
}

// ReadFile returns the content of the named file, or stops the test.
func ReadFile(t *testing.T, name string) string {
	t.Helper()
	data, err := os.ReadFile(name)
	must(t, err)
	return string(data)
}

// WriteFile sets the content of the named file, or stops the test.
func WriteFile(t *testing.T, name, content string) {
	t.Helper()
	must(t, os.WriteFile(name, []byte(content), 0o666))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
