// Package console lets concurrent commands and a status line share a terminal.
package console

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"syscall"

	"golang.org/x/term"
)

// eraseLine clears the current line of a terminal.
const eraseLine = "\r\033[K"

// A Console serializes writes to standard output and standard error. On a
// terminal, it can show a status line below them.
type Console struct {
	stdout, stderr *stream
	onBrokenPipe   func()

	mu          sync.Mutex // held during each write; guards the fields below
	statusShown bool
	midLine     bool // the terminal's last line is unfinished output
}

// New returns a Console that calls onBrokenPipe when it finds that its
// reader has gone, as in "foreach ... | head".
func New(onBrokenPipe func()) *Console {
	c := &Console{onBrokenPipe: onBrokenPipe}
	c.stdout = c.newStream(os.Stdout)
	c.stderr = c.newStream(os.Stderr)
	return c
}

// Stdout returns a writer for standard output.
func (c *Console) Stdout() io.Writer { return c.stdout }

// Stderr returns a writer for standard error.
func (c *Console) Stderr() io.Writer { return c.stderr }

// PrintTogether prints the output of one command, with nothing in between.
func (c *Console) PrintTogether(stdout, stderr io.Reader) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	_, stdoutErr := io.Copy(writerFunc(c.stdout.writeLocked), stdout)
	_, stderrErr := io.Copy(writerFunc(c.stderr.writeLocked), stderr)
	return cmp.Or(stdoutErr, stderrErr)
}

// EndLine moves a terminal to a new line if the output did not end with one.
func (c *Console) EndLine() {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.stderr.isTerminal && c.midLine {
		c.stderr.writeLocked([]byte("\n"))
	}
}

// ShowStatus shows status on a terminal until the next write, unless that would
// overwrite output.
func (c *Console) ShowStatus(status string) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.stderr.isTerminal && !c.midLine {
		fmt.Fprint(c.stderr.file, eraseLine, status)
		c.statusShown = true
	}
}

// A stream is the standard output or standard error of a Console.
type stream struct {
	console    *Console
	file       *os.File
	isTerminal bool
}

func (c *Console) newStream(f *os.File) *stream {
	return &stream{console: c, file: f, isTerminal: term.IsTerminal(int(f.Fd()))}
}

// Write implements [io.Writer].
func (s *stream) Write(p []byte) (int, error) {
	s.console.mu.Lock()
	defer s.console.mu.Unlock()
	return s.writeLocked(p)
}

func (s *stream) writeLocked(p []byte) (int, error) {
	c := s.console
	if c.statusShown {
		fmt.Fprint(c.stderr.file, eraseLine)
		c.statusShown = false
	}

	n, err := s.file.Write(p)
	if s.isTerminal && n > 0 {
		c.midLine = p[n-1] != '\n'
	}
	if errors.Is(err, syscall.EPIPE) {
		c.onBrokenPipe()
	}
	return n, err
}

// A writerFunc adapts a function to [io.Writer].
type writerFunc func([]byte) (int, error)

// Write calls f.
func (f writerFunc) Write(p []byte) (int, error) { return f(p) }
