package main

import (
	"bytes"
	"fmt"
	"html"
	"slices"
)

// chart draws, for each result that is to be there, a bar for each rival: as long as it takes.
func chart(results []result) []byte {
	const left, room, bar = 175, 280, 11
	results = slices.DeleteFunc(slices.Clone(results), func(r result) bool { return r.chart == "" })
	longest := 1.0
	for _, r := range results {
		for _, rival := range r.Rivals {
			longest = max(longest, rival.Median)
		}
	}
	scale := room / longest
	var bars bytes.Buffer
	y := 54
	for _, r := range results {
		fmt.Fprintf(&bars, `<text x="%d" y="%d" text-anchor="end">%s</text>`, left-8, y+len(r.Rivals)*bar/2+4, html.EscapeString(r.chart))
		for i, rival := range r.Rivals {
			length := rival.Median * scale
			fmt.Fprintf(&bars, `<rect class="r%d" x="%d" y="%d" width="%.0f" height="%d"/><text class="n" x="%.0f" y="%d">%.1f</text>`,
				i, left, y, length, bar-1, left+length+4, y+bar-2, rival.Median)
			y += bar
		}
		bars.WriteByte('\n')
		y += 8
	}
	one := left + scale
	return fmt.Appendf(nil, `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 490 %d" font-family="system-ui,sans-serif" font-size="13">
<title>CPU time of client-go and controller-runtime relative to typedqueue</title>
<style>text{fill:#24292f}.n{font-size:11px}.r0{fill:#0969da}.r1{fill:#bc4c00}line{stroke:#8c959f;stroke-dasharray:3 3}@media(prefers-color-scheme:dark){text{fill:#e6edf3}.r0{fill:#2f81f7}.r1{fill:#db6d28}}</style>
<text x="175" y="18" font-weight="600">CPU time relative to typedqueue</text>
<rect class="r0" x="175" y="31" width="10" height="10"/><text x="190" y="40">client-go</text>
<rect class="r1" x="265" y="31" width="10" height="10"/><text x="280" y="40">controller-runtime</text>
%s<line x1="%.0f" x2="%.0f" y1="50" y2="%d"/><text x="%.0f" y="%d" text-anchor="middle">typedqueue = 1</text>
</svg>
`, y+20, bars.Bytes(), one, one, y, one, y+14)
}
