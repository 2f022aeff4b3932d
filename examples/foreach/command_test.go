//go:build unix

package main

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
)

func TestOutputOfCommandsIsNotInterleaved(t *testing.T) {
	t.Parallel()
	want := []string{"a", "b", "c", "d"}
	p := newProgram(t, want...)
	p.start("-once", "-workers=4", ".", "sh", "-c", `for i in 1 2 3; do cat "$0"; sleep 0.05; done`)
	p.waitForExit(0)

	got := slices.Compact(p.words())
	if diff := cmp.Diff(want, got, cmpopts.SortSlices(strings.Compare)); diff != "" {
		t.Errorf("blocks of output mismatch (-want +got):\n%s", diff)
	}
}

func TestLargeOutputIsIntactAndLeavesNoFiles(t *testing.T) {
	t.Parallel()
	const size = 1 << 20 // several times what foreach keeps in memory
	var content strings.Builder
	for i := 0; content.Len() < size; i++ {
		fmt.Fprintln(&content, i)
	}
	p := newProgram(t)
	p.write("a", content.String())
	p.write("b", content.String())
	tmp := t.TempDir()
	p.cmd.Env = append(p.cmd.Env, "TMPDIR="+tmp)

	p.start("-once", "-workers=2", ".", "cat")
	p.waitForExit(0)
	if got, want := p.stdout(), strings.Repeat(content.String()+"\n", 2); got != want {
		t.Errorf("stdout differs from the files: got %d bytes, want %d", len(got), len(want))
	}
	if entries, err := os.ReadDir(tmp); len(entries) > 0 || err != nil {
		t.Errorf("ReadDir($TMPDIR) = %v, %v; want no files", entries, err)
	}
}

func TestOutputThatCannotBeSpooledIsFailure(t *testing.T) {
	t.Parallel()
	p := newProgram(t, "a")
	p.cmd.Env = append(p.cmd.Env, "TMPDIR="+p.scratchPath("missing"))
	p.start("-once", "-workers=2", ".", "yes")
	p.waitForExit(1)
	p.checkLog("no such file or directory")
}

func TestSingleWorkerStreamsOutput(t *testing.T) {
	t.Parallel()
	p := newProgram(t, "a")
	p.start("-once", "-workers=1", ".", "sh", "-c", "echo result; echo warning >&2; "+awaitRelease)
	p.waitForOutput("result")
	p.waitForLog("warning")
	p.release()
	p.waitForExit(0)
}

func TestSlowReaderLosesNoOutput(t *testing.T) {
	t.Parallel()
	const size = 120 << 10 // more than one pipe holds, but less than two
	p := newProgram(t)
	must(t, os.WriteFile(p.path("a"), make([]byte, size), 0o666))
	stdout := p.pipeStdout()
	p.start("-once", "-workers=1", ".", "cat")

	time.Sleep(2 * time.Second) // longer than foreach waits for background processes
	if n, err := io.CopyN(io.Discard, stdout, size); err != nil {
		t.Errorf("read %d bytes, want %d: %v", n, size, err)
	}
	p.waitForExit(0)
}
