// Package command runs an external program on a file. It bounds the memory used
// for the program's output, and terminates what is left of its process group.
package command

import (
	"cmp"
	"context"
	"errors"
	"os/exec"
	"slices"
	"strings"
	"time"

	"example.com/typedqueue/examples/foreach/internal/console"
)

// KillDelay is the time between SIGTERM and SIGKILL.
const KillDelay = 3 * time.Second

// placeholder stands for the path in a command's arguments.
const placeholder = "{}"

// ErrTimedOut is returned by [Command.Run] if its context's deadline passes.
var ErrTimedOut = errors.New("timed out")

var errTerminated = errors.New("terminated")

// A Command is a program that can be run on many files concurrently.
type Command struct {
	// Program is the name or path of the executable.
	Program string

	// Args are its arguments. The file's path replaces each "{}" in them, or
	// is appended if there is none.
	Args []string

	// Console receives the output. It must not be nil.
	Console *console.Console

	// Stream causes output to be printed as it is produced, instead of in one
	// piece when the program ends.
	Stream bool

	// AbortContext terminates the program in every call to Run when it is
	// done. It must not be nil.
	AbortContext context.Context
}

// Run runs the program on one file and prints its output. It terminates the
// program if ctx is done first.
func (c *Command) Run(ctx context.Context, path string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stop := context.AfterFunc(c.AbortContext, cancel)
	defer stop()

	cmd := exec.Command(c.Program, c.argsFor(path)...)
	defer c.Console.EndLine()
	if c.Stream {
		return execute(ctx, cmd, c.Console.Stdout(), c.Console.Stderr())
	}

	// Hold the output back so that it does not mix with that of other commands.
	var stdout, stderr spool
	defer stdout.discard()
	defer stderr.discard()
	runErr := execute(ctx, cmd, &stdout, &stderr)
	printErr := c.Console.PrintTogether(stdout.reader(), stderr.reader())
	return cmp.Or(runErr, printErr)
}

// argsFor returns the program's arguments for one file.
func (c *Command) argsFor(path string) []string {
	args := slices.Clone(c.Args)
	hasPlaceholder := func(arg string) bool { return strings.Contains(arg, placeholder) }
	if !slices.ContainsFunc(args, hasPlaceholder) {
		return append(args, path)
	}

	for i, arg := range args {
		args[i] = strings.ReplaceAll(arg, placeholder, path)
	}
	return args
}
