//go:build unix

package main

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestWatchNoticesEveryKindOfChange(t *testing.T) {
	t.Parallel()
	// Each script gives dir/a the content of .other/a, which has the same size
	// and modification time.
	scripts := map[string]string{
		"write in place":          "cat .other/a >dir/a",
		"restore mtime":           "cat .other/a >dir/a; touch -r .other/a dir/a",
		"copy preserving mtime":   "cp -p .other/a dir/a",
		"rename over":             "mv .other/a dir/a",
		"delete and recreate":     "rm dir/a; cp -p .other/a dir/a",
		"move directory in":       "mv dir .old; mv .other dir",
		"write through hard link": "cp -p .other/a .other/link",
	}
	for name, script := range scripts {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := newProgram(t)
			p.write("dir/a", "old")
			p.write(".other/a", "new")
			p.shell("ln dir/a .other/link; touch -t 202001010000 dir/a .other/a")
			p.watch(".", "cat")
			p.waitForLog("1 done")

			p.shell(script)
			p.waitForWord("new")

			p.write("dir/a", "newer")
			p.waitForWord("newer")
		})
	}
}

func TestWatchCoversNewDirectories(t *testing.T) {
	t.Parallel()
	p := newProgram(t, "a")
	p.watch(".", "cat")
	p.waitForOutput("a")
	p.write("b/c/d", "created")
	p.waitForOutput("a", "created")
	p.write("b/c/d", "changed")
	p.waitForOutput("a", "created", "changed")
}

func TestWatchSurvivesRemovalOfRoot(t *testing.T) {
	t.Parallel()
	p := newProgram(t, "root/a")
	p.watch("root", "cat")
	p.waitForLog("1 done")

	p.shell("rm -r root")
	time.Sleep(3 * relistDelay) // give foreach a chance to find it missing
	p.write("root/b", "b")
	p.waitForOutput("root/a", "b")
}

func TestWatchIgnoresUnchangedContentAndNonFiles(t *testing.T) {
	t.Parallel()
	p := newProgram(t, "a", "b", "c")
	p.watch("-workers=1", ".", "cat")
	p.waitForLog("3 done")

	p.shell("touch a; rm b c; ln -s a b")
	p.write("last", "last")
	p.waitForOutput("a", "b", "c", "last")
}

func TestIdleWatchExitsSuccessfully(t *testing.T) {
	t.Parallel()
	p := newProgram(t, "a")
	p.watch(".", "cat")
	p.waitForLog("1 done, 0 failed, 0 remaining")
	p.signal(os.Interrupt)
	p.waitForExit(0)
}

// slowWriteDebounce is the debounce period for tests that use writeSlowly.
const slowWriteDebounce = time.Second

// writeSlowly appends to a file for longer than slowWriteDebounce, ending with
// the line "complete". It calls started after the first write. It returns how
// often the machine stalled for so long that the file looked finished.
func writeSlowly(t *testing.T, path string, started func()) (stalls int) {
	t.Helper()
	const chunks = 30
	previous := time.Now()
	f := openFile(t, path, os.O_WRONLY|os.O_CREATE|os.O_APPEND)

	write := func(line string) {
		start := time.Now()
		_, err := fmt.Fprintln(f, line)
		must(t, err)
		if time.Since(previous) >= slowWriteDebounce {
			stalls++
		}
		previous = start
	}

	write("partial")
	started()
	for range chunks {
		time.Sleep(slowWriteDebounce / 20)
		write("partial")
	}
	write("complete")
	return stalls
}

// waitForComplete waits for a run on the complete file from writeSlowly, and
// checks that there have been at most maxRuns runs on all files.
func waitForComplete(p *program, maxRuns int) {
	p.t.Helper()
	p.waitForWord("complete")
	if got := p.words(); len(got) > maxRuns {
		p.t.Errorf("output = %q, want at most %d runs", got, maxRuns)
	}
}

