package trace

import (
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"
)

// Code is Go source, which [Format] leaves as it is.
type Code string

// GoString returns c.
func (c Code) GoString() string { return string(c) }

// qualifier matches the package path before the name of a type.
var qualifier = regexp.MustCompile(`[\w./]+\.`)

// Format returns v as a Go expression. It is like the verb %#v, and so calls any
// GoString method, but it gives durations their units, shows the text of errors,
// and leaves out the packages of slice and map types.
func Format(v any) string {
	switch v := v.(type) {
	case nil:
		return "nil"
	case time.Duration:
		return formatDuration(v)
	case error:
		return fmt.Sprintf("errors.New(%q)", v)
	}

	var elements []string
	switch v := reflect.ValueOf(v); v.Kind() {
	case reflect.Slice:
		for _, element := range v.Seq2() {
			elements = append(elements, Format(element.Interface()))
		}
	case reflect.Map:
		for key, value := range v.Seq2() {
			elements = append(elements, Format(key.Interface())+": "+Format(value.Interface()))
		}
		slices.Sort(elements)
	default:
		return fmt.Sprintf("%#v", v.Interface())
	}
	typ := qualifier.ReplaceAllString(fmt.Sprintf("%T", v), "")
	return typ + "{" + strings.Join(elements, ", ") + "}"
}

var units = []struct {
	name   string
	length time.Duration
}{
	{"time.Hour", time.Hour},
	{"time.Minute", time.Minute},
	{"time.Second", time.Second},
	{"time.Millisecond", time.Millisecond},
	{"time.Microsecond", time.Microsecond},
}

// formatDuration returns d in the largest unit that divides it.
func formatDuration(d time.Duration) string {
	if d == 0 {
		return "0"
	}
	if rest := d % time.Millisecond; d > rest && 0 < rest && rest <= time.Microsecond { // just after a deadline
		return formatDuration(d-rest) + " + " + formatDuration(rest)
	}
	for _, unit := range units {
		switch {
		case d == unit.length:
			return unit.name
		case d%unit.length == 0:
			return fmt.Sprintf("%d*%s", d/unit.length, unit.name)
		}
	}
	if d%time.Millisecond == time.Millisecond-1 { // just before a deadline
		return formatDuration(d+1) + " - time.Nanosecond"
	}
	return fmt.Sprintf("%d*time.Nanosecond", d)
}
