//go:build !unix

package command

import (
	"os"
	"os/exec"
)

// startGroup starts cmd. This system has no Unix process groups.
func startGroup(cmd *exec.Cmd) error {
	return cmd.Start()
}

// terminateGroup kills leader if it is still running, but not its descendants.
func terminateGroup(leader *os.Process) {
	leader.Kill()
}