func TestWatchWaitsForWriterToFinish(t *testing.T) {
	t.Parallel()
	debounce := "-debounce=" + slowWriteDebounce.String()

	t.Run("writing at startup", func(t *testing.T) {
		t.Parallel()
		p := newProgram(t)
		stalls := writeSlowly(t, p.path("a"), func() { p.start(debounce, ".", "tail", "-n1") })
		waitForComplete(p, 1+stalls)
	})

	t.Run("saved as by an editor", func(t *testing.T) {
		t.Parallel()
		p := newProgram(t, "a")
		p.start(debounce, ".", "tail", "-n1")
		p.waitForLog("1 done")

		p.shell("mv a .backup")
		stalls := writeSlowly(t, p.path("a"), func() {})
		waitForComplete(p, 2+stalls)
	})

	t.Run("writing resumes while queued", func(t *testing.T) {
		t.Parallel()
		p := newProgram(t, "a", "b")
		p.start(debounce, "-workers=1", ".", "sh", "-c", `tail -n1 "$0"; `+awaitRelease)
		p.waitFor("the first command", func() bool { return len(p.words()) > 0 })
		queued := "b"
		if p.words()[0] == "b" {
			queued = "a"
		}

		stalls := writeSlowly(t, p.path(queued), p.release)
		waitForComplete(p, 2+stalls)
	})
}

func TestChangeDuringCommandCausesAnotherRunAfterward(t *testing.T) {
	t.Parallel()
	p := newProgram(t, "a")
	p.watch("-workers=3", ".", "sh", "-c", `cat "$0"; touch "$SCRATCH/$(cat "$0")"; `+awaitRelease)
	p.waitForScratch("a")

	p.write("a", "changed")
	p.write("b", "b")
	p.waitForScratch("b")
	if p.hasScratch("changed") {
		t.Error("two commands ran at once for the same file")
	}

	p.release()
	p.waitForOutput("a", "b", "changed")
}

func TestChangeRevertedDuringCommandCausesAnotherRun(t *testing.T) {
	t.Parallel()
	p := newProgram(t, "a")
	p.watch("-workers=1", ".", "sh", "-c", `cat "$0"; `+awaitRelease)
	p.waitForOutput("a")

	p.write("a", "temporary")
	p.write("a", "a")
	p.release()
	p.waitForOutput("a", "a")
}

func TestCommandThatRewritesItsFileSettles(t *testing.T) {
	t.Parallel()
	for _, ending := range []string{"true", "false"} {
		t.Run(ending, func(t *testing.T) {
			t.Parallel()
			p := newProgram(t, "a")
			script := `cat "$0"; echo "${0#./}-fixed" >"$0"; ` + ending
			p.watch("-workers=2", "-attempts=1", ".", "sh", "-c", script)
			p.waitForOutput("a", "a-fixed")

			// This takes long enough for a third run on the first file to show.
			p.write("b", "b")
			p.waitForOutput("a", "a-fixed", "b", "b-fixed")

			// The command has seen this content before, but has since undone it.
			p.write("a", "a")
			p.waitForOutput("a", "a-fixed", "b", "b-fixed", "a", "a-fixed")
		})
	}
}

func TestWatchRetriesUnchangedFile(t *testing.T) {
	t.Parallel()
	p := newProgram(t, "a")
	p.watch("-attempts=2", ".", "sh", "-c", `cat "$0"; false`)
	p.waitForLog("0 done, 1 failed, 0 remaining")
	p.checkOutput("a", "a")
	p.signal(os.Interrupt)
	p.waitForExit(1)
}

func TestFixedFileNoLongerCountsAsFailed(t *testing.T) {
	t.Parallel()
	p := newProgram(t, "a")
	p.watch("-attempts=1", ".", "grep", "fixed")
	p.waitForLog("0 done, 1 failed")
	p.write("a", "fixed")
	p.waitForLog("1 done, 0 failed")
}

func TestFileThatIsReadableAgainNoLongerCountsAsFailed(t *testing.T) {
	t.Parallel()
	p := newProgram(t, "a")
	p.enable(unprivilegedEnv)
	p.watch("-attempts=1", ".", "cat")
	p.waitForLog("1 done, 0 failed")

	p.shell("chmod 000 a")
	p.waitForLog("0 done, 1 failed")
	p.shell("chmod 644 a")
	p.waitFor("a second success", func() bool {
		return strings.Count(p.stderr(), "1 done, 0 failed") == 2
	})
	p.signal(os.Interrupt)
	p.waitForExit(0)
}

func TestQueuedFileFailsIfItsDirectoryBecomesUnreadable(t *testing.T) {
	t.Parallel()
	p := newProgram(t, "sub/a")
	p.enable(unprivilegedEnv)
	defer p.shell("chmod 755 sub")
	p.watch("-workers=1", "-attempts=2", ".", "sh", "-c", `echo started >&2; while test -e "$0"; do sleep 0.05; done; false`)
	p.waitForLog("started")

	p.shell("chmod 000 sub")
	p.waitForLog("0 done, 1 failed")
}

