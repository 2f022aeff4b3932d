package main

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"
)

const (
	// placeholder stands for the path in the command's arguments.
	placeholder = "{}"

	// killDelay is the time between SIGTERM and SIGKILL.
	killDelay = 3 * time.Second

	// outputDelay is how long to wait for the rest of a command's output before
	// concluding that another process is keeping the pipe open.
	outputDelay = time.Second
)

var (
	errTimedOut   = errors.New("timed out")
	errTerminated = errors.New("terminated")
)

// A command is the program that foreach runs for each file.
type command struct {
	program  string
	args     []string // at least one contains the placeholder
	console  *console
	stream   bool            // print output as it is produced
	abortCtx context.Context // done when every run must be terminated
}

func newCommand(abortCtx context.Context, cfg config, console *console) *command {
	args := slices.Clone(cfg.args)
	hasPlaceholder := func(arg string) bool { return strings.Contains(arg, placeholder) }
	if !slices.ContainsFunc(args, hasPlaceholder) {
		args = append(args, placeholder)
	}
	return &command{
		program:  cfg.program,
		args:     args,
		console:  console,
		stream:   cfg.workers == 1,
		abortCtx: abortCtx,
	}
}

// run runs the command for one file and prints its output. It terminates the
// command if ctx is done first.
func (c *command) run(ctx context.Context, path string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stop := context.AfterFunc(c.abortCtx, cancel)
	defer stop()

	cmd := exec.Command(c.program)
	for _, arg := range c.args {
		cmd.Args = append(cmd.Args, strings.ReplaceAll(arg, placeholder, path))
	}

	defer c.console.endLine()
	if c.stream {
		return execute(ctx, cmd, c.console.stdout, c.console.stderr)
	}

	// Hold the output back so that it does not mix with that of other commands.
	var stdout, stderr spool
	defer stdout.discard()
	defer stderr.discard()
	runErr := execute(ctx, cmd, &stdout, &stderr)
	printErr := c.console.printTogether(stdout.reader(), stderr.reader())
	return cmp.Or(runErr, printErr)
}

// execute runs cmd until it exits or ctx is done, and then terminates whatever
// is left of its process group.
//
// It does not use the Cancel and WaitDelay fields of [exec.Cmd], which kill only
// the process itself and drop output that a slow writer has not yet accepted.
func execute(ctx context.Context, cmd *exec.Cmd, stdout, stderr io.Writer) error {
	outPipe, err := newPipe(stdout)
	if err != nil {
		return err
	}
	defer outPipe.close()
	errPipe, err := newPipe(stderr)
	if err != nil {
		return err
	}
	defer errPipe.close()

	cmd.Stdout = outPipe.w
	cmd.Stderr = errPipe.w
	if err := startGroup(cmd); err != nil {
		return err
	}
	outPipe.w.Close() // the command has its own copies
	errPipe.w.Close()

	runErr := waitExit(ctx, cmd)
	if ctx.Err() == nil {
		// Let a background process, such as tee, finish writing.
		outPipe.waitBriefly()
		errPipe.waitBriefly()
	}
	terminateGroup(cmd.Process)

	// An output error comes first, because it makes the command fail too.
	err = cmp.Or(outPipe.wait(ctx), errPipe.wait(ctx), runErr)
	switch err {
	case context.DeadlineExceeded:
		return errTimedOut
	case context.Canceled:
		return errTerminated
	}
	return err
}

// waitExit is like cmd.Wait but returns ctx.Err() if ctx is done first.
func waitExit(ctx context.Context, cmd *exec.Cmd) error {
	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()

	select {
	case err := <-exited:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// A pipe copies one output stream of a command to a writer.
type pipe struct {
	r, w *os.File
	done chan struct{} // closed when copying has ended
	err  error         // valid once done is closed
}

func newPipe(dst io.Writer) (*pipe, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, err
	}

	p := &pipe{r: r, w: w, done: make(chan struct{})}
	go func() {
		defer close(p.done)
		defer r.Close() // after an error, the command must not block on a full pipe
		_, p.err = io.Copy(dst, r)
	}()
	return p, nil
}

// wait waits for the end of the output, or until shortly after ctx is done.
func (p *pipe) wait(ctx context.Context) error {
	select {
	case <-p.done:
	case <-ctx.Done():
		if !p.waitBriefly() {
			return ctx.Err()
		}
	}
	return p.err
}

// waitBriefly reports whether the output ends within outputDelay.
func (p *pipe) waitBriefly() bool {
	select {
	case <-p.done:
		return true
	case <-time.After(outputDelay):
		return false
	}
}

// close stops copying. The writer is not used after close has returned.
func (p *pipe) close() {
	p.w.Close()
	p.r.Close()
	<-p.done
}
