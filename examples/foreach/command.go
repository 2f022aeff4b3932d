package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"
)

// runCommand runs the user's command on a file, and terminates it if ctx is
// done first. The command shares our process group and our output, so job
// control and redirection apply to it too.
func (c *config) runCommand(ctx context.Context, path string) error {
	args := make([]string, len(c.args))
	for i, arg := range c.args {
		args[i] = strings.ReplaceAll(arg, "{}", path)
	}
	if slices.Equal(args, c.args) {
		args = append(args, path)
	}

	cmd := exec.CommandContext(ctx, c.program, args...)
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = max(c.grace, time.Nanosecond) // zero would wait forever

	err := cmd.Run()
	if err != nil && ctx.Err() == context.DeadlineExceeded {
		return fmt.Errorf("timed out after %v", c.timeout)
	}

	// Ctrl-C may end the command before it cancels ctx. Returning now would
	// count as a failure and start the next command.
	if wasInterrupted(err) {
		select {
		case <-ctx.Done():
		case <-time.After(time.Second):
		}
	}
	return err
}

// wasInterrupted reports whether a command died of SIGINT, or exited with the
// code that conventionally says so.
func wasInterrupted(err error) bool {
	exit, ok := errors.AsType[*exec.ExitError](err)
	if !ok {
		return false
	}
	status := exit.Sys().(syscall.WaitStatus)
	return status.Signal() == syscall.SIGINT || status.ExitStatus() == 128+int(syscall.SIGINT)
}
