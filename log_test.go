package typedqueue

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// Results of attempts.

func TestRunnerLogsNothingOnSuccess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[string]{results: []error{RequeueAfter(time.Second)}}
		r := newTestRunner("a")
		r.Process = backend.call
		log := recordRunnerLog(r)

		runAndStopAfter(t, r, time.Hour)
		checkEqual(t, "log", log.lines(), nil)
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
		checkEqual(t, "log", log.lines(), []string{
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
		checkEqual(t, "Postponed", r.Queue.Stats().Postponed, attemptsPerDay)

		const prefix = `level=WARN msg="typedqueue: attempt postponed" item=a err="disk full"`
		var want []string
		for attempt := 1; attempt <= attemptsPerDay; attempt *= 2 {
			want = append(want, fmt.Sprintf("%s attempt=%d retryIn=1s", prefix, attempt))
		}
		checkEqual(t, "log", log.lines(), want)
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
		checkEqual(t, "number of log lines", len(log.lines()), numPanics)
		const want = `level=ERROR msg="typedqueue: attempt panicked" item=a err="panic: boom`
		for _, line := range log.lines() {
			if !strings.HasPrefix(line, want) {
				t.Errorf("log line = %q, want prefix %q", line, want)
			}
		}
	})
}

func TestBatchLogNamesAllItemsOnlyOnDiscard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backend := fakeBackend[[]int]{
			results: []error{RetryAfter(time.Second, errDiskFull), Terminal(errDiskFull)},
		}
		r := newTestRunner(numberedItems(12)...)
		r.ProcessBatch = backend.call
		r.BatchSize = 12
		log := recordRunnerLog(r)

		runAndStopAfter(t, r, time.Hour)
		checkEqual(t, "log", log.lines(), []string{
			`level=WARN msg="typedqueue: attempt postponed" count=12 ` +
				`items="[0 1 2 3 4 5 6 7 8 9]" err="disk full" attempt=1 retryIn=1s`,
			`level=ERROR msg="typedqueue: item discarded" count=12 ` +
				`items="[0 1 2 3 4 5 6 7 8 9 10 11]" err="disk full" attempt=1`,
		})
	})
}

func TestItemErrorsAreLoggedIndividually(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner("a", "b", "c")
		errs := ItemErrors[string]{"a": errTest, "b": errDiskFull, "stray": errDiskFull}
		r.ProcessBatch = alwaysReturn[[]string](errs)
		r.BatchSize = 3
		r.MaxAttempts = 1
		log := recordRunnerLog(r)

		runAndStopAfter(t, r, time.Hour)
		checkEqual(t, "log", log.lines(), []string{
			`level=ERROR msg="typedqueue: error for an item that is not in the batch" ` +
				`item=stray err="disk full"`,
			`level=ERROR msg="typedqueue: item discarded" item=a err="test error" attempt=1`,
			`level=ERROR msg="typedqueue: item discarded" item=b err="disk full" attempt=1`,
		})
	})
}

func TestRunnerUsesDefaultLogger(t *testing.T) {
	var log logRecorder
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(log.logger().With("queue", "jobs"))

	r := newTestRunner("a")
	r.Process = alwaysReturn[string](Terminal(errDiskFull))
	r.Logger = nil

	r.RunUntilIdle(t.Context())
	checkEqual(t, "log", log.lines(), []string{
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
		{name: "cause of the cancellation", grace: short, result: context.DeadlineExceeded},
	}
	for _, tt := range tests {
		runInBubble(t, tt.name, func(t *testing.T) {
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
			checkEqual(t, "log", log.lines(), want)
		})
	}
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
		if got := log.lines(); len(got) != 3 {
			t.Errorf("log = %q, want 3 lines", got)
		}
	})
}

// Lack of progress.

func TestRunnerLogsEachSlowCallOnceWhileItRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// Each item is the duration of its call.
		r := newTestRunner(30*time.Second, time.Minute, time.Hour, 2*time.Hour)
		r.Process = func(_ context.Context, d time.Duration) error {
			time.Sleep(d)
			return nil
		}
		log := recordRunnerLog(r)
		want := []string{
			`level=WARN msg="typedqueue: attempt is still running" item=1h0m0s after=1m0s`,
			`level=WARN msg="typedqueue: attempt is still running" item=2h0m0s after=1m0s`,
		}
		go r.Run(t.Context())

		advanceTime(150 * time.Second)
		checkEqual(t, "log one minute into the third call", log.lines(), nil)

		advanceTime(time.Second)
		checkEqual(t, "log a second later", log.lines(), want[:1])

		advanceTime(24 * time.Hour)
		checkEqual(t, "final log", log.lines(), want)
	})
}

