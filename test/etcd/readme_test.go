//go:build unix

package etcd_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

func TestReadmeProgramShipsOrdersAndLeavesOnSignal(t *testing.T) {
	program := buildReadmeProgram(t)
	c := startCluster(t)

	for _, sig := range []os.Signal{os.Interrupt, syscall.SIGTERM} {
		cmd := exec.CommandContext(t.Context(), program, "-endpoint", c.addr())
		cmd.Stderr = os.Stderr
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}

		c.put("/orders/1", "3 apples")
		c.waitForValue("/shipped/1", "shipped 3 apples")
		c.delete("/orders/1")
		c.waitForValue("/shipped/1", "")

		sendSignal(t, cmd, sig)
		if err := cmd.Wait(); err != nil {
			t.Errorf("after signal %q: %v, want exit status 0", sig, err)
		}
		if got := c.list("/shippers/"); len(got) != 0 {
			t.Fatalf("after signal %q: members = %v, want none", sig, got)
		}
	}
}

// buildReadmeProgram follows the README's instructions in a new module, and
// returns the path of the executable.
func buildReadmeProgram(t *testing.T) string {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	repo, err := filepath.Abs("../..")
	must(err)
	readme, err := os.ReadFile(filepath.Join(repo, "contrib/etcd/README.md"))
	must(err)
	program := firstCodeBlock(string(readme), "go")
	commands := firstCodeBlock(string(readme), "sh")

	parent := t.TempDir()
	module := filepath.Join(parent, "shipping")
	must(os.Symlink(repo, filepath.Join(parent, "typedqueue")))
	must(os.Mkdir(module, 0o777))
	must(os.WriteFile(filepath.Join(module, "main.go"), []byte(program), 0o666))

	cmd := exec.CommandContext(t.Context(), "sh", "-e", "-c", commands)
	cmd.Dir = module
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("README commands: %v\n%s", err, out)
	}
	return filepath.Join(module, "shipping")
}

func firstCodeBlock(markdown, language string) string {
	_, rest, _ := strings.Cut(markdown, fmt.Sprintf("```%s\n", language))
	code, _, _ := strings.Cut(rest, "```")
	return code
}
