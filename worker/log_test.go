package worker

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"example.com/typedqueue"
	"example.com/typedqueue/internal/check"
)

// Results of attempts.

func TestRunnerLogsNothingOnSuccess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[string]{results: []error{RequeueAfter(time.Second)}}
		r := newTestRunner("a")
		r.Process = backend.call
		log := recordRunnerLog(r)

		runAndStopAfter(t, r, time.Hour)
		check.Equal(t, "log", log.Lines(), nil)
	})
}

func TestRunnerLogsFailuresAtPowersOfTwoAndDiscard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner("a")
		r.Process = alwaysReturn[string](errDiskFull)
		r.MaxAttempts = 6
		r.OnFailure = func(Failure[string]) {} // must not replace logging
		log := recordRunnerLog(r)

		runAndStopAfter(t, r, time.Hour)
		check.Equal(t, "log", log.Lines(), []string{
			`level=WARN msg="typedqueue: attempt failed" item=a err="disk full" attempt=1 retryIn=1s`,
			`level=WARN msg="typedqueue: attempt failed" item=a err="disk full" attempt=2 retryIn=2s`,
			`level=WARN msg="typedqueue: attempt failed" item=a err="disk full" attempt=4 retryIn=8s`,
			`level=ERROR msg="typedqueue: item discarded" item=a err="disk full" attempt=6`,
		})
	})
}

func TestRunnerLogsPostponementsAtPowersOfTwo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const attemptsPerDay = 24 * 60 * 60
		r := newTestRunner("a")
		r.Process = alwaysReturn[string](RetryAfter(time.Second, errDiskFull))
		log := recordRunnerLog(r)

		runAndStopAfter(t, r, 24*time.Hour-time.Millisecond)
		check.Equal(t, "Postponed", r.Queue.Stats().Postponed, attemptsPerDay)

		const prefix = `level=WARN msg="typedqueue: attempt postponed" item=a err="disk full"`
		var want []string
		for attempt := 1; attempt <= attemptsPerDay; attempt *= 2 {
			want = append(want, fmt.Sprintf("%s attempt=%d retryIn=1s", prefix, attempt))
		}
		check.Equal(t, "log", log.Lines(), want)
	})
}

func TestRunnerLogsEveryPanic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const numPanics = 6
		r := newTestRunner("a")
		r.Process = func(_ context.Context, item string) error {
			// The last panic must be logged even though its result is ignored.
			if r.Queue.NumRequeues(item) == numPanics-1 {
				r.Queue.Cancel(item)
			}
			panic("boom")
		}
		log := recordRunnerLog(r)

		runAndStopAfter(t, r, time.Hour)
		check.Equal(t, "number of log lines", len(log.Lines()), numPanics)
		const want = `level=ERROR msg="typedqueue: attempt panicked" item=a err="panic: boom`
		for _, line := range log.Lines() {
			if !strings.HasPrefix(line, want) {
				t.Errorf("log line = %q, want prefix %q", line, want)
			}
		}
	})
}

// No item is to blame if the halves succeed, but the panic is still a bug.
func TestRunnerLogsPanicOfBatchWhoseHalvesSucceed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner("a", "b")
		r.BatchSize = 2
		r.ProcessBatch = func(_ context.Context, items []string) error {
			if len(items) > 1 {
				panic("boom")
			}
			return nil
		}
		log := recordRunnerLog(r)

		runToSuccess(t, r)
		const want = `level=ERROR msg="typedqueue: splitting a failed batch" count=2 err="panic: boom`
		if got := log.Lines(); len(got) != 1 || !strings.HasPrefix(got[0], want) {
			t.Errorf("log = %q, want one line with prefix %q", got, want)
		}
	})
}

func TestBatchLogNamesAllItemsOnlyOnDiscard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner(numberedItems(12)...)
		r.BatchSize = 12
		r.ProcessBatch = func(_ context.Context, items []int) error {
			if check.Elapsed() == 0 {
				return RetryAfter(time.Second, errDiskFull)
			}
			errs := make(ItemErrors[int])
			for _, item := range items {
				errs[item] = Terminal(errDiskFull)
			}
			return errs
		}
		log := recordRunnerLog(r)

		runAndStopAfter(t, r, time.Hour)
		want := []string{
			`level=WARN msg="typedqueue: attempt postponed" count=12 ` +
				`items="[0 1 2 3 4 5 6 7 8 9]" err="disk full" attempt=1 retryIn=1s`,
		}
		for item := range 12 {
			const format = `level=ERROR msg="typedqueue: item discarded" item=%d err="disk full" attempt=1`
			want = append(want, fmt.Sprintf(format, item))
		}
		check.Equal(t, "log", log.Lines(), want)
	})
}

