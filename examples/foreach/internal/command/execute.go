package command

import (
	"cmp"
	"context"
	"io"
	"os"
	"os/exec"
	"time"
)

// outputDelay is how long to wait for the rest of a command's output before
// concluding that another process is keeping the pipe open.
const outputDelay = time.Second

// execute runs cmd until it exits or ctx is done, and then terminates whatever
// is left of its process group.
//
// It does not use the Cancel and WaitDelay fields of [exec.Cmd], which kill only
// the process itself and drop output that a slow writer has not yet accepted.
func execute(ctx context.Context, cmd *exec.Cmd, stdout, stderr io.Writer) error {
	stdoutPipe, err := newPipe(stdout)
	if err != nil {
		return err
	}
	defer stdoutPipe.close()
	stderrPipe, err := newPipe(stderr)
	if err != nil {
		return err
	}
	defer stderrPipe.close()

	cmd.Stdout = stdoutPipe.w
	cmd.Stderr = stderrPipe.w
	if err := startGroup(cmd); err != nil {
		return err
	}
	stdoutPipe.w.Close() // the command has its own copies
	stderrPipe.w.Close()

	runErr := waitExit(ctx, cmd)
	if ctx.Err() == nil {
		// Let a background process, such as tee, finish writing.
		stdoutPipe.waitBriefly()
		stderrPipe.waitBriefly()
	}
	terminateGroup(cmd.Process)

	// An output error comes first, because it makes the command fail too.
	err = cmp.Or(stdoutPipe.wait(ctx), stderrPipe.wait(ctx), runErr)
	switch err {
	case context.DeadlineExceeded:
		return ErrTimedOut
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
