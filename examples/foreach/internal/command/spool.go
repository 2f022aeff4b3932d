package command

import (
	"bytes"
	"io"
	"math"
	"os"
)

// maxSpoolMemory is the number of bytes that a spool keeps in memory.
const maxSpoolMemory = 256 << 10

// A spool is a buffer that overflows into a temporary file. The zero value is
// an empty spool.
type spool struct {
	head bytes.Buffer
	tail *os.File // nil until head is full
}

// Write implements [io.Writer].
func (s *spool) Write(p []byte) (int, error) {
	if s.tail != nil {
		return s.tail.Write(p)
	}
	if s.head.Len()+len(p) <= maxSpoolMemory {
		return s.head.Write(p)
	}

	f, err := os.CreateTemp("", ".foreach-")
	if err != nil {
		return 0, err
	}
	os.Remove(f.Name()) // so that even a crash leaves nothing behind
	s.tail = f
	return s.tail.Write(p)
}

// reader returns a reader that consumes what has been written.
func (s *spool) reader() io.Reader {
	if s.tail == nil {
		return &s.head
	}
	return io.MultiReader(&s.head, io.NewSectionReader(s.tail, 0, math.MaxInt64))
}

// discard releases the temporary file, if any.
func (s *spool) discard() {
	if s.tail != nil {
		s.tail.Close()
		os.Remove(s.tail.Name()) // Windows cannot remove a file that is open
	}
}
