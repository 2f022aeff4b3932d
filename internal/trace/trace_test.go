package trace_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"example.com/typedqueue/internal/check"
	"example.com/typedqueue/internal/trace"
)

// The property has to fail, so it runs in a child process.
func TestFailurePrintsShrunkProgram(t *testing.T) {
	tests := map[string]struct {
		fail func(*rapid.T)
		want string
	}{
		"Fatal": {
			fail: func(t *rapid.T) {
				time.Sleep(time.Minute)
				t.Fatal("too long")
			},
			want: "time.Sleep(time.Minute)\n// FAIL: too long\n",
		},
		"blocked goroutine": {
			fail: func(t *rapid.T) {
				go func() { select {} }()
				t.Fatal("too long")
			},
			want: "// FAIL: too long\n",
		},
		"Error": {
			fail: func(t *rapid.T) {
				t.Error("too long")
				time.Sleep(time.Minute)
				trace.Logf(t, "afterFailure()")
			},
			want: "// FAIL: too long\n",
		},
		"Cleanup": {
			fail: func(t *rapid.T) { t.Cleanup(func() { t.Errorf("too long") }) },
			want: "// FAIL: too long\n",
		},
		"events": {
			fail: func(t *rapid.T) {
				go trace.Eventf(t, "before")
				time.AfterFunc(time.Second, func() { trace.Eventf(t, "during %v", "a") })
				trace.Advance(t, time.Minute)
				trace.Logf(t, "wait()")
				time.Sleep(time.Second)
				trace.Eventf(t, "after")
				t.Fatal("too long")
			},
			want: "// 3s: before\ntime.Sleep(time.Minute)\n// 4s: during \"a\"\nwait()\n// 1m4s: after\n// FAIL: too long\n",
		},
		"panic": {
			fail: func(*rapid.T) { panic("too long") },
			want: "// FAIL: too long\n",
		},
	}
	const calls = "f(func() { // a comment\n\ttime.Sleep(3*time.Second)\n\tg(\"a\")\n})\n"

	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			if os.Getenv("TRACE_TEST_CHILD") != "" {
				trace.Check(t, func(t *rapid.T) {
					seconds := rapid.IntRange(0, 1000).Draw(t, "seconds")
					trace.Logf(t, "f(func() { // a comment")
					for range seconds {
						time.Sleep(time.Second)
					}
					trace.Logf(t, "g(%v)", "a")
					trace.Logf(t, "})")
					if seconds >= 3 {
						test.fail(t)
					}
				})
				return
			}

			check.Equal(t, "program", failInChild(t), calls+test.want)
		})
	}
}

// Rapid repeats a case that has failed, to confirm, shrink and print it. Whichever of
// those runs is the first to pass, the program is that of one that failed.
func TestFailureByChancePrintsRunThatFailed(t *testing.T) {
	for _, failures := range []int{1, 2, 3, 4, 5} {
		t.Run(fmt.Sprint(failures, "_failures"), func(t *testing.T) {
			if os.Getenv("TRACE_TEST_CHILD") != "" {
				runs := 0
				trace.Check(t, func(t *rapid.T) {
					rapid.SliceOfN(rapid.IntMin(1), 3, 5).Draw(t, "something to shrink")
					runs++
					unlucky := runs <= failures
					trace.Logf(t, "f() // returns %v", unlucky)
					if unlucky {
						t.Fatal("bad luck")
					}
				})
				return
			}

			const want = "// The failure depends on chance. This is the latest run that failed.\n" +
				"f() // returns true\n// FAIL: bad luck\n"
			check.Equal(t, "program", failInChild(t), want)
		})
	}
}

func TestBlockedGoroutineFailsEvenSkippedCase(t *testing.T) {
	if os.Getenv("TRACE_TEST_CHILD") != "" {
		trace.Check(t, func(t *rapid.T) {
			go func() { select {} }()
			t.SkipNow()
		})
		return
	}
	if got := failInChild(t); !strings.HasPrefix(got, "// FAIL: deadlock: ") {
		t.Errorf("program = %q, want a deadlock", got)
	}
}

// failInChild runs t in a child process, where it must fail, and returns the program
// that it prints.
func failInChild(t *testing.T) string {
	cmd := exec.Command(os.Args[0], "-test.run", t.Name(), "-rapid.nofailfile", "-rapid.shrinktime=1h")
	cmd.Env = append(cmd.Environ(), "TRACE_TEST_CHILD=1")
	output, err := cmd.Output()
	if err == nil {
		t.Fatal("the property passed, want a failure")
	}
	unindented := strings.ReplaceAll(string(output), "    ", "")
	_, program, _ := strings.Cut(unindented, "Failed test output:\n")
	program, _, _ = strings.Cut(program, "FAIL\n")
	program, _, _ = strings.Cut(program, "trace.go:") // where rapid logs a run that passes
	return program
}

type named struct{}

func (named) GoString() string { return "x" }

func TestFormatReturnsGo(t *testing.T) {
	for want, v := range map[string]any{
		`nil`:                                  nil,
		`"a"`:                                  "a",
		`q`:                                    trace.Code("q"),
		`errors.New("boom")`:                   errors.New("boom"),
		`0`:                                    time.Duration(0),
		`time.Second`:                          time.Second,
		`-1*time.Second`:                       -time.Second,
		`90*time.Minute`:                       90 * time.Minute,
		`1500*time.Millisecond`:                1500 * time.Millisecond,
		`2*time.Second - time.Nanosecond`:      2*time.Second - 1,
		`time.Hour + time.Microsecond`:         time.Hour + time.Microsecond,
		`7*time.Nanosecond`:                    time.Duration(7),
		`[]string{}`:                           []string(nil),
		`[]named{x, x}`:                        []named{{}, {}},
		`map[int]Duration{1: 0, 2: time.Hour}`: map[int]time.Duration{2: time.Hour, 1: 0},
	} {
		check.Equal(t, "Format()", trace.Format(v), want)
	}
}
