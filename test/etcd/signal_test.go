//go:build unix

package e2e

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
)

// The program in README.md leaves the members before it ends, whichever way it is told to.
func TestSignals(t *testing.T) {
	nodes := startCluster(t, 1)
	client := dial(t, endpoints(nodes)...)
	program := buildShipping(t, nodes[0].endpoint())
	for _, s := range []os.Signal{os.Interrupt, syscall.SIGTERM} {
		p := exec.CommandContext(t.Context(), program)
		p.Stderr = os.Stderr
		if err := p.Start(); err != nil {
			t.Fatal(err)
		}
		eventually(t, "it is a member", func() bool { return len(content(t, client, "/shippers/")) == 1 })
		signal(t, p, s)
		if err := p.Wait(); err != nil {
			t.Errorf("after %v it ends with %v", s, err)
		}
		if got := content(t, client, "/shippers/"); len(got) > 0 {
			t.Fatalf("after %v it is still a member: %v", s, got)
		}
	}
}

// buildShipping builds the program for another endpoint.
func buildShipping(t *testing.T, endpoint string) (program string) {
	t.Helper()
	code, err := os.ReadFile("shipping/main.go")
	if err != nil {
		t.Fatal(err)
	}
	program = filepath.Join(t.TempDir(), "shipping")
	changed := program + ".go"
	if err := os.WriteFile(changed, bytes.Replace(code, []byte("127.0.0.1:2379"), []byte(endpoint), 1), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("go", "build", "-o", program, changed).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return program
}
