// Package apiserver runs a real Kubernetes API server for a test.
package apiserver

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/envtest"
)

// timeout is how long a program may take to start or stop on a busy machine.
const timeout = 5 * time.Minute

// A Server is a kube-apiserver with its own etcd. Both listen on loopback.
type Server struct {
	env     envtest.Environment
	pidFile string // of kube-apiserver
}

// Start starts a Server that runs until the test ends.
//
// It looks for kube-apiserver and etcd in the directory KUBEBUILDER_ASSETS, and
// then in PATH. If one is missing, Start skips the test, or fails it if the
// environment variable CI is set, so that a CI run cannot pass by skipping.
func Start(t testing.TB) *Server {
	t.Helper()
	apiServer := writeLauncher(t, find(t, "kube-apiserver"))
	etcd := writeLauncher(t, find(t, "etcd"))

	s := &Server{pidFile: apiServer + ".pid"}
	s.env = envtest.Environment{
		ControlPlane: envtest.ControlPlane{
			// With a CertDir, the certificates survive a restart.
			APIServer: &envtest.APIServer{Path: apiServer, CertDir: t.TempDir()},
			Etcd:      &envtest.Etcd{Path: etcd, DataDir: t.TempDir()},
		},
		ControlPlaneStartTimeout: timeout,
		ControlPlaneStopTimeout:  timeout,
		UseExistingCluster:       new(false),
	}
	if _, err := s.env.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.env.Stop(); err != nil {
			t.Error(err)
		}
	})
	return s
}

// Config returns a new configuration for an administrator's client, without a
// client-side rate limit.
func (s *Server) Config() *rest.Config {
	config := rest.CopyConfig(s.env.Config)
	config.QPS = -1
	return config
}

// KubeConfig returns the contents of a kubeconfig file for an administrator.
func (s *Server) KubeConfig() []byte {
	return s.env.KubeConfig
}

// Kill kills kube-apiserver with SIGKILL.
func (s *Server) Kill(t testing.TB) {
	t.Helper()
	kill := exec.Command("sh", "-c", `kill -KILL "$(cat "$0")"`, s.pidFile)
	if out, err := kill.CombinedOutput(); err != nil {
		t.Fatalf("killing kube-apiserver: %v\n%s", err, out)
	}

	// Stop waits for the process to exit, and so to release its port.
	if err := s.env.ControlPlane.APIServer.Stop(); err != nil && !errors.Is(err, os.ErrProcessDone) {
		t.Fatal(err)
	}
}

// Crash kills kube-apiserver, and starts it again at the same address. The
// objects survive, but the history that watches resume from is lost.
func (s *Server) Crash(t testing.TB) {
	t.Helper()
	s.Kill(t)
	if err := s.env.ControlPlane.APIServer.Start(); err != nil {
		t.Fatal(err)
	}
}

// find returns the path of the named program, as described at Start.
func find(t testing.TB, name string) string {
	t.Helper()
	for _, file := range []string{filepath.Join(os.Getenv("KUBEBUILDER_ASSETS"), name), name} {
		if path, err := exec.LookPath(file); err == nil {
			return path
		}
	}

	message := name + " is not in KUBEBUILDER_ASSETS or PATH; see test/README.md"
	if os.Getenv("CI") != "" {
		t.Fatal(message)
	}
	t.Skip(message)
	return ""
}

// launcher is a script that records its process ID and then becomes a program.
// It also kills the program if the test's process exits first, since a test that
// times out or is interrupted runs no cleanup.
const launcher = `#!/bin/sh
echo $$ >"$0.pid"
(
	while kill -0 $PPID; do
		sleep 1
		kill -0 $$ || exit
	done
	kill -KILL $$
) >/dev/null 2>&1 &
exec %q "$@"
`

// writeLauncher returns the path of a new launcher for program.
func writeLauncher(t testing.TB, program string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), filepath.Base(program))
	if err := os.WriteFile(path, fmt.Appendf(nil, launcher, program), 0o700); err != nil {
		t.Fatal(err)
	}
	return path
}
