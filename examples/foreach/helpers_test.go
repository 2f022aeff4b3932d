//go:build unix

package main

import (
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/fsnotify/fsnotify"
	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"example.com/typedqueue"
	"example.com/typedqueue/examples/foreach/internal/command"
	"example.com/typedqueue/examples/foreach/internal/console"
	"example.com/typedqueue/examples/foreach/internal/progress"
)

// These environment variables make the test binary behave as foreach itself,
// and put it in unusual conditions.
const (
	asProgramEnv    = "FOREACH_TEST_AS_PROGRAM"
	unprivilegedEnv = "FOREACH_TEST_UNPRIVILEGED" // file permissions apply, even to root
	noWatcherEnv    = "FOREACH_TEST_NO_WATCHER"   // creating a watcher fails
	noWatchesEnv    = "FOREACH_TEST_NO_WATCHES"   // adding a directory to it fails
)

// hangTimeout is how long a test waits before concluding that foreach is stuck.
const hangTimeout = time.Minute

// awaitRelease is a shell command that blocks until program.release is called.
const awaitRelease = `until [ -e "$SCRATCH/release" ]; do sleep 0.05; done`

func TestMain(m *testing.M) {
	if os.Getenv(asProgramEnv) != "" {
		applyTestConditions()
		main()
		return
	}

	// Keep foreach from inheriting a strict umask or, under nohup, an ignored SIGHUP.
	syscall.Umask(0o022)
	if signal.Ignored(syscall.SIGHUP) {
		signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP)
	}

	// These tests mostly sleep, so the number of CPUs is too low a default.
	flag.Set("test.parallel", "8")
	m.Run()
}

// applyTestConditions sets up the conditions that the environment asks for.
func applyTestConditions() {
	if os.Getenv(unprivilegedEnv) != "" && os.Getuid() == 0 {
		const nobody = 65534
		if err := syscall.Setuid(nobody); err != nil {
			log.Fatal(err)
		}
	}
	if os.Getenv(noWatcherEnv) != "" {
		newWatcher = func() (*fsnotify.Watcher, error) { return nil, syscall.EMFILE }
	}
	if os.Getenv(noWatchesEnv) != "" {
		newWatcher = newBrokenWatcher
	}
}

// newBrokenWatcher returns a watcher that rejects every path and reports nothing.
func newBrokenWatcher() (*fsnotify.Watcher, error) {
	w, err := fsnotify.NewWatcher()
	if err != nil {
		return nil, err
	}
	w.Close()
	w.Events = nil
	w.Errors = nil
	return w, nil
}

// newFailingJob returns a job to be used in the test's own process. It has one
// file, and a command that always fails.
func newFailingJob(t *testing.T) (j *job, path string) {
	t.Helper()
	cfg := config{dir: t.TempDir(), match: "*", program: "false"}
	path = filepath.Join(cfg.dir, "a")
	writeLine(t, path, "a")

	out := console.New(func() {})
	j = &job{
		cfg:      cfg,
		queue:    new(typedqueue.RateLimitingQueue[string]),
		tree:     newTree(cfg),
		command:  &command.Command{Program: cfg.program, Console: out, AbortContext: t.Context()},
		progress: progress.NewReporter(out, false),
		stopping: func() bool { return false },
	}
	return j, path
}

// A program is a foreach process with a working directory of its own.
type program struct {
	t       *testing.T
	cmd     *exec.Cmd
	scratch string // an unwatched directory, known to commands as $SCRATCH
}

// newProgram prepares to run foreach in a directory with the named files, each
// of which contains its own name.
func newProgram(t *testing.T, files ...string) *program {
	t.Helper()
	self, err := os.Executable()
	must(t, err)

	p := &program{t: t, cmd: exec.Command(self), scratch: t.TempDir()}
	p.cmd.Dir = t.TempDir()
	p.cmd.Env = append(os.Environ(),
		asProgramEnv+"=1",
		"SCRATCH="+p.scratch,
		"GORACE=atexit_sleep_ms=0 halt_on_error=1",
	)
	p.cmd.Stdout = openFile(t, p.scratchPath("stdout"), os.O_WRONLY|os.O_CREATE)
	p.cmd.Stderr = openFile(t, p.scratchPath("stderr"), os.O_WRONLY|os.O_CREATE)
	for _, name := range files {
		p.write(name, name)
	}
	return p
}

// enable sets one of the environment variables that applyTestConditions reads.
func (p *program) enable(name string) {
	p.cmd.Env = append(p.cmd.Env, name+"=1")
}

func (p *program) start(args ...string) {
	p.t.Helper()
	p.cmd.Args = append(p.cmd.Args, args...)
	must(p.t, p.cmd.Start())
	p.t.Cleanup(func() {
		p.cmd.Process.Signal(syscall.SIGQUIT)
		p.cmd.Wait()
		if p.t.Failed() {
			p.t.Logf("stdout:\n%.2000s\nstderr:\n%.2000s", p.stdout(), p.stderr())
		}
	})
}

