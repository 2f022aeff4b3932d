//go:build unix

package etcd_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"example.com/typedqueue/internal/check"
)

func TestReadmeProgram(t *testing.T) {
	program := buildReadmeProgram(t)
	t.Run("ships orders and leaves on a signal", func(t *testing.T) { testShipAndLeave(t, program) })
	t.Run("fails over to another endpoint", func(t *testing.T) { testEndpointFailover(t, program) })
	t.Run("is killed by a second signal", func(t *testing.T) { testSecondSignal(t, program) })
}

func testShipAndLeave(t *testing.T, program string) {
	c := startCluster(t)

	for _, sig := range []os.Signal{os.Interrupt, syscall.SIGTERM} {
		cmd := startProgram(t, program, c.addr())

		c.put("/orders/1", "3 apples")
		c.waitForValue("/shipped/1", "shipped 3 apples")
		c.delete("/orders/1")
		c.waitForValue("/shipped/1", "")

		sendSignal(t, cmd, sig)
		if err := cmd.Wait(); err != nil {
			t.Errorf("after signal %q: %v, want exit status 0", sig, err)
		}
		if got := c.list("/shippers/"); len(got) != 0 {
			t.Fatalf("after signal %q: members = %v, want none", sig, got)
		}
	}
}

// Two proxies for one server stand in for two nodes of a cluster.
func testEndpointFailover(t *testing.T, program string) {
	c := startCluster(t)
	first, second := newProxy(t), newProxy(t)
	first.connect(c.addr())
	startProgram(t, program, first.addr()+","+second.addr())

	c.put("/orders/1", "3 apples")
	c.waitForValue("/shipped/1", "shipped 3 apples")

	first.disconnect()
	second.connect(c.addr())
	c.put("/orders/2", "4 pears")
	c.waitForValue("/shipped/2", "shipped 4 pears")
}

func testSecondSignal(t *testing.T, program string) {
	c := startCluster(t)
	cmd := startProgram(t, program, c.addr())
	c.put("/orders/1", "3 apples")
	c.waitForValue("/shipped/1", "shipped 3 apples")

	// Without etcd, an orderly shutdown has to wait for its requests to time out.
	c.stop()
	go func() {
		for cmd.Process.Signal(syscall.SIGTERM) == nil {
			time.Sleep(pollInterval)
		}
	}()
	if got, want := fmt.Sprint(cmd.Wait()), "signal: terminated"; got != want {
		t.Errorf("Wait() = %s, want %s", got, want)
	}
}

// startProgram starts the README's program, which runs until the test ends.
func startProgram(t *testing.T, program, endpoints string) *exec.Cmd {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, "-endpoints", endpoints)
	cmd.Stderr = os.Stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cmd.Wait() })
	return cmd
}

// buildReadmeProgram follows the README's instructions in a new module, and
// returns the path of the executable.
func buildReadmeProgram(t *testing.T) string {
	t.Helper()
	readme, err := os.ReadFile("../../contrib/etcd/README.md")
	if err != nil {
		t.Fatal(err)
	}
	program := firstCodeBlock(string(readme), "go")
	commands := "go mod init shipping\n" + firstCodeBlock(string(readme), "sh")

	module := check.Install(t, "../..", "contrib/etcd", commands, map[string]string{"main.go": program})
	return filepath.Join(module, "shipping")
}

func firstCodeBlock(markdown, language string) string {
	_, rest, _ := strings.Cut(markdown, fmt.Sprintf("```%s\n", language))
	code, _, _ := strings.Cut(rest, "```")
	return code
}
