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
//
// Rapid discards the output of every run but the last, in which it repeats the case
// that failed. If the failure depends on chance, such as a tie between timers, that
// run may pass. So every run is recorded, and the latest failure is printed instead.
func Wrap(property func(*rapid.T)) func(*rapid.T) {
	var failed string // the program of the latest run that failed

	return func(outer *rapid.T) {
		// Rapid does not log the draws within a generator, so the case runs in one.
		rapid.Custom(func(t *rapid.T) string {
			program, failure := record(t, property)
			switch {
			case failure != nil && !isInvalidCase(failure):
				program += fmt.Sprintln("// FAIL:", failure)
				failed = program
			case failed != "":
				program = "// The failure depends on chance. This is the latest run that failed.\n" + failed
			}
			fmt.Fprint(outer.Output(), program)

			if failure != nil {
				panic(failure)
			}
			return "passed this time"
		}).Draw(outer, "case")
	}
}

// isInvalidCase reports whether rapid has only abandoned a case, as it does if the
// case is skipped or shrinking has left it too few draws. Rapid exports no type for
// that, so this goes by the message.
func isInvalidCase(failure any) bool {
	return strings.HasPrefix(fmt.Sprint(failure), "invalid data: ")
}

// printers maps the *rapid.T of each case that is running to its *printer.
var printers sync.Map

// record runs one test case in a bubble. It returns the calls that the case has
// logged, and the panic with which rapid has ended it, if any.
func record(t *rapid.T, property func(*rapid.T)) (program string, failure any) {
	p := new(printer)
	defer func() { program, failure = p.String(), recover() }()

	inBubble(t, func(t *rapid.T) {
		p.last = time.Now()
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
	})
	if t.Failed() {
		// A cleanup has called Errorf after SyncTest looked for a failure, or a deadlock
		// has followed one. Only rapid knows the message, so have it look again.
		rapid.SyncTest(t, func(*rapid.T) {})
	}
	return
}

// inBubble is like [rapid.SyncTest], but returns if a case that has called Error or Fatal
// also leaves goroutines blocked. The runtime's panic for that, which has no exported
// type, would hide the message.
func inBubble(t *rapid.T, property func(*rapid.T)) {
	defer func() {
		v := recover()
		hidesFailure := t.Failed() && strings.HasPrefix(fmt.Sprint(v), "deadlock: ")
		if v != nil && !hidesFailure {
			panic(v)
		}
	}()
	rapid.SyncTest(t, property)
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

// Advance is like [synctest.Sleep], but prints the sleep before the events during it.
func Advance(t *rapid.T, d time.Duration) {
	if p := printerOf(t); p != nil && d > 0 {
		synctest.Wait() // for the events that take no time
		p.print("")     // for any earlier sleep
		p.printUntil(time.Now().Add(d), "time.Sleep("+Format(d)+")")
	}
	synctest.Sleep(d)
}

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
	out   strings.Builder
	last  time.Time // the lines so far account for the time until then
	depth int       // the number of open braces
}

// String returns what has been printed.
func (p *printer) String() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.out.String()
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
	fmt.Fprintln(&p.out, strings.Repeat("\t", p.depth)+line)
	if strings.HasSuffix(code, "{") {
		p.depth++
	}
}
