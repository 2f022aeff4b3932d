//go:build !unix

package bench

import (
	"testing"
	"time"
)

func cpuTime(b *testing.B) time.Duration {
	b.Skip("measuring CPU time requires getrusage")
	return 0
}
