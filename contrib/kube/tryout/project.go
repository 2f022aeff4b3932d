package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

const (
	typedqueuePath        = "example.com/typedqueue"
	clientGoPath          = "k8s.io/client-go"
	controllerRuntimePath = "sigs.k8s.io/controller-runtime"
)

// supportedVersions lists the minor versions of each module that the patches
// are known to fit.
var supportedVersions = map[string][]string{
	clientGoPath:          {"v0.36", "v0.37"},
	controllerRuntimePath: {"v0.24", "v0.25"},
}

var errNotRequired = errors.New("not required by this module")

// A project is the module under test.
type project struct {
	dir  string   // holds go.mod
	deps []module // the dependencies to patch
}

// A module is a dependency, as described by "go list -m -json".
type module struct {
	Path    string
	Version string
	Dir     string // empty if the module has to be downloaded
	Replace *module
}

// loadProject returns the module that contains the current directory.
func loadProject(ctx context.Context) (*project, error) {
	var env struct{ GOMOD, GOWORK string }
	if err := goJSON(ctx, &env, "env", "-json", "GOMOD", "GOWORK"); err != nil {
		return nil, err
	}
	if env.GOMOD == "" || env.GOMOD == os.DevNull {
		return nil, errors.New("no go.mod found; run tryout inside your module")
	}
	if env.GOWORK != "" && env.GOWORK != "off" {
		return nil, fmt.Errorf("workspaces are not supported; set GOWORK=off to ignore %s", env.GOWORK)
	}

	clientGo, err := loadModule(ctx, clientGoPath)
	if err != nil {
		return nil, err
	}
	p := &project{dir: filepath.Dir(env.GOMOD), deps: []module{clientGo}}

	controllerRuntime, err := loadModule(ctx, controllerRuntimePath)
	switch {
	case err == nil:
		p.deps = append(p.deps, controllerRuntime)
	case !errors.Is(err, errNotRequired):
		log.Printf("not replacing controller-runtime's priority queues: %v", err)
	}
	return p, nil
}

// loadModule returns the dependency with the given path. It returns an error if
// the dependency cannot be patched.
func loadModule(ctx context.Context, path string) (module, error) {
	var m module
	if err := goJSON(ctx, &m, "list", "-mod=readonly", "-m", "-e", "-json", path); err != nil {
		return module{}, err
	}
	if m.Replace != nil && m.Replace.Path == path {
		m = *m.Replace // the replacement only selects a version
	}
	if err := m.checkSupported(); err != nil {
		return module{}, err
	}
	return m, nil
}

// download downloads m and sets m.Dir. The go command may update the main
// module's go.mod and go.sum as it does so, so modfile must name a copy.
func (m *module) download(ctx context.Context, modfile string) error {
	// Download without -json first, so that the go command prints any error.
	query := m.Path + "@" + m.Version
	if err := goCommand(ctx, "mod", "download", "-modfile="+modfile, query).Run(); err != nil {
		return err
	}
	return goJSON(ctx, m, "mod", "download", "-modfile="+modfile, "-json", query)
}

// checkSupported returns an error unless the patches fit m.
func (m module) checkSupported() error {
	if m.Version == "" {
		return fmt.Errorf("%s is %w", m.Path, errNotRequired)
	}
	if m.Replace != nil {
		return fmt.Errorf("go.mod replaces %s with a fork or a directory, which is not supported", m.Path)
	}

	supported := supportedVersions[m.Path]
	for _, minor := range supported {
		if strings.HasPrefix(m.Version, minor+".") {
			return nil
		}
	}
	return fmt.Errorf("%s %s is not supported; use %s", m.Path, m.Version, strings.Join(supported, " or "))
}

// writeModfile copies p's go.mod and go.sum to dir, edits them to use
// typedqueue and the patched dependencies, and returns the new go.mod's path.
func (p *project) writeModfile(ctx context.Context, dir, typedqueueDir string) (string, error) {
	modfile := filepath.Join(dir, "go.mod")
	if err := copyFile(modfile, filepath.Join(p.dir, "go.mod")); err != nil {
		return "", err
	}
	sums := []string{filepath.Join(p.dir, "go.sum"), filepath.Join(typedqueueDir, "go.sum")}
	if err := concatFiles(filepath.Join(dir, "go.sum"), sums...); err != nil {
		return "", err
	}

	args := []string{
		"edit",
		"-require=" + typedqueuePath + "@v0.0.0",
		"-replace=" + typedqueuePath + "=" + typedqueueDir,
	}
	for _, m := range p.deps {
		if m.Dir == "" {
			if err := m.download(ctx, modfile); err != nil {
				return "", err
			}
		}
		patchedDir, err := patchModule(m)
		if err != nil {
			return "", err
		}
		args = append(args, "-replace="+m.Path+"="+patchedDir)
	}
	args = append(args, modfile)
	return modfile, goCommand(ctx, "mod", args...).Run()
}

// copyFile copies the contents of the file src to dst.
func copyFile(dst, src string) error {
	return concatFiles(dst, src)
}

// concatFiles writes the concatenation of the files srcs to dst.
func concatFiles(dst string, srcs ...string) error {
	var all []byte
	for _, src := range srcs {
		data, err := os.ReadFile(src)
		if err != nil {
			return err
		}
		all = append(all, data...)
	}
	return os.WriteFile(dst, all, 0o666)
}

// goJSON runs the go command and decodes its output into result.
func goJSON(ctx context.Context, result any, verb string, args ...string) error {
	cmd := goCommand(ctx, verb, args...)
	cmd.Stdout = nil
	out, err := cmd.Output()
	if err != nil {
		return err
	}
	return json.Unmarshal(out, result)
}

// goCommand returns a go command that shares tryout's standard streams and is
// interrupted when ctx is done.
func goCommand(ctx context.Context, verb string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "go", append([]string{verb}, args...)...)
	cmd.Stdin = os.Stdin
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	cmd.WaitDelay = 5 * time.Second // go test can hang if interrupted while compiling
	return cmd
}
