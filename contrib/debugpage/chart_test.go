package debugpage

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"example.com/typedqueue"
)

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
		sampleAt(300.1, typedqueue.Stats{Ready: 9}), // from a concurrent request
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

func TestLateSamplesLeaveNoGaps(t *testing.T) {
	o := newObservation()
	for i := range 300 {
		lateness := float64(i%3) / 4
		o.samples = append(o.samples, sampleAt(float64(i)+0.7+lateness, typedqueue.Stats{}))
	}

	if got := len(o.gaugeSeries(readyGauge)); got != chartWidth {
		t.Errorf("%d columns have data, want %d", got, chartWidth)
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

func TestOldestAttemptIsChartedOnlyIfMeasured(t *testing.T) {
	tests := []struct {
		age      time.Duration
		wantData bool
	}{
		{age: 0, wantData: false},
		{age: time.Second, wantData: true},
	}
	emptyChart := series{}.draw(0)
	for _, tt := range tests {
		stats := typedqueue.Stats{Processing: 1, LongestProcessing: tt.age}
		qr := queueReport{observation: *newObservation(sampleAt(1, stats))}

		f := qr.oldestFigure()
		if got := f.Peak != ""; got != tt.wantData {
			t.Errorf("age %v: figure has a peak = %t, want %t", tt.age, got, tt.wantData)
		}
		if got := f.Chart != emptyChart; got != tt.wantData {
			t.Errorf("age %v: chart has data = %t, want %t", tt.age, got, tt.wantData)
		}
	}
}