func TestItemErrorsAreLoggedIndividually(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner("a", "b", "c", "d")
		errs := ItemErrors[string]{"a": errTest, "b": errDiskFull, "d": redactedError{errTest}}
		r.ProcessBatch = alwaysReturn[[]string](errs)
		r.BatchSize = 4
		r.MaxAttempts = 1
		log := recordRunnerLog(r)

		runAndStopAfter(t, r, time.Hour)
		check.Equal(t, "log", log.Lines(), []string{
			`level=ERROR msg="typedqueue: item discarded" item=a err="test error" attempt=1`,
			`level=ERROR msg="typedqueue: item discarded" item=b err="disk full" attempt=1`,
			`level=ERROR msg="typedqueue: item discarded" item=d err=redacted attempt=1`,
		})
	})
}

func TestRunnerUsesDefaultLogger(t *testing.T) {
	var log check.LogRecorder
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(log.Logger().With("queue", "jobs"))

	r := newTestRunner("a")
	r.Process = alwaysReturn[string](Terminal(errDiskFull))
	r.Logger = nil

	r.RunUntilIdle(t.Context())
	check.Equal(t, "log", log.Lines(), []string{
		`level=ERROR msg="typedqueue: item discarded" queue=jobs item=a err="disk full" attempt=1`,
	})
}

// Failures while a run is stopping.

// The run's deadline passes at 1s, and the call returns at 3s.
func TestStoppingRunnerLogsOnlyRealErrors(t *testing.T) {
	const (
		short = time.Second
		long  = 30 * time.Second
	)
	tests := []struct {
		name    string
		grace   time.Duration
		result  error
		wantLog bool
	}{
		{name: "error during grace period", grace: long, result: errDiskFull, wantLog: true},
		{name: "error after grace period", grace: short, result: errDiskFull, wantLog: true},
		{name: "error without grace period", result: errDiskFull, wantLog: true},
		{name: "joined error", result: errors.Join(context.Canceled, errDiskFull), wantLog: true},
		{name: "backend's deadline", grace: long, result: context.DeadlineExceeded, wantLog: true},
		{name: "backend's cancellation", grace: long, result: context.Canceled, wantLog: true},
		{name: "canceled after grace period", grace: short, result: wrapError(context.Canceled)},
		{name: "canceled without grace period", result: context.Canceled},
		{name: "joined cancellations", result: errors.Join(context.Canceled, wrapError(context.Canceled))},
		{name: "cause of the cancellation", grace: short, result: context.DeadlineExceeded},
	}
	for _, tt := range tests {
		check.Bubble(t, tt.name, func(t *testing.T) {
			backend := fakeBackend[string]{latency: 3 * time.Second, results: []error{tt.result}}
			r := newTestRunner("a")
			r.Process = backend.call
			r.GracePeriod = tt.grace
			r.MaxAttempts = 1
			log := recordRunnerLog(r)
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()

			checkIncomplete(t, r.RunUntilIdle(ctx), IncompleteError[string]{
				Remaining: []string{"a"},
				Cause:     context.DeadlineExceeded,
			})

			const format = `level=WARN msg="typedqueue: attempt failed while stopping" item=a err=%q`
			var want []string
			if tt.wantLog {
				want = append(want, fmt.Sprintf(format, tt.result))
			}
			check.Equal(t, "log", log.Lines(), want)
		})
	}
}

// The call uses the caller's context, so it can fail before its own is canceled.
func TestCancellationOfCallersContextIsNotLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		r := newTestRunner("a")
		r.Process = func(context.Context, string) error {
			cancel()
			return ctx.Err()
		}
		log := recordRunnerLog(r)

		check.ErrorIs(t, "Run()", r.Run(ctx), context.Canceled)
		check.Equal(t, "log", log.Lines(), nil)
	})
}

func TestTimeoutDuringGracePeriodIsAlwaysLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner("a")
		r.Timeout = 10 * time.Second
		r.GracePeriod = time.Minute
		r.Process = func(ctx context.Context, _ string) error { return blockUntilDone(ctx) }
		log := recordRunnerLog(r)

		// The third attempt, which is not normally logged, runs from 23s to 33s.
		runAndStopAfter(t, r, 30*time.Second)
		if got := log.Lines(); len(got) != 3 {
			t.Errorf("log = %q, want 3 lines", got)
		}
	})
}

