package worker_test

import (
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"golang.org/x/time/rate"
	"pgregory.net/rapid"

	"example.com/typedqueue"
	"example.com/typedqueue/internal/trace"
	"example.com/typedqueue/worker"
)

// This file prints the counterexamples of the properties; see internal/trace.

// tracePool logs the declaration of p and its nonzero settings, apart from the callbacks
// and the Logger. Any GroupBy must group the items by a remainder.
func tracePool(t *rapid.T, p *worker.Pool[int]) {
	trace.Logf(t, "var p Pool[int]")
	fields := reflect.ValueOf(p).Elem()
	for i := range fields.NumField() {
		field := fields.Type().Field(i)
		if !field.IsExported() || fields.Field(i).IsZero() {
			continue
		}
		switch v := fields.Field(i).Interface().(type) {
		case bool, int, time.Duration:
			trace.Logf(t, "p.%v = %v", trace.Code(field.Name), v)
		case *rate.Limiter:
			interval := time.Duration(float64(time.Second) / float64(v.Limit())).Round(time.Millisecond)
			trace.Logf(t, "p.RateLimit = rate.NewLimiter(rate.Every(%v), %v)", interval, v.Burst())
		case typedqueue.RateLimiter[int]:
			const unused = -1
			backoffs := []time.Duration{v.When(unused), v.When(unused), v.When(unused), v.When(unused)}
			trace.Logf(t, "p.Limiter = limiter // whose first backoffs are %v", brief{backoffs})
			v.Forget(unused)
		case func(int) string:
			groups := typedqueue.SetOf[string]()
			for _, item := range allItems {
				groups.Insert(v(item))
			}
			trace.Logf(t, "p.GroupBy = itemModulo(%v)", groups.Len())
		}
	}
}

// traceRun is like runPool, but logs the call and its result.
func traceRun(ctx context.Context, t *rapid.T, p *worker.Pool[int], method string, linger time.Duration) error {
	trace.Logf(t, "%v", runCode(method, linger))
	err := runPool(ctx, p, method, linger)
	trace.Eventf(t, "%v returns %v", trace.Code(method), brief{err})
	return err
}

// runCode returns the call that runPool makes.
func runCode(method string, linger time.Duration) trace.Code {
	if hasProducer(method) {
		return trace.Code(fmt.Sprintf("p.%s(ctx, producer) // producer returns nil %v after ctx is done", method, linger))
	}
	return trace.Code("p." + method + "(ctx)")
}

// A processCall is printed as the call in which pool processes items.
type processCall struct {
	pool  *worker.Pool[int]
	items []int
}

func (c processCall) GoString() string {
	if c.pool.ProcessBatch != nil {
		return "ProcessBatch(" + describe(c.items) + ")"
	}
	return "Process(" + describe(c.items[0]) + ")"
}

// An itemList is printed as a list of arguments.
type itemList struct{ items []int }

func (l itemList) GoString() string { return strings.Trim(describe(l.items), "[]") }

// A brief value is printed by describe.
type brief struct{ value any }

func (b brief) GoString() string { return describe(b.value) }

// describe is like the verb %+v, but names errors and leaves out zero fields other than Item.
func describe(value any) string {
	var parts []string
	v := reflect.ValueOf(value)
	switch err, isError := value.(error); {
	case value == nil, v.Kind() == reflect.Slice && v.IsNil():
		return "nil"
	case isError:
		return describeError(err)
	case v.Kind() == reflect.Slice:
		for _, element := range v.Seq2() {
			parts = append(parts, describe(element.Interface()))
		}
		return "[" + strings.Join(parts, ", ") + "]"
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			if name := v.Type().Field(i).Name; name == "Item" || !v.Field(i).IsZero() {
				parts = append(parts, name+": "+describe(v.Field(i).Interface()))
			}
		}
		return "{" + strings.Join(parts, ", ") + "}"
	}
	return fmt.Sprint(value)
}

// describeError returns the code for a result that the properties draw, whose message
// would hide a marker such as Terminal. Of any other error, it returns the first line.
func describeError(err error) string {
	if errs, ok := err.(worker.ItemErrors[int]); ok {
		var parts []string
		for _, item := range slices.Sorted(maps.Keys(errs)) {
			parts = append(parts, fmt.Sprintf("%d: %s", item, describe(errs[item])))
		}
		return "ItemErrors{" + strings.Join(parts, ", ") + "}"
	}
	if err == errPostponed {
		return "RetryAfter(" + trace.Format(postponement) + ", errTest)"
	}
	for _, r := range simResults {
		if err == r.err {
			return r.code
		}
	}
	line, _, _ := strings.Cut(err.Error(), "\n")
	return fmt.Sprintf("error %q", line)
}

// difference says how got differs from want. Of a struct, whose fields must be exported,
// it lists only the fields that differ.
func difference[V any](what string, got, want V) string {
	if reflect.TypeFor[V]().Kind() != reflect.Struct {
		return fmt.Sprintf("%s = %s, want %s", what, describe(got), describe(want))
	}
	var parts []string
	g, w := reflect.ValueOf(got), reflect.ValueOf(want)
	for i := range g.NumField() {
		if got, want := g.Field(i).Interface(), w.Field(i).Interface(); !reflect.DeepEqual(got, want) {
			parts = append(parts, difference(what+"."+g.Type().Field(i).Name, got, want))
		}
	}
	return strings.Join(parts, "; ")
}
