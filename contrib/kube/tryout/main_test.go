package main

import (
	"bufio"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestMain lets the test binary stand in for the tryout command.
func TestMain(m *testing.M) {
	if os.Getenv("TRYOUT_TEST_RUN_MAIN") != "" {
		main()
		return
	}
	m.Run()
}

// newModule creates a module from a directory of testdata and returns its path.
// It requires the newest client-go and knows nothing of typedqueue. Like many
// controllers, it pins client-go with a replace directive and has a vendor
// directory, which tryout must ignore.
func newModule(t *testing.T, fixture string) string {
	t.Helper()
	if testing.Short() {
		t.Skip("compiles a patched client-go")
	}

	dir := filepath.Join(t.TempDir(), fixture)
	must(t, os.CopyFS(dir, os.DirFS(filepath.Join("testdata", fixture))))
	must(t, os.Mkdir(filepath.Join(dir, "vendor"), 0o777))
	must(t, copyFile(filepath.Join(dir, "go.mod"), "../newest.mod"))
	must(t, copyFile(filepath.Join(dir, "go.sum"), "../newest.sum"))

	cmd := exec.Command("go", "mod", "edit",
		"-module=example.com/"+fixture,
		"-replace=k8s.io/client-go@v0.37.2=k8s.io/client-go@v0.37.2",
		"-droprequire="+typedqueuePath,
		"-dropreplace="+typedqueuePath,
	)
	cmd.Dir = dir
	checkRun(t, cmd, 0)
	return dir
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// tryoutCommand returns a command that runs tryout in dir. The test fails if
// the command modifies dir or leaves temporary files behind.
func tryoutCommand(t *testing.T, dir string, args ...string) *exec.Cmd {
	t.Helper()
	tempDir := t.TempDir()
	before := readTree(t, dir)
	t.Cleanup(func() {
		if diff := cmp.Diff(before, readTree(t, dir)); diff != "" {
			t.Errorf("tryout modified the module (-before +after):\n%s", diff)
		}
		if entries, err := os.ReadDir(tempDir); err != nil || len(entries) > 0 {
			t.Errorf("temporary files = %v, %v, want none", entries, err)
		}
	})

	cmd := exec.Command(os.Args[0], args...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "TRYOUT_TEST_RUN_MAIN=1", "GOFLAGS=", "GOWORK=",
		"TMPDIR="+tempDir, "GOTMPDIR="+t.TempDir())
	return cmd
}

// readTree returns the contents of the files under dir, by path.
func readTree(t *testing.T, dir string) map[string]string {
	t.Helper()
	files := make(map[string]string)
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		data, err := os.ReadFile(path)
		files[path] = string(data)
		return err
	})
	must(t, err)
	return files
}

// checkRun runs cmd, and checks its exit status and that its output contains
// each of wantOutput.
func checkRun(t *testing.T, cmd *exec.Cmd, wantStatus int, wantOutput ...string) {
	t.Helper()
	out, err := cmd.CombinedOutput()
	if got := cmd.ProcessState.ExitCode(); got != wantStatus {
		t.Fatalf("%v: exit status = %d (%v), want %d\n%s", cmd, got, err, wantStatus, out)
	}
	for _, want := range wantOutput {
		if !strings.Contains(string(out), want) {
			t.Errorf("%v: output does not contain %q:\n%s", cmd, want, out)
		}
	}
}

func TestREADMECommandsWorkInNewModule(t *testing.T) {
	readme, err := os.ReadFile("../README.md")
	must(t, err)
	match := regexp.MustCompile("(?s)```sh\n(go install.*?)```").FindSubmatch(readme)
	if match == nil {
		t.Fatal("README.md does not show how to install tryout")
	}

	dir := newModule(t, "controller")
	must(t, os.Symlink(sourceRoot(), filepath.Join(dir, "..", "typedqueue")))
	binDir := t.TempDir()
	t.Setenv("GOBIN", binDir)
	t.Setenv("PATH", binDir+string(os.PathListSeparator)+os.Getenv("PATH"))

	cmd := exec.Command("sh", "-ec", string(match[1]))
	cmd.Dir = dir
	checkRun(t, cmd, 0,
		"ok  \texample.com/controller",
		"tryout: work queues replaced: 3, of which 2 delivered items\n",
		"tryout: work queues not replaced because of a custom clock: 1\n",
		"tryout: work queues not replaced because of a custom underlying queue: 1\n",
	)
}

