//go:build unix

// Package examples tests what several of the examples have in common.
package examples

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// Ctrl-C also ends the reader of a pipe, such as tee. These examples promise to finish
// or report their accepted work, so their next write must not kill them.
func TestClosedOutputDoesNotKillProgramWithAcceptedWork(t *testing.T) {
	for _, name := range []string{"backfill", "digest", "indexer", "service"} {
		t.Run(name, func(t *testing.T) {
			program := filepath.Join(t.TempDir(), name)
			if output, err := exec.Command("go", "build", "-o", program, "./"+name).CombinedOutput(); err != nil {
				t.Fatalf("go build: %v\n%s", err, output)
			}

			r, w, err := os.Pipe()
			if err != nil {
				t.Fatal(err)
			}
			defer w.Close()
			r.Close()

			cmd := exec.CommandContext(t.Context(), program)
			cmd.Stdout, cmd.Stderr = w, w
			if err := cmd.Run(); err != nil {
				t.Errorf("the program ended with %v, want success", err)
			}
		})
	}
}