func TestRunnerLogsInformerThatWasNeverStarted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRunner[string]()
		r.Process = alwaysReturn[string](nil)
		log := recordRunnerLog(r)
		informerListingAfter(0, "a").Feed(r.Queue)

		runAndStopAfter(t, r, time.Hour)
		checkEqual(t, "log", log.lines(), []string{
			`level=WARN msg="typedqueue: queue is still paused, ` +
				`perhaps by an informer that is not in Runner.Informers"`,
		})
	})
}

// Volume.

func TestLogOfOutageIsBoundedAndCountsWhatItSuppresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const numItems = 10_000
		var log logRecorder
		r := newTestRunner(numberedItems(numItems)...)
		r.Process = alwaysReturn[int](errTest)
		r.Logger = log.jsonLogger()

		runAndStopAfter(t, r, 10*time.Minute)
		checkBetween(t, "number of log lines", len(log.lines()), logBurst, 100)

		warnings := 0
		for _, line := range decodeLog(t, &log) {
			switch line.Msg {
			case "typedqueue: attempt failed":
				warnings++
			case "typedqueue: log lines suppressed":
				warnings += line.Count
			}
		}
		checkEqual(t, "warnings for the 1st, 2nd, 4th and 8th failures", warnings, 4*numItems)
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
		checkEqual(t, "log after the burst", log.lines()[logBurst:], []string{
			`level=WARN msg="typedqueue: attempt postponed" item=25 err="test error" attempt=1 retryIn=1s`,
			`level=WARN msg="typedqueue: log lines suppressed" count=5 like="typedqueue: attempt failed"`,
		})
	})
}

func TestLogNamesEveryDiscardedItem(t *testing.T) {
	runs := map[string]func(context.Context, *Runner[int]){
		"by the end of the run": func(ctx context.Context, r *Runner[int]) { r.RunUntilIdle(ctx) },
		"within ten seconds": func(ctx context.Context, r *Runner[int]) {
			go r.Run(ctx)
			advanceTime(10 * time.Second)
		},
	}
	for name, run := range runs {
		runInBubble(t, name, func(t *testing.T) {
			items := numberedItems(logBurst + 2*maxItemsPerSummary + 1)
			var log logRecorder
			r := newTestRunner(items...)
			r.Process = alwaysReturn[int](Terminal(errDiskFull))
			r.Logger = log.jsonLogger()
			run(t.Context(), r)

			var named []int
			for _, line := range decodeLog(t, &log) {
				if line.Item != nil {
					named = append(named, *line.Item)
				} else {
					named = append(named, line.Items...)
					checkEqual(t, "errors in a summary", line.Errs, []string{"disk full"})
				}
			}
			checkEqual(t, "named items", named, items)
			checkEqual(t, "number of log lines", len(log.lines()), logBurst+3)
		})
	}
}

// Items that contain pointers.

// Formatting a map while a worker writes it would crash the process. Such a read
// shows as the map's contents in the output, and also to the race detector.
func TestNothingReadsThroughAnItem(t *testing.T) {
	type wrapper struct{ Job any }
	shapes := map[string]func(*mutableJob) any{
		"pointer":         func(j *mutableJob) any { return j },
		"struct":          func(j *mutableJob) any { return struct{ Job *mutableJob }{j} },
		"nested":          func(j *mutableJob) any { return [1]wrapper{{Job: wrapper{Job: j}}} },
		"nested Stringer": func(j *mutableJob) any { return wrapper{Job: (*stringerJob)(j)} },
	}
	loggers := map[string]func(*logRecorder) *slog.Logger{
		"text": (*logRecorder).logger,
		"JSON": (*logRecorder).jsonLogger,
	}
	for shape, newItem := range shapes {
		for format, newLogger := range loggers {
			runInBubble(t, shape+"/"+format, func(t *testing.T) {
				var log logRecorder
				err := failInEveryWay(t, newLogger(&log), newItem)
				output := fmt.Sprintf("%s\n%+v", strings.Join(log.lines(), "\n"), err)

				if strings.Contains(output, jobContents) {
					t.Errorf("output contains %q:\n%s", jobContents, output)
				}
				for _, want := range []string{
					"still running", "not in the batch", "attempt failed", "errs", "first failure",
				} {
					if !strings.Contains(output, want) {
						t.Errorf("output lacks %q:\n%s", want, output)
					}
				}
			})
		}
	}
}

