package check

import (
	"runtime"
	"slices"
	"strconv"
	"weak"
)

// A Tracker finds leaks. It makes values, and reports which of them something else
// keeps from the garbage collector. The zero value is ready to use.
type Tracker struct {
	values map[string]weak.Pointer[Tracked]
}

// A Tracked is a value that a [Tracker] has made.
type Tracked struct{ Name string }

// GoString returns v's name, quoted.
func (v *Tracked) GoString() string { return strconv.Quote(v.Name) }

// Get returns the value with the given name, and makes it if there is none.
func (t *Tracker) Get(name string) *Tracked {
	if t.values == nil {
		t.values = make(map[string]weak.Pointer[Tracked])
	}
	v := t.values[name].Value()
	if v == nil {
		v = &Tracked{Name: name}
		t.values[name] = weak.Make(v)
	}
	return v
}

// Reachable collects garbage, and returns the sorted names of the values that remain.
func (t *Tracker) Reachable() []string {
	runtime.GC()

	var names []string
	for name, v := range t.values {
		if v.Value() != nil {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}
