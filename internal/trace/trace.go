// Package trace makes a failing property print its counterexample as a program:
//
//	q.AddAfter("a", 2*time.Second)
//	q.AddAfter("a", time.Second)
//	time.Sleep(time.Second)
//	// FAIL: q.Len() = 0, want 1
//
// Run the property with [Check], and report each of its calls with [Logf]. The
// sleeps and the failure are printed for you, and rapid's raw draws are not.
package trace

import (
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"example.com/typedqueue/internal/check"
)

// Check is like [rapid.Check], but runs each test case in a synctest bubble, and
// prints the calls of the one that fails.
func Check(t *testing.T, property func(*rapid.T)) {
	t.Helper()
	rapid.Check(t, Wrap(property))
}

// MakeCheck is like [rapid.MakeCheck], but runs property as [Check] does.
func MakeCheck(property func(*rapid.T)) func(*testing.T) {
	return rapid.MakeCheck(Wrap(property))
}

// Wrap returns a property for package rapid that runs property as [Check] does.
func Wrap(property func(*rapid.T)) func(*rapid.T) {
	return func(outer *rapid.T) {
		// Rapid discards the output of every case but the one that it reports.
		out := outer.Output()
		defer func() {
			if failure := recover(); failure != nil {
				fmt.Fprintln(out, "// FAIL:", failure)
				panic(failure)
			}
		}()

		// It does not log the draws within a generator, so the case runs in one.
		rapid.Custom(func(t *rapid.T) string {
			rapid.SyncTest(t, func(t *rapid.T) { run(t, out, property) })
			return "passed"
		}).Draw(outer, "case")
	}
}

// printers maps the *rapid.T of each case that is being printed to its *printer.
var printers sync.Map

// run runs one test case, and prints its calls to out.
func run(t *rapid.T, out io.Writer, property func(*rapid.T)) {
	if out == io.Discard {
		property(t)
		return
	}
	p := &printer{out: out, last: time.Now()}
	printers.Store(t, p)
	defer printers.Delete(t)

	stopped := true // unless property returns
	defer func() {
		if stopped {
			p.print("") // for the time between the last call and the failure
		}
	}()
	property(t)
	stopped = false
}

// Logf adds a line to the program of t's test case. Each argument is formatted by
// [Format], so use the verb %v. The lines between one that opens a brace and one
// that closes it are indented.
//
// Logf may be called from any goroutine. It does nothing once the case has failed,
// or if [Check] is not running it.
func Logf(t *rapid.T, format string, args ...any) {
	if p := printerOf(t); p != nil {
		p.print(sprintf(format, args))
	}
}

// Eventf is like [Logf] for something that happens while the program waits. It adds
// a comment with the time since the start of the case, which takes the place of a sleep:
//
//	// 1.5s: Process(0) returns nil
func Eventf(t *rapid.T, format string, args ...any) {
	if p := printerOf(t); p != nil {
		p.printUntil(time.Now(), fmt.Sprintf("// %v: %s", check.Elapsed(), sprintf(format, args)))
	}
}

// Advance is like [check.Advance], but prints the sleep before the events during it.
func Advance(t *rapid.T, d time.Duration) {
	if p := printerOf(t); p != nil && d > 0 {
		synctest.Wait() // for the events that take no time
		p.print("")     // for any earlier sleep
		p.printUntil(time.Now().Add(d), "time.Sleep("+Format(d)+")")
	}
	check.Advance(d)
}

// Enabled reports whether [Logf] would print. Use it to skip costly preparation.
func Enabled(t *rapid.T) bool { return printerOf(t) != nil }

// printerOf returns the printer of t's test case, or nil if nothing is to be printed.
func printerOf(t *rapid.T) *printer {
	p, ok := printers.Load(t)
	if !ok || t.Failed() {
		return nil
	}
	return p.(*printer)
}

func sprintf(format string, args []any) string {
	formatted := make([]any, len(args))
	for i, arg := range args {
		formatted[i] = Format(arg)
	}
	return fmt.Sprintf(format, formatted...)
}

// A printer prints the program of one test case.
type printer struct {
	mu    sync.Mutex // guards the fields below
	out   io.Writer
	last  time.Time // the lines so far account for the time until then
	depth int       // the number of open braces
}

// print prints a sleep if time has passed, and then line unless it is empty.
func (p *printer) print(line string) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if slept := time.Since(p.last); slept > 0 {
		p.printLocked("time.Sleep(" + Format(slept) + ")")
		p.last = time.Now()
	}
	if line != "" {
		p.printLocked(line)
	}
}

// printUntil prints a line that accounts for the time until end.
func (p *printer) printUntil(end time.Time, line string) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.printLocked(line)
	if end.After(p.last) {
		p.last = end
	}
}

func (p *printer) printLocked(line string) {
	code, _, _ := strings.Cut(line, " //")
	if strings.HasPrefix(code, "}") {
		p.depth--
	}
	fmt.Fprintln(p.out, strings.Repeat("\t", p.depth)+line)
	if strings.HasSuffix(code, "{") {
		p.depth++
	}
}
