package blocking

import (
	"os"
	"testing"
	"time"
)

// TestBlocks runs until the go command that started it has exited.
func TestBlocks(t *testing.T) {
	parent := os.Getppid()
	t.Log("blocking")
	for os.Getppid() == parent {
		time.Sleep(10 * time.Millisecond)
	}
}
