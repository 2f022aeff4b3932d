package debugpage

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"
	"unicode/utf8"
)

// A panicker's String method panics with the given value.
type panicker struct{ value any }

func (p panicker) String() string { panic(p.value) }

func TestFormatValueIsSafeForAnyItem(t *testing.T) {
	type job struct{ id int }
	pointer := &job{id: 1}
	boom := panicker{value: "boom"}

	tests := []struct {
		value any
		want  string
	}{
		{value: "text", want: "text"},
		{value: nil, want: "<nil>"},
		{value: job{id: 1}, want: "{1}"},
		{value: time.Second, want: "1s"},
		{value: errors.New("failed"), want: "failed"},
		{value: pointer, want: fmt.Sprintf("*debugpage.job(%p)", pointer)},
		{value: [1]*job{pointer}, want: fmt.Sprintf("[%p]", pointer)},
		{value: (*panicker)(nil), want: "<nil>"},
		{value: boom, want: "%!v(PANIC=String method: boom)"},
		{value: panicker{value: boom}, want: "(panic while formatting debugpage.panicker)"},
	}
	for _, tt := range tests {
		if got := formatValue(tt.value); got != tt.want {
			t.Errorf("formatValue(%T) = %q, want %q", tt.value, got, tt.want)
		}
	}
}

func TestTruncateKeepsRunesIntact(t *testing.T) {
	for s, wantLen := range map[string]int{
		"":                          0,
		strings.Repeat("k", 256):    256,
		strings.Repeat("k", 257):    256,
		strings.Repeat("ü", 200):    256,
		strings.Repeat("界", 200):    255,
		strings.Repeat("\x80", 300): 256,
	} {
		if got := truncate(s); got != s[:wantLen] {
			t.Errorf("truncate(%.5q...) = %q, want the first %d bytes", s, got, wantLen)
		}
	}
}

func TestFirstLineMarksOmissions(t *testing.T) {
	longest := strings.Repeat("k", maxTextBytes)
	for s, want := range map[string]string{
		"one\ntwo":    "one…",
		longest:       longest,
		longest + "k": longest + "…",
	} {
		if got := firstLine(s); got != want {
			t.Errorf("firstLine(%q) = %q, want %q", s, got, want)
		}
	}
}

func TestDurationPrecisionSuitsMagnitude(t *testing.T) {
	for d, want := range map[time.Duration]string{
		0:               "0s",
		time.Second - 1: "999ms",
		time.Minute - 1: "59.9s",
		time.Hour - 1:   "59m59s",
	} {
		if got := duration(d).String(); got != want {
			t.Errorf("duration(%v) = %q, want %q", d, got, want)
		}
	}
}

func TestFormatCountGroupsDigits(t *testing.T) {
	for n, want := range map[int]string{0: "0", 999: "999", 1000: "1,000", 1234067: "1,234,067"} {
		if got := formatCount(n); got != want {
			t.Errorf("formatCount(%d) = %q, want %q", n, got, want)
		}
	}
}

func TestRatePrecisionSuitsMagnitude(t *testing.T) {
	for rate, want := range map[float64]string{
		0.006:   "0.01",
		9.99:    "9.99",
		9.996:   "10.0",
		99.94:   "99.9",
		99.96:   "100",
		12345.6: "12,346",
	} {
		if got := formatRate(rate); got != want {
			t.Errorf("formatRate(%v) = %q, want %q", rate, got, want)
		}
	}
}

func FuzzEscapeIsPrintableAndLossless(f *testing.F) {
	for _, s := range []string{"", "a\x00b", "\u202ea", "\xff\xc3", "\ufffd", `'"\`, "日本\n"} {
		f.Add(s)
	}
	unprintable := func(r rune) bool { return !strconv.IsPrint(r) }
	escapeQuotes := strings.NewReplacer(`\`, `\\`, `"`, `\"`)

	f.Fuzz(func(t *testing.T, s string) {
		if got := escape(s); !utf8.ValidString(got) || strings.ContainsFunc(got, unprintable) {
			t.Errorf("escape(%q) = %q, want printable UTF-8", s, got)
		}

		literal := `"` + escape(escapeQuotes.Replace(s)) + `"`
		if got, err := strconv.Unquote(literal); err != nil || got != s {
			t.Errorf("Unquote(%s) = %q, %v, want %q", literal, got, err, s)
		}
	})
}
