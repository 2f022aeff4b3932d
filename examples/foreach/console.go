package main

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

// A console serializes writes to standard output and standard error. On a
// terminal, it can show a status line below them.
type console struct {
	stdout, stderr *stream
	onBrokenPipe   func()

	mu          sync.Mutex // held during each write; guards the fields below
	statusShown bool
	midLine     bool // the terminal's last line is unfinished output
}

// newConsole returns a console that calls onBrokenPipe when it finds that its
// reader has gone, as in "foreach ... | head".
func newConsole(onBrokenPipe func()) *console {
	c := &console{onBrokenPipe: onBrokenPipe}
	c.stdout = c.newStream(os.Stdout)
	c.stderr = c.newStream(os.Stderr)
	return c
}

// printTogether prints the output of one command, with nothing in between.
func (c *console) printTogether(stdout, stderr io.Reader) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	_, outErr := io.Copy(writerFunc(c.stdout.writeLocked), stdout)
	_, errErr := io.Copy(writerFunc(c.stderr.writeLocked), stderr)
	return cmp.Or(outErr, errErr)
}

// endLine moves a terminal to a new line if the output did not end with one.
func (c *console) endLine() {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.stderr.isTerminal && c.midLine {
		c.stderr.writeLocked([]byte("\n"))
	}
}

// showStatus shows status on a terminal until the next write, unless that would
// overwrite output.
func (c *console) showStatus(status string) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.stderr.isTerminal && !c.midLine {
		fmt.Fprint(c.stderr.file, eraseLine, status)
		c.statusShown = true
	}
}

// A stream is the standard output or standard error of a console.
type stream struct {
	console    *console
	file       *os.File
	isTerminal bool
}

func (c *console) newStream(f *os.File) *stream {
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