func TestInformersFlagReplacesInformerQueues(t *testing.T) {
	cmd := tryoutCommand(t, newModule(t, "controller"), "-informers", "-timeout=2m", ".")
	checkRun(t, cmd, 0, "tryout: informer queues replaced: 2\n")
}

func TestBuiltProgramUsesTypedqueue(t *testing.T) {
	program := filepath.Join(t.TempDir(), "program")
	checkRun(t, tryoutCommand(t, newModule(t, "program"), "--build", "-o", program, "."), 0)
	checkRun(t, exec.Command(program), 0, "*typedqueue.RateLimitingQueue[string]")
}

func TestExitStatusIsThatOfGoTest(t *testing.T) {
	dir := newModule(t, "failing")
	checkRun(t, tryoutCommand(t, dir, "."), 1, "deliberate failure", "work queues replaced: 0")
	checkRun(t, tryoutCommand(t, dir, "-count=many", "."), 2, "-count")
}

// A module has no checksum for the contents of a dependency that it does not
// import, so tryout has to download that dependency.
func TestDownloadDoesNotModifyModule(t *testing.T) {
	dir := newModule(t, "failing")
	sumFile := filepath.Join(dir, "go.sum")
	sums, err := os.ReadFile(sumFile)
	must(t, err)
	contentsSum := regexp.MustCompile(controllerRuntimePath + ` v[0-9.]+ h1:.*\n`)
	must(t, os.WriteFile(sumFile, contentsSum.ReplaceAll(sums, nil), 0o666))

	checkRun(t, tryoutCommand(t, dir, "-run=^$", "."), 0)
}

func TestInterruptRemovesTemporaryFiles(t *testing.T) {
	cmd := tryoutCommand(t, newModule(t, "blocking"), "-v", ".")
	stdout, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	for lines := bufio.NewScanner(stdout); lines.Scan(); {
		if strings.HasSuffix(lines.Text(), ": blocking") {
			break
		}
	}

	must(t, cmd.Process.Signal(os.Interrupt))

	if err := cmd.Wait(); err == nil {
		t.Error("tryout succeeded after an interrupt, want a nonzero exit status")
	}
}

func TestHelpPrintsUsage(t *testing.T) {
	checkRun(t, tryoutCommand(t, t.TempDir(), "-help"), 0, "usage: tryout", "-informers")
}

func TestBuildRejectsFlagsThatApplyOnlyToTests(t *testing.T) {
	dir := t.TempDir()
	checkRun(t, tryoutCommand(t, dir, "-build", "-informers"), 1, "-informers cannot be used with -build")
}

func TestMissingCloneIsRejected(t *testing.T) {
	checkRun(t, tryoutCommand(t, t.TempDir(), "-typedqueue", "."), 1, "is not a clone of typedqueue")
}

func TestUnsupportedProjectsAreRejected(t *testing.T) {
	const (
		emptyModule = "module m\ngo 1.25.0\n"
		useFork     = "require k8s.io/client-go v0.37.2\nreplace k8s.io/client-go => ./fork\n"
	)
	tests := []struct {
		name  string
		files map[string]string
		want  string
	}{
		{name: "no module", want: "no go.mod found"},
		{
			name:  "no client-go",
			files: map[string]string{"go.mod": emptyModule},
			want:  "k8s.io/client-go is not required by this module",
		},
		{
			name:  "fork",
			files: map[string]string{"go.mod": emptyModule + useFork},
			want:  "go.mod replaces k8s.io/client-go with a fork",
		},
		{
			name:  "workspace",
			files: map[string]string{"go.mod": emptyModule, "go.work": "go 1.25.0\nuse .\n"},
			want:  "workspaces are not supported",
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			dir := t.TempDir()
			for name, content := range tt.files {
				must(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o666))
			}
			checkRun(t, tryoutCommand(t, dir), 1, "tryout: "+tt.want)
		})
	}
}

func TestUnsupportedVersionIsRejected(t *testing.T) {
	m := module{Path: clientGoPath, Version: "v0.35.1"}
	want := "k8s.io/client-go v0.35.1 is not supported; use v0.36 or v0.37"
	if err := m.checkSupported(); err == nil || err.Error() != want {
		t.Errorf("checkSupported() = %v, want %s", err, want)
	}
}