func TestOnlyTheWorkerThatHoldsAnItemCallsItsMethods(t *testing.T) {
	shapes := map[string]func(*mutableJob) any{
		"String":   func(j *mutableJob) any { return (*stringerJob)(j) },
		"LogValue": func(j *mutableJob) any { return logValuerJob{j} },
	}
	for shape, newItem := range shapes {
		runInBubble(t, shape, func(t *testing.T) {
			var log logRecorder
			err := failInEveryWay(t, log.logger(), newItem)

			for _, line := range append(log.lines(), err.Error()) {
				held := strings.Contains(line, `msg="typedqueue: attempt failed"`) ||
					strings.Contains(line, `msg="typedqueue: item discarded"`)
				if got := strings.Contains(line, jobContents); got != held {
					t.Errorf("method called = %t, want %t, for: %s", got, held, line)
				}
			}
		})
	}
}

func TestItemsWithPointersAreDescribedByAddress(t *testing.T) {
	p, c := new(int), make(chan int)
	tests := []struct {
		item any
		want string
	}{
		{p, fmt.Sprintf("(*int)(%p)", p)},
		{c, fmt.Sprintf("(chan int)(%p)", c)},
		{[2]any{"a", p}, fmt.Sprintf("{a (*int)(%p)}", p)},
		{struct{ id, job any }{7, p}, fmt.Sprintf("{7 (*int)(%p)}", p)},
	}
	for _, tt := range tests {
		checkEqual(t, "description", describeShared(tt.item), any(tt.want))
	}
}

func TestImmutableItemsAreDescribedInFull(t *testing.T) {
	for _, item := range []any{nil, a1, [1]any{"a"}, (*int)(nil), time.Now(), netip.IPv6Loopback()} {
		if got := describeShared(item); got != item {
			t.Errorf("describeShared(%v) = %v, want the item itself", item, got)
		}
	}
}

type secret string

func (secret) LogValue() slog.Value { return slog.StringValue("REDACTED") }

type login struct{ password secret }

func (l login) LogValue() slog.Value { return slog.GroupValue(slog.Any("password", l.password)) }

func TestLogAndErrorHonorNestedLogValue(t *testing.T) {
	r := newTestRunner(login{password: "hunter2"})
	r.Process = alwaysReturn[login](Terminal(errTest))
	log := recordRunnerLog(r)

	err := r.RunUntilIdle(t.Context())
	for _, got := range []string{log.lines()[0], err.Error()} {
		if want := "[password=REDACTED]"; !strings.Contains(got, want) {
			t.Errorf("got %q, want it to contain %q", got, want)
		}
	}
}

// Helpers.

// jsonLogger returns a logger that writes to r in JSON format.
func (r *logRecorder) jsonLogger() *slog.Logger {
	return slog.New(slog.NewJSONHandler(r, nil))
}

// A decodedLine is a line from the JSON log of a Runner[int].
type decodedLine struct {
	Msg   string
	Count int
	Item  *int
	Items []int
	Errs  []string
}

func decodeLog(t *testing.T, log *logRecorder) []decodedLine {
	t.Helper()
	lines := log.lines()
	decoded := make([]decodedLine, len(lines))
	for i, line := range lines {
		if err := json.Unmarshal([]byte(line), &decoded[i]); err != nil {
			t.Fatalf("decoding %q: %v", line, err)
		}
	}
	return decoded
}

// A mutableJob is written by its attempts, under the key jobContents.
type mutableJob struct{ State map[string]int }

const jobContents = "contents of the job"

type stringerJob mutableJob

func (j *stringerJob) String() string { return fmt.Sprint(j.State) }

type logValuerJob struct{ job *mutableJob }

func (j logValuerJob) LogValue() slog.Value { return slog.AnyValue(j.job.State) }

// failInEveryWay provokes each message that names an item. Every job is slow,
// reports an error for another job, is retried without backoff and is then
// discarded. It returns the result of RunUntilIdle.
func failInEveryWay(t *testing.T, logger *slog.Logger, newItem func(*mutableJob) any) error {
	const numJobs = logBurst + 2 // so that some discards are summarized
	r := newTestRunner[any]()
	r.Queue.Limiter = fixedBackoff[any](0)
	r.Logger = logger
	r.Workers = numJobs
	r.MaxAttempts = 2
	r.BatchSize = 1

	var items []any
	jobs := make(map[any]*mutableJob)
	for range numJobs {
		job := &mutableJob{State: map[string]int{jobContents: 0}}
		item := newItem(job)
		items = append(items, item)
		jobs[item] = job
	}
	r.Queue.AddAll(items...)

	r.ProcessBatch = func(_ context.Context, batch []any) error {
		job := jobs[batch[0]]
		job.State[jobContents]++
		time.Sleep(2 * slowThreshold)
		job.State[jobContents]++
		return ItemErrors[any]{batch[0]: errTest, items[0]: errTest}
	}
	return r.RunUntilIdle(t.Context())
}
