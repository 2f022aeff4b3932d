//go:build unix

package command

import (
	"os"
	"os/exec"
	"syscall"
	"time"
)

const groupPollInterval = 10 * time.Millisecond

// startGroup starts cmd in a new session, and thus a new process group. Ctrl-C
// does not reach it there, and it can be signaled together with its descendants.
func startGroup(cmd *exec.Cmd) error {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	return cmd.Start()
}

// terminateGroup sends SIGTERM to the process group of leader and waits for it
// to exit. After KillDelay it sends SIGKILL.
func terminateGroup(leader *os.Process) {
	group := -leader.Pid
	if err := syscall.Kill(group, syscall.SIGTERM); err != nil {
		return // the group is already empty
	}

	// A process can wait only for its own children, so poll with signal 0.
	deadline := time.Now().Add(KillDelay)
	for time.Now().Before(deadline) {
		time.Sleep(groupPollInterval)
		if err := syscall.Kill(group, 0); err != nil {
			return
		}
	}
	syscall.Kill(group, syscall.SIGKILL)
}
