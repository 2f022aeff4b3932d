package debugpage

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"example.com/typedqueue"
)

// sampleAt returns a sample taken the given number of seconds after the epoch.
func sampleAt(seconds float64, stats typedqueue.Stats) sample {
	return sample{Stats: stats, at: time.UnixMilli(int64(seconds * 1000))}
}

// newObservation returns an observation whose first column starts at the epoch.
func newObservation(samples ...sample) *observation {
	return &observation{current: sampleAt(299.9, typedqueue.Stats{}), samples: samples}
}

func readyGauge(s sample) float64 { return float64(s.Ready) }

func TestGaugeSeriesKeepsPeakOfEachColumn(t *testing.T) {
	o := newObservation(
		sampleAt(-1, typedqueue.Stats{Ready: 1}), // off the chart
		sampleAt(0, typedqueue.Stats{Ready: 7}),
		sampleAt(1, typedqueue.Stats{Ready: 4}),
		sampleAt(2, typedqueue.Stats{Ready: 0}),
		sampleAt(10, typedqueue.Stats{Ready: 5}),
		sampleAt(300.1, typedqueue.Stats{Ready: 9}), // from before the clock was set back
	)

	want := series{0: 7, 1: 0, 5: 5, chartWidth - 1: 9}
	if diff := cmp.Diff(want, o.gaugeSeries(readyGauge)); diff != "" {
		t.Errorf("gaugeSeries mismatch (-want +got):\n%s", diff)
	}
}

func TestRateSeriesDoesNotSpanGaps(t *testing.T) {
	o := newObservation(
		sampleAt(1.5, typedqueue.Stats{Adds: 20}),
		sampleAt(2, typedqueue.Stats{Adds: 30}),
		sampleAt(10, typedqueue.Stats{Adds: 40}),
		sampleAt(12, typedqueue.Stats{Adds: 45}),
		sampleAt(13, typedqueue.Stats{Adds: 70}),
	)

	got := o.rateSeries(func(s sample) uint64 { return s.Adds })
	if diff := cmp.Diff(series{1: 20, 6: 10}, got); diff != "" {
		t.Errorf("rateSeries mismatch (-want +got):\n%s", diff)
	}
}

func TestDrawDistinguishesZeroFromMissingData(t *testing.T) {
	tests := []struct {
		values series
		want   string
	}{
		{values: series{}, want: "M0 28H150V28Z"},
		{values: series{0: 0, 1: 0}, want: "M0 28H0V27H2V28H150V28Z"},
		{values: series{1: 2, 149: 4}, want: "M0 28H1V13H2V28H149V0H150V28Z"},
	}
	for _, tt := range tests {
		if got := tt.values.draw(tt.values.peak()).Path; got != tt.want {
			t.Errorf("path of %v = %q, want %q", tt.values, got, tt.want)
		}
	}
}

func TestRateChartsShareOneScale(t *testing.T) {
	qr := queueReport{observation: *newObservation(
		sampleAt(1, typedqueue.Stats{}),
		sampleAt(3, typedqueue.Stats{Adds: 40, Completed: 20}),
	)}
	charts := make(map[string]chart)
	for _, f := range qr.Figures() {
		charts[f.Name] = f.Chart
	}

	const top = 20
	for name, rates := range map[string]series{"Adds/s": {1: 20}, "Completed/s": {1: 10}} {
		if diff := cmp.Diff(rates.draw(top), charts[name]); diff != "" {
			t.Errorf("%s chart mismatch (-want +got):\n%s", name, diff)
		}
	}
}
