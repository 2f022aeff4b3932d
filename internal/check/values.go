package check

import (
	"math"
	"strings"
)

// Priorities returns distinct priorities in ascending order. Besides the usual ones, it
// has those that a subtraction, a negation, a narrower integer or a float would confuse.
func Priorities() []int {
	return []int{
		math.MinInt, math.MinInt + 1, math.MinInt / 2, -100, -1, 0, 1, 2, 100,
		1 << 8, 1 << 16, math.MaxInt/2 + 1, math.MaxInt - 1, math.MaxInt,
	}
}

// Groups returns distinct names of groups. Besides the usual ones, it has those that
// would be equal if they were folded, trimmed, split, cut short or joined to a number.
func Groups() []string {
	long := strings.Repeat("x", 300)
	return []string{
		"default", "", "Default", "default ", "default/", "default/a", "default\x00",
		"team", "team1", "team-", "1", "01", "é", "e\u0301", "\xfe", "\xff",
		long + "a", long + "b", "a" + long, "b" + long,
	}
}
