package debugpage

import (
	"math"
	"strconv"
	"strings"
)

// chart is a series as an SVG whose columns are one unit wide.
type chart struct {
	Width, Height int
	Area, Line    string  // paths
	Gaps          []gap   // the columns without samples
	Max, Top      float64 // the highest value, and the one at the upper edge
	Blank         int     // how many columns are in gaps
}

type gap struct{ From, Width int }

const chartHeight = 24

// draw draws a series from 0 to its highest value.
func draw(cols series) chart { return drawTo(cols, cols.highest()) }

// drawTo draws a series from 0 to top. No line crosses a gap.
func drawTo(cols series, top float64) chart {
	c := chart{Width: len(cols), Height: chartHeight, Max: cols.highest(), Top: top}
	var area, line strings.Builder
	for from := 0; from < len(cols); {
		to := from
		for to < len(cols) && math.IsNaN(cols[to]) == math.IsNaN(cols[from]) {
			to++
		}
		if math.IsNaN(cols[from]) {
			c.Gaps = append(c.Gaps, gap{from, to - from})
			c.Blank += to - from
		} else {
			steps := c.steps(cols[from:to], to)
			line.WriteString("M" + strconv.Itoa(from) + " " + steps)
			area.WriteString("M" + strconv.Itoa(from) + " " + strconv.Itoa(chartHeight) + "V" + steps + "V" + strconv.Itoa(chartHeight) + "Z")
		}
		from = to
	}
	c.Area, c.Line = area.String(), line.String()
	return c
}

// steps returns the part of a path that begins at the height of the first of cols, and ends at x = to.
func (c *chart) steps(cols series, to int) string {
	var b strings.Builder
	height := c.height(cols[0])
	b.WriteString(height)
	for i, v := range cols {
		if h := c.height(v); h != height {
			b.WriteString("H" + strconv.Itoa(to-len(cols)+i) + "V" + h)
			height = h
		}
	}
	b.WriteString("H" + strconv.Itoa(to))
	return b.String()
}

// height returns the y of a value. One unit is free above and below, for the width of the line.
func (c *chart) height(v float64) string {
	y := float64(chartHeight - 1)
	if c.Top > 0 {
		y -= v / c.Top * (chartHeight - 2)
	}
	return strconv.FormatFloat(math.Round(y*10)/10, 'f', -1, 64)
}
