package worker_test

import (
	"context"
	"math"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"example.com/typedqueue/internal/check"
	"example.com/typedqueue/worker"
)

func TestAttemptThatOutlivesItsTimeoutIsLogged(t *testing.T) {
	type pool = *worker.Pool[int]
	hang := func() error {
		time.Sleep(time.Hour)
		return nil
	}
	setups := map[string]func(pool){
		"Process": func(p pool) {
			p.Process = func(context.Context, int) error { return hang() }
		},
		"ProcessBatch": func(p pool) {
			p.BatchSize = 1
			p.ProcessBatch = func(context.Context, []int) error { return hang() }
		},
		"OnDone": func(p pool) {
			p.Process = alwaysReturn[int](nil)
			p.OnDone = func(int, time.Duration, time.Duration) { hang() }
		},
		"OnFailure": func(p pool) {
			p.Process = alwaysReturn[int](worker.Terminal(errTest))
			p.OnFailure = func(worker.Failure[int]) { hang() }
		},
	}
	for name, setup := range setups {
		check.Bubble(t, name, func(t *testing.T) {
			p := newPool[int]()
			p.Workers, p.Timeout = 1000, 10*time.Second
			setup(p)
			log := recordLog(p)
			p.AddAll(numberedItems(p.Workers)...)
			go p.Run(t.Context())

			synctest.Sleep(p.Timeout + 59*time.Second)
			check.Equal(t, "early warnings", overdueWarnings(log), nil)

			const warning = `level=WARN msg="typedqueue: attempt is still running after its Timeout" timeout=10s failing=0 unfinished=1000`
			want := slices.Repeat([]string{warning}, logBurst)
			synctest.Sleep(time.Second)
			check.Equal(t, "warnings a minute after the Timeout", overdueWarnings(log), want)
			synctest.Sleep(time.Hour)
			check.Equal(t, "warnings in the end", overdueWarnings(log), want)
		})
	}
}

// One worker makes all the attempts, of which only the second and the fourth are overdue.
func TestEachAttemptIsOverdueByItsOwnStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPool[time.Duration]()
		p.Timeout = 10 * time.Second
		p.Process = func(_ context.Context, latency time.Duration) error { time.Sleep(latency); return nil }
		log := recordLog(p)
		p.AddAll(atSeconds(69, 71, 68, 200, 1)...)
		go p.Run(t.Context())

		for warnings, wait := range atSeconds(69+70, 1+68+70) {
			synctest.Sleep(wait - 1)
			check.Equal(t, "warnings just before one is due", len(overdueWarnings(log)), warnings)
			synctest.Sleep(1)
			check.Equal(t, "warnings once it is due", len(overdueWarnings(log)), warnings+1)
		}
		synctest.Sleep(time.Hour)
		check.Equal(t, "warnings in the end", len(overdueWarnings(log)), 2)
	})
}

func TestSlowAttemptIsNotLoggedAsOverdue(t *testing.T) {
	tests := map[string]struct{ timeout, latency time.Duration }{
		"call ends in time":                      {timeout: time.Minute, latency: 59 * time.Second},
		"OnFailure saves a batch that timed out": {timeout: time.Minute, latency: time.Hour},
		"no Timeout":                             {latency: time.Hour},
		"negative Timeout":                       {timeout: -1, latency: time.Hour},
		"longest Timeout":                        {timeout: math.MaxInt64, latency: time.Hour},
	}
	for name, tt := range tests {
		check.Bubble(t, name, func(t *testing.T) {
			p := newPool[int]()
			p.Timeout, p.BatchSize, p.MaxAttempts = tt.timeout, 500, 1
			p.ProcessBatch = func(ctx context.Context, _ []int) error {
				sleepOrDone(ctx, tt.latency)
				return ctx.Err()
			}
			p.OnFailure = func(worker.Failure[int]) { time.Sleep(20 * time.Millisecond) }
			log := recordLog(p)
			p.AddAll(numberedItems(3 * p.BatchSize)...)

			runAndStopAfter(t, p, 24*time.Hour)
			check.Equal(t, "warnings", overdueWarnings(log), nil)
		})
	}
}

func TestOverdueAttemptIsLoggedDuringAStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPool[string]()
		p.Timeout, p.GracePeriod = 10*time.Second, time.Hour
		p.Process = (&fakeBackend[string]{latency: 5 * time.Minute}).call
		log := recordLog(p)
		p.Add("a")

		runAndStopAfter(t, p, time.Second)
		check.Equal(t, "warnings", len(overdueWarnings(log)), 1)
	})
}

// The timer finds the worker idle during the pause, and no call follows.
func TestOverduePartOfAnAbandonedSplitIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPool[string]()
		p.Timeout, p.BatchSize = 10*time.Second, 2
		p.ProcessBatch = func(context.Context, []string) error {
			p.Pause()
			return worker.Terminal(errTest)
		}
		p.OnDone = func(item string, _, _ time.Duration) {
			if item == "b" {
				time.Sleep(5 * time.Minute)
			}
		}
		log := recordLog(p)
		p.AddAll("a", "b")

		runAndStopAfter(t, p, time.Hour)
		check.Equal(t, "warnings", len(overdueWarnings(log)), 1)
	})
}

// A deadlock ends the process, so the bubble runs in a child.
func TestLongestTimeoutLetsABubbleReportADeadlock(t *testing.T) {
	const childEnv = "TYPEDQUEUE_TEST_DEADLOCK"
	if os.Getenv(childEnv) != "" {
		synctest.Test(t, func(t *testing.T) {
			p := worker.Pool[string]{Timeout: math.MaxInt64, Process: func(context.Context, string) error { select {} }}
			p.Add("a")
			p.RunUntilIdle(t.Context())
		})
		return
	}

	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$", "-test.timeout=1m")
	cmd.Env = append(os.Environ(), childEnv+"=1")
	out, _ := cmd.CombinedOutput()
	if !strings.Contains(string(out), "panic: deadlock") || strings.Contains(string(out), "still running") {
		t.Errorf("the child process printed:\n%s\nwant a deadlock, and no warning", out)
	}
}

// overdueWarnings returns the lines about attempts that have outlived their Timeout.
func overdueWarnings(log *check.LogRecorder) (warnings []string) {
	for _, line := range log.Lines() {
		if strings.Contains(line, "still running") {
			warnings = append(warnings, line)
		}
	}
	return warnings
}
