package debugpage

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"example.com/typedqueue"
)

// sampleAt returns a sample taken the given number of seconds after the epoch.
func sampleAt(seconds float64, stats typedqueue.Stats) sample {
	return sample{Stats: stats, at: time.UnixMilli(int64(seconds * 1000))}
}

func TestRecordSamplesEverySecondUntilCanceled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p Page
		var q typedqueue.Queue[int]
		defer q.ShutDown()
		if err := Watch(&p, "q", &q); err != nil {
			t.Fatal(err)
		}

		// checkAges takes a sample, as a request does, and checks the history.
		checkAges := func(wantSeconds ...float64) {
			t.Helper()
			var got []float64
			for _, s := range p.observe()[0].samples {
				got = append(got, time.Since(s.at).Seconds())
			}
			if diff := cmp.Diff(wantSeconds, got); diff != "" {
				t.Errorf("sample ages mismatch (-want +got):\n%s", diff)
			}
		}

		ctx, cancel := context.WithCancel(t.Context())
		go p.Record(ctx)
		go p.Record(ctx) // adds no further samples

		time.Sleep(2400 * time.Millisecond)
		checkAges(2.4, 1.4, 0.4) // too soon for another sample

		time.Sleep(100 * time.Millisecond)
		checkAges(2.5, 1.5, 0.5, 0)

		cancel()
		time.Sleep(time.Minute)
		checkAges(62.5, 61.5, 60.5, 60, 0)

		time.Sleep(4 * time.Minute)
		checkAges(300, 240, 0) // the others have expired
	})
}

func TestHistoryNeverModifiesReturnedSamples(t *testing.T) {
	var h history
	var returned, copies [][]sample
	for i := range 700 {
		samples := h.add(sampleAt(float64(i), typedqueue.Stats{Ready: i}))
		returned = append(returned, samples)
		copies = append(copies, slices.Clone(samples))
	}

	for i := range returned {
		if !slices.Equal(returned[i], copies[i]) {
			t.Fatalf("the result of call %d was modified by a later call", i)
		}
	}
}

func TestHistoryIgnoresOutOfOrderSample(t *testing.T) {
	var h history
	h.add(sampleAt(10, typedqueue.Stats{}))
	if got := h.add(sampleAt(5, typedqueue.Stats{})); len(got) != 1 {
		t.Errorf("history has %d samples, want 1", len(got))
	}
}

func TestRateDoesNotUnderflow(t *testing.T) {
	if got := rate(12, 10, time.Second); got != 0 {
		t.Errorf("rate(12, 10, 1s) = %v, want 0", got)
	}
}
