package debugpage

import (
	"fmt"
	"math"
	"strings"
)

const (
	// columnPeriod is the time that one column of a chart covers. It is longer
	// than sampleInterval so that a late sample does not leave a gap.
	columnPeriod = 2 * sampleInterval

	// The size of a chart in SVG units. Each column is one unit wide.
	chartWidth  = int(retention / columnPeriod)
	chartHeight = 28
)

// A series maps the columns of a chart to their values. Columns without data are
// absent, and the last column is the present.
type series map[int]float64

// peak returns the greatest value, or zero if there is none.
func (s series) peak() float64 {
	var peak float64
	for _, v := range s {
		peak = max(peak, v)
	}
	return peak
}

// column returns the column that s belongs to, and reports whether the column is
// on the chart. Columns start at fixed times, so a chart keeps its shape as it
// scrolls.
func (o *observation) column(s sample) (int, bool) {
	age := o.current.at.Truncate(columnPeriod).Sub(s.at.Truncate(columnPeriod))
	age = max(age, 0) // a concurrent request may have added a newer sample
	x := chartWidth - 1 - int(age/columnPeriod)
	return x, x >= 0
}

// gaugeSeries returns the peak of a gauge in each column.
func (o *observation) gaugeSeries(gauge func(sample) float64) series {
	values := series{chartWidth - 1: gauge(o.current)}
	for _, s := range o.samples {
		if x, ok := o.column(s); ok {
			values[x] = max(values[x], gauge(s))
		}
	}
	return values
}

// rateSeries returns the rate of a counter between adjacent columns.
func (o *observation) rateSeries(counter func(sample) uint64) series {
	latest := make(map[int]sample)
	for _, s := range o.samples {
		if x, ok := o.column(s); ok {
			latest[x] = s
		}
	}

	rates := make(series)
	for x, to := range latest {
		if from, ok := latest[x-1]; ok {
			rates[x] = rate(counter(from), counter(to), to.at.Sub(from.at))
		}
	}
	return rates
}

// A chart is a bar chart in SVG.
type chart struct {
	Width, Height int
	Path          string
}

// draw draws s on a vertical scale from zero to top. A value of zero appears as
// a thin line, which distinguishes it from missing data.
func (s series) draw(top float64) chart {
	var heights [chartWidth]int
	for x, v := range s {
		heights[x] = 1
		if v > 0 {
			heights[x] += int(math.Ceil(v / top * (chartHeight - 1)))
		}
	}

	// Trace the outline of the bars from left to right.
	var path strings.Builder
	fmt.Fprintf(&path, "M0 %d", chartHeight)
	previous := 0
	for x, height := range heights {
		if height != previous {
			fmt.Fprintf(&path, "H%dV%d", x, chartHeight-height)
		}
		previous = height
	}
	fmt.Fprintf(&path, "H%dV%dZ", chartWidth, chartHeight)

	return chart{Width: chartWidth, Height: chartHeight, Path: path.String()}
}