// watch is like start, with a short debounce period.
func (p *program) watch(args ...string) {
	p.t.Helper()
	p.start(append([]string{"-debounce=20ms"}, args...)...)
}

func (p *program) signal(sig os.Signal) {
	p.t.Helper()
	must(p.t, p.cmd.Process.Signal(sig))
}

// release unblocks awaitRelease for good.
func (p *program) release() {
	p.t.Helper()
	writeLine(p.t, p.scratchPath("release"), "")
}

// write atomically creates or replaces a file in the working directory.
func (p *program) write(name, line string) {
	p.t.Helper()
	must(p.t, os.MkdirAll(filepath.Dir(p.path(name)), 0o777))
	writeLine(p.t, p.scratchPath("staged"), line)
	must(p.t, os.Rename(p.scratchPath("staged"), p.path(name)))
}

// shell runs script in the working directory.
func (p *program) shell(script string) {
	p.t.Helper()
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = p.cmd.Dir
	cmd.Env = p.cmd.Env
	if out, err := cmd.CombinedOutput(); err != nil {
		p.t.Fatalf("%s: %v\n%s", script, err, out)
	}
}

func (p *program) path(name string) string        { return filepath.Join(p.cmd.Dir, name) }
func (p *program) scratchPath(name string) string { return filepath.Join(p.scratch, name) }
func (p *program) stdout() string                 { return p.readScratch("stdout") }
func (p *program) stderr() string                 { return p.readScratch("stderr") }

func (p *program) readScratch(name string) string {
	p.t.Helper()
	content, err := os.ReadFile(p.scratchPath(name))
	must(p.t, err)
	return string(content)
}

func (p *program) hasScratch(name string) bool {
	_, err := os.Stat(p.scratchPath(name))
	return err == nil
}

// words returns the words of the standard output so far.
func (p *program) words() []string {
	return strings.Fields(p.stdout())
}

func (p *program) waitFor(what string, cond func() bool) {
	p.t.Helper()
	deadline := time.Now().Add(hangTimeout)
	for !cond() {
		if time.Now().After(deadline) {
			p.t.Fatalf("timed out waiting for %s", what)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// waitForOutput waits for as many words as want has, and checks them.
func (p *program) waitForOutput(want ...string) {
	p.t.Helper()
	p.waitFor(fmt.Sprintf("output %q", want), func() bool { return len(p.words()) >= len(want) })
	p.checkOutput(want...)
}

func (p *program) waitForWord(word string) {
	p.t.Helper()
	p.waitFor(word+" on stdout", func() bool { return slices.Contains(p.words(), word) })
}

func (p *program) waitForLog(text string) {
	p.t.Helper()
	p.waitFor(text+" on stderr", func() bool { return strings.Contains(p.stderr(), text) })
}

func (p *program) waitForScratch(name string) {
	p.t.Helper()
	p.waitFor("$SCRATCH/"+name, func() bool { return p.hasScratch(name) })
}

// waitForExit waits for foreach to exit, and checks its exit code.
func (p *program) waitForExit(want int) {
	p.t.Helper()
	timer := time.AfterFunc(hangTimeout, func() { p.cmd.Process.Kill() })
	defer timer.Stop()

	p.cmd.Wait()
	if got := p.cmd.ProcessState; got.ExitCode() != want {
		p.t.Errorf("foreach ended with %v, want exit status %d", got, want)
	}
}

// checkOutput checks the words of the standard output, ignoring their order.
func (p *program) checkOutput(want ...string) {
	p.t.Helper()
	diff := cmp.Diff(want, p.words(), cmpopts.SortSlices(strings.Compare), cmpopts.EquateEmpty())
	if diff != "" {
		p.t.Fatalf("output mismatch (-want +got):\n%s", diff)
	}
}

func (p *program) checkLog(want string) {
	p.t.Helper()
	if got := p.stderr(); !strings.Contains(got, want) {
		p.t.Errorf("stderr = %q, want it to contain %q", got, want)
	}
}

// pipeStdout connects the standard output to a pipe and returns its read end.
func (p *program) pipeStdout() *os.File {
	p.t.Helper()
	r, w, err := os.Pipe()
	must(p.t, err)
	p.t.Cleanup(func() {
		r.Close()
		w.Close()
	})
	must(p.t, r.SetReadDeadline(time.Now().Add(hangTimeout)))
	p.cmd.Stdout = w
	return r
}

// openFile opens a file for the duration of the test.
func openFile(t *testing.T, path string, flags int) *os.File {
	t.Helper()
	f, err := os.OpenFile(path, flags, 0o666)
	must(t, err)
	t.Cleanup(func() { f.Close() })
	return f
}

func writeLine(t *testing.T, path, line string) {
	t.Helper()
	must(t, os.WriteFile(path, []byte(line+"\n"), 0o666))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
