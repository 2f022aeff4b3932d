package worker_test

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net/url"
	"strings"
	"sync/atomic"
)

// This file has an error of each kind of Go value, for errors_test.go.

// An errorType makes errors of one kind. The text of each has its ID, as in "<7>".
type errorType struct {
	name string
	new  func(id int) error

	long         bool // its text is so long that a log shortens it
	masked       bool // its message has the password, and its LogValue does not
	broken       bool // it has no text, since its methods panic
	unwrapPanics bool // so does its Unwrap
	unrecognized bool // a Pool cannot tell that two items share one
}

var errorTypes = []errorType{
	{name: "int", new: func(id int) error { return intError(id) }},
	{name: "float", new: func(id int) error { return floatError(id) }},
	{name: "string", new: func(id int) error { return stringError(textWithID(id)) }},
	{name: "pointer", new: func(id int) error { return &structError{text: textWithID(id)} }},
	{name: "struct", new: func(id int) error { return structError{text: textWithID(id)} }},
	{name: "array", new: func(id int) error { return arrayError{"", textWithID(id)} }},
	{name: "channel", new: func(id int) error { return make(chanError, id) }},
	{name: "slice", new: func(id int) error { return sliceError{textWithID(id)} }},
	{name: "map", new: func(id int) error { return mapError{"text": textWithID(id)} }},

	// Some of these types are comparable, but comparing their values panics.
	{name: "struct around a slice", new: func(id int) error { return outerError{inner: sliceError{textWithID(id)}} }},
	{name: "struct around a map", new: func(id int) error { return outerError{inner: mapError{"text": textWithID(id)}} }},
	{name: "array of slices", unrecognized: true, new: func(id int) error { return pairError{nil, sliceError{textWithID(id)}} }},
	{name: "function", unrecognized: true, new: func(id int) error { return funcError(func() string { return textWithID(id) }) }},
	{name: "NaN", unrecognized: true, new: func(id int) error { return structError{text: textWithID(id), load: math.NaN()} }},

	{name: "long pointer", long: true, new: func(id int) error { return &structError{text: longText(id)} }},
	{name: "long slice", long: true, new: func(id int) error { return sliceError{longText(id)} }},
	{name: "long map", long: true, new: func(id int) error { return mapError{"text": longText(id)} }},
	{name: "long struct", long: true, new: func(id int) error { return outerError{inner: sliceError{longText(id)}} }},

	{name: "masked pointer", masked: true, new: func(id int) error { return &maskedError{textWithID(id)} }},
	{name: "masked long", masked: true, long: true, new: func(id int) error { return &maskedError{longText(id)} }},
	{name: "masked by a group", masked: true, new: func(id int) error { return maskedSlice{textWithID(id)} }},
	{name: "masked by an error", masked: true, new: func(id int) error { return maskedMap{"text": textWithID(id)} }},

	// These have the password too, but a Pool must not show it even if they are wrapped.
	{name: "marshaler", new: func(id int) error { return marshalingError{stringError(textWithID(id))} }},
	{name: "invalid URL", new: func(id int) error {
		_, err := url.Parse(fmt.Sprintf("https://ann:%s@example.com:port/%d", password, id))
		return fmt.Errorf("%s: %w", textWithID(id), err)
	}},

	{name: "nil pointer", broken: true, new: func(int) error { return (*structError)(nil) }},
	{name: "nil pointer with Unwrap", broken: true, unwrapPanics: true, new: func(int) error { return (*url.Error)(nil) }},
	{name: "nil pointer with LogValue", broken: true, new: func(int) error { return (*maskedError)(nil) }},
	{name: "nil function", broken: true, unrecognized: true, new: func(int) error { return funcError(nil) }},
	{name: "nil slice with LogValue", broken: true, new: func(int) error { return maskedSlice(nil) }},
	{name: "struct around nil", broken: true, new: func(int) error { return outerError{} }},
}

const password = "hunter2"

func textWithID(id int) string { return fmt.Sprintf("error <%d>", id) }
func longText(id int) string   { return textWithID(id) + strings.Repeat(" and so on", 110) }

// timesFormatted counts the calls to the Error and LogValue methods below. An error that
// is a number has no room for a counter of its own.
var timesFormatted atomic.Int64

func counted(text string) string {
	timesFormatted.Add(1)
	return text
}

type (
	intError    int
	floatError  float64
	stringError string
	arrayError  [2]string
	pairError   [2]error
	chanError   chan struct{}
	sliceError  []string
	mapError    map[string]string
	funcError   func() string

	structError struct {
		text string
		load float64
	}
	outerError struct{ inner, unset error }
)

func (e intError) Error() string    { return counted(textWithID(int(e))) }
func (e floatError) Error() string  { return counted(textWithID(int(e))) }
func (e stringError) Error() string { return counted(string(e)) }
func (e arrayError) Error() string  { return counted(e[1]) }
func (e pairError) Error() string   { return e[1].Error() }
func (e chanError) Error() string   { return counted(textWithID(cap(e))) }
func (e sliceError) Error() string  { return counted(e[0]) }
func (e mapError) Error() string    { return counted(e["text"]) }
func (e funcError) Error() string   { return counted(e()) }
func (e structError) Error() string { return counted(e.text) }
func (e outerError) Error() string  { return e.inner.Error() }

func (e outerError) Unwrap() []error { return []error{e.inner, e.unset} }

type (
	maskedError struct{ Text string }
	maskedSlice []string
	maskedMap   map[string]string
)

func (e *maskedError) Error() string { return counted(password + ": " + e.Text) }
func (e maskedSlice) Error() string  { return counted(password + ": " + e[0]) }
func (e maskedMap) Error() string    { return counted(password + ": " + e["text"]) }

func (e *maskedError) LogValue() slog.Value { return slog.StringValue(counted(e.Text)) }
func (e maskedSlice) LogValue() slog.Value {
	return slog.GroupValue(slog.String("text", counted(e[0])))
}
func (e maskedMap) LogValue() slog.Value { return slog.AnyValue(errors.New(counted(e["text"]))) }

// A marshalingError writes out more than its message, as one that holds a response does.
type marshalingError struct{ error }

func (marshalingError) MarshalText() ([]byte, error) { return []byte(password), nil }
func (marshalingError) MarshalJSON() ([]byte, error) { return []byte(`"` + password + `"`), nil }
