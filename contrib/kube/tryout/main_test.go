package main

import (
	"bytes"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestMain lets the tests run this program as the command.
func TestMain(m *testing.M) {
	if os.Getenv("TRYOUT_TEST") != "" {
		main()
		os.Exit(0)
	}
	os.Exit(m.Run())
}

// newProject writes the module of a controller with the newest client-go. It has a vendor directory,
// which tryout must not use.
func newProject(t *testing.T) (dir string) {
	t.Helper()
	dir = t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "vendor"), 0o777); err != nil {
		t.Fatal(err)
	}
	for to, from := range map[string]string{"go.mod": "../newest.mod", "go.sum": "../newest.sum", "controller_test.go": "testdata/controller_test.go"} {
		if err := joinFiles(filepath.Join(dir, to), from); err != nil {
			t.Fatal(err)
		}
	}
	edit(t, dir, "-module=example.com/controller",
		"-replace=k8s.io/client-go@v0.37.2=k8s.io/client-go@v0.37.2",
		"-droprequire=example.com/typedqueue", "-dropreplace=example.com/typedqueue")
	return dir
}

func edit(t *testing.T, dir string, flags ...string) {
	t.Helper()
	cmd := exec.Command("go", append([]string{"mod", "edit"}, flags...)...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("go mod edit: %v\n%s", err, out)
	}
}

func command(t *testing.T, dir string, args ...string) *exec.Cmd {
	cmd := exec.Command(os.Args[0], args...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "TRYOUT_TEST=1", "GOFLAGS=", "GOWORK=", "TMPDIR="+t.TempDir())
	return cmd
}

// content returns the content of all files in the directories.
func content(t *testing.T, dirs ...string) map[string]string {
	t.Helper()
	files := make(map[string]string)
	for _, dir := range dirs {
		err := filepath.WalkDir(dir, func(name string, d os.DirEntry, err error) error {
			if err != nil || d.IsDir() {
				files[name] = "directory"
				return err
			}
			text, err := os.ReadFile(name)
			files[name] = string(text)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return files
}

func TestTryout(t *testing.T) {
	dir := newProject(t)
	for _, test := range []struct {
		name string
		args string
		exit int
		want []string
	}{
		{"passes", "-informers -timeout=1m -run=Controller|Version|Clock|Priority .", 0, []string{
			"ok  \texample.com/controller",
			"tryout: work queues by typedqueue: 2\n",
			"tryout: work queues by client-go, because they have a clock of their own: 1\n",
			"tryout: informers by typedqueue: 2\n",
		}},
		{"informers of client-go", "-run=Controller", 0, []string{"tryout: work queues by typedqueue: 1\n"}},
		{"fails", "-run=Failure .", 1, []string{"this test fails", "tryout: no test has made a work queue"}},
		{"wrong flag", "-count=many .", 2, []string{"-count"}},
		{"build", "--build -o /dev/null .", 1, []string{"no non-test Go files"}},
		{"no clone", "-typedqueue testdata .", 1, []string{"say with -typedqueue where your clone is"}},
		{"help", "-help", 0, []string{"usage: tryout"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			cmd := command(t, dir, strings.Fields(test.args)...)
			temp := strings.TrimPrefix(cmd.Env[len(cmd.Env)-1], "TMPDIR=")
			before := content(t, dir, temp)
			out, _ := cmd.CombinedOutput()
			if code := cmd.ProcessState.ExitCode(); code != test.exit {
				t.Errorf("exit code %d, want %d", code, test.exit)
			}
			for _, want := range test.want {
				if !bytes.Contains(out, []byte(want)) {
					t.Errorf("missing in the output: %s", want)
				}
			}
			if !maps.Equal(before, content(t, dir, temp)) {
				t.Error("it has changed files")
			}
			if t.Failed() {
				t.Logf("%s", out)
			}
		})
	}
}

func TestInterrupt(t *testing.T) {
	cmd := command(t, newProject(t), "-v", "-run=Slow", ".")
	temp := strings.TrimPrefix(cmd.Env[len(cmd.Env)-1], "TMPDIR=")
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	if _, err := out.Read(make([]byte, 1)); err != nil {
		t.Error(err)
	}
	if err := cmd.Process.Signal(os.Interrupt); err != nil {
		t.Error(err)
	}
	if err := cmd.Wait(); err == nil {
		t.Error("exit code 0 after an interrupt")
	}
	if left := content(t, temp); len(left) != 1 {
		t.Errorf("it has left files: %v", left)
	}
}

func TestUnsupported(t *testing.T) {
	for _, test := range []struct {
		name, want string
		change     func(dir string)
	}{
		{"workspace", "workspaces are not supported", func(dir string) {
			if err := os.WriteFile(filepath.Join(dir, "go.work"), []byte("go 1.26.0\nuse .\n"), 0o666); err != nil {
				t.Error(err)
			}
		}},
		{"replaced", "your go.mod replaces k8s.io/client-go with a fork or a directory", func(dir string) {
			edit(t, dir, "-replace=k8s.io/client-go=example.com/fork@v0.37.2")
		}},
		{"unused", "k8s.io/client-go is not used by your module", func(dir string) {
			if err := os.WriteFile(filepath.Join(dir, "go.mod"), []byte("module m\n"), 0o666); err != nil {
				t.Error(err)
			}
		}},
		{"no module", "there is no go.mod here", func(dir string) {
			if err := os.Remove(filepath.Join(dir, "go.mod")); err != nil {
				t.Error(err)
			}
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			dir := newProject(t)
			test.change(dir)
			out, err := command(t, dir).CombinedOutput()
			if err == nil || !bytes.Contains(out, []byte("tryout: "+test.want)) {
				t.Errorf("%v, want the sentence %q in\n%s", err, test.want, out)
			}
		})
	}
}

func TestUnsupportedVersion(t *testing.T) {
	m := module{Path: "k8s.io/client-go", Version: "v0.35.1"}
	want := "k8s.io/client-go v0.35.1 is not supported, only v0.36 and v0.37"
	if err := m.check([]string{"v0.36", "v0.37"}); err == nil || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
}
