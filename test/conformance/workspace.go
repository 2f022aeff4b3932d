package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
)

// A workspace is the directory for programs and test output. It is kept between
// runs and shared by concurrent ones.
type workspace struct {
	dir string
}

func newWorkspace() (workspace, error) {
	cacheDir, err := os.UserCacheDir()
	if err != nil {
		return workspace{}, err
	}
	dir := filepath.Join(cacheDir, "typedqueue-conformance")
	return workspace{dir: dir}, os.MkdirAll(dir, 0o777)
}

func (ws workspace) path(name string) string {
	return filepath.Join(ws.dir, name)
}

// environ returns an environment in which tests find the servers. Kubernetes
// looks in PATH, and controller-runtime in KUBEBUILDER_ASSETS.
func (ws workspace) environ() []string {
	return append(os.Environ(),
		"PATH="+ws.dir+string(os.PathListSeparator)+os.Getenv("PATH"),
		"KUBEBUILDER_ASSETS="+ws.dir,
	)
}

func (ws workspace) buildTryout(ctx context.Context) error {
	return ws.build(ctx, "tryout", kubeDir, "./tryout")
}

func (ws workspace) buildServers(ctx context.Context) error {
	if err := ws.build(ctx, "etcd", ".", "go.etcd.io/etcd/server/v3"); err != nil {
		return err
	}
	return ws.build(ctx, "kube-apiserver", ".", "k8s.io/kubernetes/cmd/kube-apiserver")
}

// build brings the named program up to date, from pkg of the module in dir.
func (ws workspace) build(ctx context.Context, program, dir, pkg string) error {
	return ws.withLock(program, func() error {
		_, err := goOutput(ctx, dir, "build", "-o", ws.path(program), pkg)
		return err
	})
}

// withLock calls f while no other process holds the named lock.
func (ws workspace) withLock(name string, f func() error) error {
	file, err := os.Create(ws.path(name + ".lock"))
	if err != nil {
		return err
	}
	defer file.Close() // releases the lock

	if err := syscall.Flock(int(file.Fd()), syscall.LOCK_EX); err != nil {
		return fmt.Errorf("locking %s: %w", file.Name(), err)
	}
	return f()
}

// goOutput runs the go command in dir and returns its standard output.
func goOutput(ctx context.Context, dir string, args ...string) (string, error) {
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Dir = dir
	cmd.Stderr = &stderr

	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%v: %w\n%s", cmd, err, &stderr)
	}
	return strings.TrimSpace(string(out)), nil
}