func TestFailingCommandThatTouchesItsFileEndsAfterAttempts(t *testing.T) {
	t.Parallel()
	p := newProgram(t, "a")
	p.watch("-attempts=3", ".", "sh", "-c", `cat "$0"; touch "$0"; false`)
	p.waitForLog("0 done, 1 failed, 0 remaining")
	p.checkOutput("a", "a", "a")

	// The last touch queues the file again, and the Runner delays a discarded
	// item by a second. Give a fourth run time to show.
	time.Sleep(2 * time.Second)
	p.checkOutput("a", "a", "a")
}

func TestEditEndsBackoff(t *testing.T) {
	t.Parallel()
	p := newProgram(t)
	p.watch(".", "sh", "-c", `cat "$0"; false`)

	// The backoffs for this many failures add up to several times hangTimeout.
	const failures = 12
	edits := 0
	p.write("a", "0")
	p.waitFor("a run for each edit", func() bool {
		if slices.Contains(p.words(), fmt.Sprint(edits)) {
			edits++
			p.write("a", fmt.Sprint(edits))
		}
		return edits == failures
	})
}

func TestChangeOvertakesInitialFiles(t *testing.T) {
	t.Parallel()
	const initial = 500
	p := newProgram(t)
	for i := range initial {
		writeLine(t, p.path(fmt.Sprint(i)), "old")
	}
	p.watch("-workers=1", "-grace=1h", ".", "sh", "-c", `cat "$0"; sleep 0.1`)
	p.waitForWord("old")

	p.write("new", "new")
	p.waitForWord("new")
	p.signal(os.Interrupt)
	p.waitForExit(1)

	if got, want := strings.Count(p.stderr(), "remaining:"), initial+1-len(p.words()); got != want {
		t.Errorf("%d files are listed as remaining, want %d", got, want)
	}
}

func TestGrowingFileRunsWithoutDebounceAndDelaysNoOther(t *testing.T) {
	t.Parallel()
	p := newProgram(t, "a", "log")
	writer := exec.Command("sh", "-c", "while echo more; do sleep 0.01; done >>log")
	writer.Dir = p.cmd.Dir
	must(t, writer.Start())
	defer writer.Wait()
	defer writer.Process.Kill()

	p.start("-debounce=0", "-workers=1", ".", "head", "-n1")
	p.waitForWord("log")
	p.write("a", "changed")
	p.waitForWord("changed")
}

func TestEveryDelaysOnlyRepeatedRuns(t *testing.T) {
	t.Parallel()
	p := newProgram(t, "a")
	p.watch("-every=1h", "-workers=1", ".", "cat")
	p.waitForOutput("a")

	p.write("a", "changed")
	p.write("b", "b")
	p.waitForOutput("a", "b")
	p.signal(os.Interrupt)
	p.waitForExit(1)
	p.checkLog(`remaining: "./a"`)
}

func TestEveryDoesNotHoldTouchedFile(t *testing.T) {
	t.Parallel()
	p := newProgram(t, "a")
	p.watch("-every=1h", ".", "cat")
	p.waitForLog("1 done, 0 failed, 0 remaining")

	p.shell("touch a")
	p.write("b", "b")
	p.waitFor("the queue to be idle again", func() bool {
		return strings.Count(p.stderr(), "1 done, 0 failed, 0 remaining") == 2
	})
	p.checkOutput("a", "b")
}

func TestEveryDoesNotHoldDeletedFile(t *testing.T) {
	t.Parallel()
	p := newProgram(t, "a")
	p.watch("-every=1h", "-workers=1", ".", "cat")
	p.waitForLog("1 done, 0 failed, 0 remaining")
	p.write("a", "changed")
	p.write("b", "b")
	p.waitForOutput("a", "b")

	p.shell("rm a")
	p.waitFor("the queue to be idle again", func() bool {
		return strings.Count(p.stderr(), "1 done, 0 failed, 0 remaining") == 2
	})
}

func TestDelayedRunHappensAfterEveryInterval(t *testing.T) {
	t.Parallel()
	p := newProgram(t, "a")
	p.watch("-every=500ms", ".", "cat")
	p.waitForOutput("a")
	p.write("a", "changed")
	p.waitForOutput("a", "changed")
}