// Run returns the cause of its context, so only the log can report the Goexit.
func TestGoexitAfterCancellationIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner("a")
		r.Process = func(ctx context.Context, _ string) error {
			<-ctx.Done()
			runtime.Goexit()
			return nil
		}
		log := recordRunnerLog(r)

		runAndStopAfter(t, r, time.Second)
		check.Equal(t, "log", log.Lines(), []string{
			`level=ERROR msg="typedqueue: run aborted" err="typedqueue: a callback called runtime.Goexit"`,
		})
	})
}

// Volume.

func TestLogOfOutageIsBoundedAndCountsWhatItSuppresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const numItems = 10_000
		var log check.LogRecorder
		r := newTestRunner(numberedItems(numItems)...)
		r.Process = alwaysReturn[int](errTest)
		r.Logger = jsonLogger(&log)

		// The counts must not wait for the end of the run.
		go r.Run(t.Context())
		check.Advance(10 * time.Minute)
		check.Between(t, "number of log lines", len(log.Lines()), logBurst, 100)

		warnings := 0
		for _, line := range decodeLog(t, &log) {
			switch line.Msg {
			case "typedqueue: attempt failed":
				warnings++
			case "typedqueue: log lines suppressed":
				warnings += line.Count
			}
		}
		check.Equal(t, "warnings for the 1st, 2nd, 4th and 8th failures", warnings, 4*numItems)
	})
}

func TestEachLogMessageHasItsOwnBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const numFailing = logBurst + 5
		results := append(slices.Repeat([]error{errTest}, numFailing), RetryAfter(time.Second, errTest))
		backend := fakeBackend[int]{results: results}
		r := newTestRunner(numberedItems(len(results))...)
		r.Process = backend.call
		log := recordRunnerLog(r)

		runToSuccess(t, r)
		check.Equal(t, "log after the burst", log.Lines()[logBurst:], []string{
			`level=WARN msg="typedqueue: attempt postponed" item=15 err="test error" attempt=1 retryIn=1s`,
			`level=WARN msg="typedqueue: log lines suppressed" count=5 like="typedqueue: attempt failed"`,
		})
	})
}

// Five other items a second fail once each, which exhausts the budget for first
// failures.
func TestFirstFailuresDoNotHideItemThatKeepsFailing(t *testing.T) {
	failures := map[string]func() error{
		"ordinary error": func() error { return errTest },
		"RetryAfter":     func() error { return RetryAfter(10*time.Second, errTest) },
		"panic":          func() error { panic(errTest) },
	}
	for name, fail := range failures {
		check.Bubble(t, name, func(t *testing.T) {
			const stuck = -1
			r := newTestRunner[int]()
			attempted := make(typedqueue.Set[int])
			r.Process = func(_ context.Context, item int) error {
				if attempted.Insert(item) || item == stuck {
					return fail()
				}
				return nil
			}
			log := recordRunnerLog(r)
			r.Queue.AddAfter(stuck, time.Minute)
			for item := range 5 * 240 {
				r.Queue.AddAfter(item, time.Duration(item)*time.Second/5)
			}

			runAndStopAfter(t, r, 4*time.Minute)
			for _, attempt := range []string{" attempt=2 ", " attempt=4 ", " attempt=8 "} {
				namesIt := func(line string) bool {
					return strings.Contains(line, " item=-1 ") && strings.Contains(line, attempt)
				}
				if !slices.ContainsFunc(log.Lines(), namesIt) {
					t.Errorf("no line about the stuck item contains %q", attempt)
				}
			}
		})
	}
}

func TestLineAboutBatchNamesItemThatHasFailedMost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner(-1)
		r.ProcessBatch = alwaysReturn[[]int](errors.Join(errTest, RetryAfter(0, errTest))) // never split
		r.BatchSize = 100
		log := recordRunnerLog(r)
		for item := range 20 {
			r.Queue.AddAfter(item, time.Second) // due just before the retry
		}

		runAndStopAfter(t, r, 1500*time.Millisecond)
		check.Equal(t, "log after the first call", log.Lines()[1:], []string{
			`level=WARN msg="typedqueue: attempt failed" count=21 ` +
				`items="[-1 0 1 2 3 4 5 6 7 8]" err="test error\ntest error" attempt=2 retryIn=2s`,
		})
	})
}

