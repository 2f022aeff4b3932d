// Tryout runs the tests of a controller with typedqueue in place of client-go's work queues. It
// changes no file of the controller.
//
//	tryout [-typedqueue DIR] [-informers] [arguments of go test]
//	tryout [-typedqueue DIR] -build [arguments of go build]
//
// It builds client-go from a patched copy, whose package util/workqueue makes its queues with
// typedqueue. The priority queues of controller-runtime are replaced in the same way. At the end it
// prints how many queues typedqueue has made, and how many client-go, and why. The exit code is that
// of go.
package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
)

const usage = `usage: tryout [-typedqueue DIR] [-informers] [arguments of go test]
       tryout [-typedqueue DIR] -build [arguments of go build]

Tryout runs the tests of the module in the current directory with typedqueue in
place of client-go's work queues. It changes no file of the module.

  -typedqueue DIR  use this clone of typedqueue, not the one tryout was built from
  -informers       let typedqueue's DeltaFIFO feed the informers, too
  -build           build a program instead of running tests; to have -informers
                   there, set TYPEDQUEUE_INFORMERS=1 when you run it
`

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	err := run(ctx, os.Args[1:])
	if exit := new(exec.ExitError); errors.As(err, &exit) { // go has said why
		os.Exit(max(exit.ExitCode(), 1))
	} else if err != nil {
		fmt.Fprintln(os.Stderr, "tryout:", err)
		os.Exit(1)
	}
}

// options are the arguments of the command.
type options struct {
	typedqueue string // the clone
	informers  bool
	build      bool
	args       []string // for go
}

func parse(args []string) (o options, help bool) {
	_, file, _, _ := runtime.Caller(0)
	o.typedqueue = filepath.Join(filepath.Dir(file), "..", "..")
	for o.args = args; len(o.args) > 0; o.args = o.args[1:] {
		name, value, found := strings.Cut(strings.Replace(o.args[0], "--", "-", 1), "=")
		switch {
		case name == "-h" || name == "-help":
			return o, true
		case name == "-informers":
			o.informers = true
		case name == "-build":
			o.build = true
		case name == "-typedqueue" && found:
			o.typedqueue = value
		case name == "-typedqueue" && len(o.args) > 1:
			o.args = o.args[1:]
			o.typedqueue = o.args[0]
		default:
			return o, false
		}
	}
	return o, false
}

func run(ctx context.Context, args []string) error {
	o, help := parse(args)
	if help {
		fmt.Print(usage)
		return nil
	}
	typedqueue, err := filepath.Abs(o.typedqueue)
	if err != nil {
		return err
	}
	if _, err := os.Stat(filepath.Join(typedqueue, "deltafifo.go")); err != nil {
		return fmt.Errorf("there is no typedqueue in %s: say with -typedqueue where your clone is", typedqueue)
	}
	gomod, modules, err := findProject(ctx)
	if err != nil {
		return err
	}
	temp, err := os.MkdirTemp("", "tryout")
	if err != nil {
		return err
	}
	defer os.RemoveAll(temp)
	modfile := filepath.Join(temp, "go.mod")
	if err := writeModfile(ctx, modfile, gomod, typedqueue, modules); err != nil {
		return err
	}
	flags := []string{"-modfile=" + modfile, "-mod=mod"}
	if o.build {
		return goCommand(ctx, slices.Concat([]string{"build"}, flags, o.args)).Run()
	}
	return test(ctx, filepath.Join(temp, "made"), o.informers, append(flags, o.args...))
}

// test runs go test, and prints what the tests have noted in the file called made: a line for each
// queue.
func test(ctx context.Context, made string, informers bool, args []string) error {
	if err := os.WriteFile(made, nil, 0o666); err != nil {
		return err
	}
	cmd := goCommand(ctx, append([]string{"test", "-count=1"}, args...)) // a cached result may come from a run with other queues
	cmd.Env = append(os.Environ(), "TYPEDQUEUE_TRYOUT="+made)
	if informers {
		cmd.Env = append(cmd.Env, "TYPEDQUEUE_INFORMERS=1")
	}
	err := cmd.Run()
	content, _ := os.ReadFile(made)
	count := make(map[string]int)
	for kind := range strings.FieldsFuncSeq(string(content), func(r rune) bool { return r == '\n' }) {
		count[kind]++
	}
	for _, kind := range slices.Backward(slices.Sorted(maps.Keys(count))) {
		fmt.Fprintf(os.Stderr, "tryout: %s: %d\n", kind, count[kind])
	}
	if len(count) == 0 {
		fmt.Fprintln(os.Stderr, "tryout: no test has made a work queue")
	}
	return err
}
