package main

import (
	"strings"
	"testing"
)

// TestWorkloads runs each workload once with few items, and draws the chart.
func TestWorkloads(t *testing.T) {
	var results []result
	bars := 0
	for _, w := range workloads() {
		r := measure(w, 1000, 1)
		for _, rival := range r.Rivals {
			if rival.Median <= 0 {
				t.Errorf("%s: %+v", w.name, r)
			}
			if w.chart != "" {
				bars++
			}
		}
		results = append(results, r)
	}
	if got := strings.Count(string(chart(results)), "<text class"); got == 0 || got != bars {
		t.Errorf("the chart has %d bars, want %d", got, bars)
	}
}