func TestLogNamesEveryDiscardedItem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		items := numberedItems(100 * logBurst)
		var log check.LogRecorder
		r := newTestRunner(items...)
		r.Process = alwaysReturn[int](Terminal(errDiskFull))
		r.Logger = jsonLogger(&log)
		go r.Run(t.Context())
		synctest.Wait()

		var named []int
		for _, line := range decodeLog(t, &log) {
			named = append(named, line.Item)
		}
		check.Equal(t, "named items", named, items)
	})
}

// Formatting items.

// A stateJob is an item whose methods read what its attempts write.
type stateJob struct {
	t     *testing.T
	queue *Queue[*stateJob]
	state map[string]int
}

func (j *stateJob) String() string {
	isJob := func(p ProcessingItem[*stateJob]) bool { return p.Item == j }
	if !slices.ContainsFunc(j.queue.Snapshot(math.MaxInt).Processing, isJob) {
		j.t.Error("an item was formatted while it was not processing")
	}
	return fmt.Sprint(j.state)
}

// Formatting a map while another worker writes it would crash the process. Each
// job reports an error for another job, is retried without backoff, and is then
// discarded.
func TestItemIsFormattedOnlyByTheWorkerThatIsProcessingIt(t *testing.T) {
	for _, batchSize := range []int{1, 3} {
		check.Bubble(t, fmt.Sprint("BatchSize=", batchSize), func(t *testing.T) {
			r := newTestRunner[*stateJob]()
			r.Queue.Limiter = fixedBackoff[*stateJob](0)
			r.Workers = 4
			r.MaxAttempts = 2
			r.BatchSize = batchSize
			log := recordRunnerLog(r)
			newJob := func() *stateJob { return &stateJob{t: t, queue: r.Queue, state: map[string]int{}} }
			r.ProcessBatch = func(_ context.Context, jobs []*stateJob) error {
				for _, job := range jobs {
					job.state["calls"]++
				}
				return errors.Join(errTest, ItemErrors[*stateJob]{newJob(): errTest})
			}
			for range 2 * logBurst * batchSize {
				r.Queue.Add(newJob())
			}

			err := r.RunUntilIdle(t.Context())
			output := fmt.Sprintf("%s\n%+v", strings.Join(log.Lines(), "\n"), err)
			for _, want := range []string{
				"map[calls:", "not in the batch", "attempt failed", "suppressed", "discarded", "first failure",
			} {
				if !strings.Contains(output, want) {
					t.Errorf("output lacks %q:\n%s", want, output)
				}
			}
		})
	}
}

type secret string

func (secret) LogValue() slog.Value { return slog.StringValue("REDACTED") }

type login struct{ password secret }

func (l login) LogValue() slog.Value { return slog.GroupValue(slog.Any("password", l.password)) }

func TestLogHonorsNestedLogValue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner(login{password: "hunter2"}, login{password: "hunter3"}, login{password: "hunter4"})
		r.ProcessBatch = alwaysReturn[[]login](errTest)
		r.BatchSize = 3
		r.MaxAttempts = 5
		log := recordRunnerLog(r)

		// These lines name items: one each for attempts 1 and 2, two for attempt 4
		// (the item tried alone, and the rest), and three for the discards.
		err := r.RunUntilIdle(t.Context())
		isSplit := func(line string) bool { return strings.Contains(line, "splitting") }
		lines := slices.DeleteFunc(log.Lines(), isSplit)
		check.Equal(t, "number of log lines", len(lines), 7)
		for _, got := range lines {
			if want := "password=REDACTED"; !strings.Contains(got, want) {
				t.Errorf("log line = %q, want it to contain %q", got, want)
			}
		}
		for _, got := range append(log.Lines(), err.Error()) {
			if strings.Contains(got, "hunter") {
				t.Errorf("%q reveals a password", got)
			}
		}
	})
}

// Helpers.

// jsonLogger returns a logger that writes to log in JSON format.
func jsonLogger(log *check.LogRecorder) *slog.Logger {
	return slog.New(slog.NewJSONHandler(log, nil))
}

// A decodedLine is a line from the JSON log of a Runner[int].
type decodedLine struct {
	Msg   string
	Count int
	Item  int
}

func decodeLog(t *testing.T, log *check.LogRecorder) []decodedLine {
	t.Helper()
	lines := log.Lines()
	decoded := make([]decodedLine, len(lines))
	for i, line := range lines {
		if err := json.Unmarshal([]byte(line), &decoded[i]); err != nil {
			t.Fatalf("decoding %q: %v", line, err)
		}
	}
	return decoded
}
