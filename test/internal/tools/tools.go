// Package tools finds the external programs that integration tests need.
package tools

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

// Require returns the path of the first of the named programs that is in PATH.
// If there is none, it skips the test, or fails it if the environment variable
// CI is set, so that a CI run cannot pass by skipping.
func Require(t testing.TB, names ...string) string {
	t.Helper()
	for _, name := range names {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
	}

	wanted := strings.Join(names, " or ")
	if os.Getenv("CI") != "" {
		t.Fatalf("%s is not in PATH, and CI must not skip this test", wanted)
	}
	t.Skipf("%s is not in PATH; install it to run this test", wanted)
	return ""
}
