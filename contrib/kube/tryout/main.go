// Tryout runs the tests of a Kubernetes controller with typedqueue in place of
// client-go's work queues, without modifying the controller's files.
//
// Usage:
//
//	tryout [flags] [go test arguments]
//	tryout [flags] -build [go build arguments]
//
// Tryout builds the module in the current directory against patched copies of
// client-go and controller-runtime, whose constructors return typedqueue's
// queues with RetryOnAdd set. A queue that is configured with a custom clock or
// a custom underlying queue is not replaced. At the end, tryout prints how many
// queues of each kind the tests created, and exits with the go command's status.
// Tryout passes -count=1 to go test, since cached tests create no queues.
//
// Run "tryout -help" for the flags.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
)

const usage = `usage: tryout [flags] [go test arguments]
       tryout [flags] -build [go build arguments]

Tryout runs the tests of the module in the current directory with typedqueue in
place of client-go's work queues. It does not modify the module.

`

func main() {
	log.SetFlags(0)
	log.SetPrefix("tryout: ")

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, parseArgs(os.Args[1:]))
	stop()

	var exit *exec.ExitError
	if errors.As(err, &exit) {
		// The go command has already printed the reason. Its exit code is -1 if
		// a signal ended it.
		os.Exit(max(exit.ExitCode(), 1))
	}
	if err != nil {
		log.Fatal(err)
	}
}

// options holds the parsed command line.
type options struct {
	typedqueueDir string
	informers     bool
	build         bool
	goArgs        []string
}

// parseArgs parses tryout's own flags. The first argument that is not one of
// them starts the arguments for the go command.
func parseArgs(args []string) options {
	var opts options
	flags := flag.NewFlagSet("tryout", flag.ExitOnError)
	flags.StringVar(&opts.typedqueueDir, "typedqueue", sourceRoot(),
		"use the clone of typedqueue in `dir`")
	flags.BoolVar(&opts.informers, "informers", false,
		"also use typedqueue's DeltaFIFO in informers\n"+
			"(with -build, set TYPEDQUEUE_INFORMERS=1 when running the program instead)")
	flags.BoolVar(&opts.build, "build", false,
		"build a program instead of running tests")
	flags.Usage = func() {
		fmt.Fprint(flags.Output(), usage)
		flags.PrintDefaults()
	}

	// Parse stops at a positional argument, but would reject a flag that is
	// meant for the go command.
	end := slices.IndexFunc(args, func(arg string) bool {
		name, _, _ := strings.Cut(strings.TrimLeft(arg, "-"), "=")
		known := flags.Lookup(name) != nil || name == "h" || name == "help"
		return strings.HasPrefix(arg, "-") && !known
	})
	if end < 0 {
		end = len(args)
	}
	flags.Parse(args[:end])
	opts.goArgs = slices.Concat(flags.Args(), args[end:])
	return opts
}

// sourceRoot returns the root of the clone that tryout was built from.
func sourceRoot() string {
	_, file, _, _ := runtime.Caller(0)
	return filepath.Join(filepath.Dir(file), "..", "..", "..")
}

// resolveClone checks that dir is a clone of typedqueue and returns its
// canonical path, so that every way of naming it shares the build cache.
func resolveClone(dir string) (string, error) {
	if _, err := os.Stat(filepath.Join(dir, "deltafifo.go")); err != nil {
		return "", fmt.Errorf("%s is not a clone of typedqueue; specify one with -typedqueue", dir)
	}
	abs, err := filepath.Abs(dir)
	if err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(abs)
}

func run(ctx context.Context, opts options) error {
	if opts.build && opts.informers {
		return errors.New("-informers cannot be used with -build; " +
			"set TYPEDQUEUE_INFORMERS=1 when running the program instead")
	}
	typedqueueDir, err := resolveClone(opts.typedqueueDir)
	if err != nil {
		return err
	}
	proj, err := loadProject(ctx)
	if err != nil {
		return err
	}

	tempDir, err := os.MkdirTemp("", "tryout")
	if err != nil {
		return err
	}
	defer os.RemoveAll(tempDir)

	modfile, err := proj.writeModfile(ctx, tempDir, typedqueueDir)
	if err != nil {
		return err
	}
	args := append([]string{"-modfile=" + modfile, "-mod=mod"}, opts.goArgs...)
	if opts.build {
		return goCommand(ctx, "build", args...).Run()
	}
	return runTests(ctx, opts, tempDir, args)
}

// runTests runs go test with args and reports which queues the tests used.
func runTests(ctx context.Context, opts options, tempDir string, args []string) error {
	eventLog := filepath.Join(tempDir, "events")
	if err := os.WriteFile(eventLog, nil, 0o666); err != nil {
		return err
	}

	// A test whose result is cached would not run, and so log no events.
	cmd := goCommand(ctx, "test", append([]string{"-count=1"}, args...)...)
	cmd.Env = append(os.Environ(), "TYPEDQUEUE_TRYOUT="+eventLog)
	if opts.informers {
		cmd.Env = append(cmd.Env, "TYPEDQUEUE_INFORMERS=1")
	}
	testErr := cmd.Run()

	events, err := os.ReadFile(eventLog)
	if err != nil {
		return err
	}
	printReport(string(events))
	return testErr
}

// printReport summarizes the event log, to which the patched packages in every
// test process append one word per event. test/conformance reads it too.
func printReport(events string) {
	counts := make(map[string]int)
	for event := range strings.FieldsSeq(events) {
		counts[event]++
	}

	log.Printf("work queues replaced: %d, of which %d delivered items",
		counts["replaced"], counts["exercised"])
	if n := counts["custom-clock"]; n > 0 {
		log.Printf("work queues not replaced because of a custom clock: %d", n)
	}
	if n := counts["custom-queue"]; n > 0 {
		log.Printf("work queues not replaced because of a custom underlying queue: %d", n)
	}
	if n := counts["informer"]; n > 0 {
		log.Printf("informer queues replaced: %d", n)
	}
}
