package main

import (
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"runtime"
	"time"
)

const usage = `usage: foreach [flags] DIR COMMAND [ARG...]

Foreach runs COMMAND for each file under DIR, and again whenever a file changes.
The file's path replaces each {} in an ARG, or else becomes the last argument.
A script file receives the path as "$1", and an sh -c script as "$0":

	foreach . sh -c 'wc -l <"$0"'

Never put {} inside an sh -c script. The shell would interpret the path as code,
so a crafted file name could run any command. Use "$0" as shown above.

`

// A config is the parsed command line. See parseFlags for the flags' meanings.
type config struct {
	dir     string
	program string
	args    []string

	once        bool
	match       string
	hidden      bool
	workers     int
	attempts    int
	timeout     time.Duration
	grace       time.Duration
	debounce    time.Duration
	minInterval time.Duration // -every
	httpAddr    string
}

// parseFlags parses the command line, and exits if it is invalid.
func parseFlags() config {
	var c config
	flag.BoolVar(&c.once, "once", false,
		"process each file once and exit, instead of watching for changes")
	flag.StringVar(&c.match, "match", "*",
		"process only files whose names match `pattern`, such as '*.go'")
	flag.BoolVar(&c.hidden, "hidden", false,
		"include files and directories whose names begin with a dot")
	flag.IntVar(&c.workers, "workers", runtime.GOMAXPROCS(0),
		"run up to `n` commands at once; with 1, output is streamed")
	flag.IntVar(&c.attempts, "attempts", 0,
		"give up on a file after `n` consecutive failures (default 1 with -once, else no limit)")
	flag.DurationVar(&c.timeout, "timeout", 0,
		"terminate a command that runs this long, and count it as failed (default no limit)")
	flag.DurationVar(&c.grace, "grace", 5*time.Second,
		"how long running commands may continue after an interrupt")
	flag.DurationVar(&c.debounce, "debounce", time.Second,
		"when watching, how long a file must be unchanged before it is processed")
	flag.DurationVar(&c.minInterval, "every", 0,
		"when watching, the minimum interval between runs for the same file")
	flag.StringVar(&c.httpAddr, "http", "",
		"show the queue on a web page at `address`, such as localhost:8080")
	flag.Usage = func() {
		fmt.Fprint(flag.CommandLine.Output(), usage)
		flag.PrintDefaults()
	}

	flag.Parse()
	if flag.NArg() < 2 {
		flag.Usage()
		os.Exit(exitUsage)
	}
	c.dir = filepath.Clean(flag.Arg(0))
	c.program = flag.Arg(1)
	c.args = flag.Args()[2:]
	if c.once && c.attempts == 0 {
		c.attempts = 1
	}

	if err := c.validate(); err != nil {
		log.Print(err)
		os.Exit(exitUsage)
	}
	return c
}

func (c *config) validate() error {
	switch {
	case c.workers < 1:
		return errors.New("-workers must be at least 1")
	case c.attempts < 0:
		return errors.New("-attempts must not be negative")
	case min(c.timeout, c.grace, c.debounce, c.minInterval) < 0:
		return errors.New("durations must not be negative")
	}

	// Unlike filepath.Match, path.Match always checks the whole pattern.
	if _, err := path.Match(c.match, ""); err != nil {
		return fmt.Errorf("-match: %w", err)
	}
	if _, err := os.ReadDir(c.dir); err != nil {
		return err
	}
	_, err := exec.LookPath(c.program)
	return err
}
