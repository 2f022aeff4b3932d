package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// A module is what go list says about one.
type module struct {
	Path, Version, Dir string
	Replace            *module // what is used instead
}

// findProject returns the go.mod of the module in the current directory, and the modules to patch.
func findProject(ctx context.Context) (gomod string, modules []module, err error) {
	var env struct{ GOMOD, GOWORK string }
	if err := goJSON(ctx, &env, "env", "-json", "GOMOD", "GOWORK"); err != nil {
		return "", nil, err
	}
	if env.GOMOD == "" || env.GOMOD == os.DevNull {
		return "", nil, errors.New("there is no go.mod here: run tryout in the directory of your module")
	}
	if env.GOWORK != "" && env.GOWORK != "off" {
		return "", nil, fmt.Errorf("workspaces are not supported: set GOWORK=off to do without %s", env.GOWORK)
	}
	client, err := findModule(ctx, "k8s.io/client-go", "v0.36", "v0.37")
	if err != nil {
		return "", nil, err
	}
	modules = append(modules, client)
	runtime, err := findModule(ctx, "sigs.k8s.io/controller-runtime", "v0.24", "v0.25")
	if err == nil {
		modules = append(modules, runtime)
	} else if !errors.Is(err, errUnused) {
		fmt.Fprintln(os.Stderr, "tryout: the priority queues of controller-runtime are not replaced:", err)
	}
	return env.GOMOD, modules, nil
}

var errUnused = errors.New("is not used by your module")

// findModule returns the module called path if the project uses one of these versions.
func findModule(ctx context.Context, path string, versions ...string) (m module, err error) {
	if err := goJSON(ctx, &m, "list", "-mod=readonly", "-m", "-e", "-json", path); err != nil {
		return m, err
	}
	if m.Replace != nil && m.Replace.Path == path { // with another version
		m = *m.Replace
	}
	if err := m.check(versions); err != nil || m.Dir != "" {
		return m, err
	}
	// It is not in the module cache yet. Only without -json does go say what goes wrong.
	version := path + "@" + m.Version
	if err := goCommand(ctx, []string{"mod", "download", version}).Run(); err != nil {
		return m, err
	}
	return m, goJSON(ctx, &m, "mod", "download", "-json", version)
}

// check returns an error unless m is one of these versions.
func (m module) check(versions []string) error {
	switch {
	case m.Version == "":
		return fmt.Errorf("%s %w", m.Path, errUnused)
	case m.Replace != nil:
		return fmt.Errorf("your go.mod replaces %s with a fork or a directory, which is not supported", m.Path)
	case !slices.ContainsFunc(versions, func(v string) bool { return strings.HasPrefix(m.Version, v+".") }):
		return fmt.Errorf("%s %s is not supported, only %s", m.Path, m.Version, strings.Join(versions, " and "))
	}
	return nil
}

// writeModfile writes a copy of gomod that uses this clone of typedqueue and patched modules, and the
// go.sum that belongs to it.
func writeModfile(ctx context.Context, modfile, gomod, typedqueue string, modules []module) error {
	edits := []string{"mod", "edit", "-require=example.com/typedqueue@v0.0.0", "-replace=example.com/typedqueue=" + typedqueue}
	for _, m := range modules {
		dir, err := patched(m)
		if err != nil {
			return err
		}
		edits = append(edits, "-replace="+m.Path+"="+dir)
	}
	if err := joinFiles(modfile, gomod); err != nil {
		return err
	}
	gosum := func(gomod string) string { return strings.TrimSuffix(gomod, ".mod") + ".sum" }
	if err := joinFiles(gosum(modfile), gosum(gomod), filepath.Join(typedqueue, "go.sum")); err != nil {
		return err
	}
	return goCommand(ctx, append(edits, modfile)).Run()
}

// joinFiles writes the contents of all sources, one after the other, to a file.
func joinFiles(to string, sources ...string) error {
	var all []byte
	for _, source := range sources {
		content, err := os.ReadFile(source)
		if err != nil {
			return err
		}
		all = append(all, content...)
	}
	return os.WriteFile(to, all, 0o666)
}

// goJSON runs go and decodes what it prints.
func goJSON(ctx context.Context, result any, args ...string) error {
	cmd := goCommand(ctx, args)
	cmd.Stdout = nil
	out, err := cmd.Output()
	if err != nil {
		return err
	}
	return json.Unmarshal(out, result)
}

// goCommand returns a command that runs go, and interrupts it when ctx is done.
func goCommand(ctx context.Context, args []string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	cmd.WaitDelay = 5 * time.Second // go test can hang if it is interrupted while it compiles
	return cmd
}
