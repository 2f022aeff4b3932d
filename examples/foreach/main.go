// Command foreach runs a command for each file below a directory, and again for each file that changes.
//
// It is a controller: files.go finds out which files have changed, and a queue calls runner.run for each of them.
package main

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"log"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/debugpage"
)

func main() {
	once := flag.Bool("once", false, "run COMMAND for each file and exit; the exit code is 1 if any has failed")
	match := flag.String("match", "*", "only files whose names match this `pattern`, such as '*.go'")
	hidden := flag.Bool("hidden", false, "include files and directories whose names begin with a dot")
	workers := flag.Int("workers", runtime.NumCPU(), "how many commands run at once")
	attempts := flag.Int("attempts", 0, "give up on a file after this many failures in a row (default 1 with -once, else never)")
	every := flag.Duration("every", 0, "run COMMAND for the same file at most once in this time, such as 10s")
	addr := flag.String("http", "", "show the queue on a web page at this `address`, such as localhost:8080")
	flag.Usage = func() {
		fmt.Fprint(flag.CommandLine.Output(), `usage: foreach [flags] DIR COMMAND [ARG...]

Runs COMMAND for each file below DIR, and again for each file that changes. {} in an ARG stands for the
file. Without {}, the file is the last argument. In a script, it is "$0": foreach . sh -c 'wc -l <"$0"'

`)
		flag.PrintDefaults()
	}
	flag.Parse()
	if flag.NArg() < 2 || *workers < 1 {
		flag.Usage()
		os.Exit(2)
	}
	ctx, _ := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	killed, kill := context.WithCancel(context.Background())
	files := &tree{top: filepath.Clean(flag.Arg(0)), match: *match, hidden: *hidden, polls: *once, unread: map[string]bool{}}
	r := &runner{command: flag.Args()[1:], killed: killed, began: time.Now(), failed: map[string]bool{}}
	if !strings.Contains(strings.Join(r.command[1:], " "), "{}") {
		r.command = append(r.command, "{}")
	}
	if info, err := os.Stderr.Stat(); err == nil && info.Mode()&os.ModeCharDevice != 0 {
		clearLine = "\r\033[K"
	}
	log.SetFlags(0)
	log.SetPrefix(clearLine + "foreach: ")
	_, noDir := os.ReadDir(files.top)
	_, noCommand := exec.LookPath(r.command[0])
	_, noPattern := filepath.Match(*match, "")
	if err := cmp.Or(noDir, noCommand, noPattern); err != nil {
		log.Fatal(err)
	}

	r.queue.Grace = 10 * time.Second
	r.queue.MinInterval = *every
	r.queue.MaxAttempts = *attempts
	r.queue.RetryOnAdd = true                               // a file that changes need not wait for its retry
	r.queue.OnFailure = func(typedqueue.Failure[string]) {} // execute prints them
	context.AfterFunc(ctx, func() {
		time.AfterFunc(200*time.Millisecond, func() { log.Println("waiting up to", r.queue.Grace, "for commands; interrupt again to kill them") })
		again, _ := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
		context.AfterFunc(again, kill) // do not wait for Grace
	})
	if *addr != "" {
		p := &page.Page{Title: "foreach"}
		page.Watch(p, "files", &r.queue.Queue)
		go p.Record(ctx)
		go func() { log.Println(http.ListenAndServe(*addr, p)) }() // not Fatal, which would abandon running commands
	}
	work := r.runAndWatch
	if *once {
		work, r.queue.MaxAttempts = r.runOnce, max(1, *attempts)
	}

	go r.report(*once)
	left := work(ctx, *workers, files)
	r.mu.Lock() // so that report prints nothing more
	notDone := slices.AppendSeq(left, maps.Keys(r.failed))
	slices.Sort(notDone)
	for _, path := range slices.Compact(notDone) {
		log.Printf("not done: %q", path)
	}
	if *once || r.done+len(notDone) > 0 {
		log.Println(r.status(len(left)))
	}
	os.Exit(min(1, len(notDone)+len(files.unread)))
}
