package main

import (
	"slices"
	"testing"
)

// TestFewPackages runs the tests of some packages with typedqueue.
func TestFewPackages(t *testing.T) {
	s := suite{Name: "few", Root: "k8s.io", Packages: `
		client-go/tools/leaderelection client-go/util/workqueue kubernetes/pkg/controller/ttl`}
	if err := buildTools(t.Context(), s); err != nil {
		t.Fatal(err)
	}
	results, messages, err := test(t.Context(), s, 3, cache("tryout"), "-informers", skip)
	if err != nil {
		t.Fatal(err)
	}
	if made(messages)["work queues by typedqueue"] == 0 {
		t.Error("typedqueue was not used")
	}
	for _, name := range results.failed() {
		if reasons[name] == "" {
			t.Errorf("%s fails", name)
		}
	}
}

// TestFaults checks that typedqueue with faults still compiles.
func TestFaults(t *testing.T) {
	dir := t.TempDir()
	if err := copyWithFaults(dir, "../.."); err != nil {
		t.Fatal(err)
	}
	if _, err := goCommand(t.Context(), "build", "-C", dir); err != nil {
		t.Error(err)
	}
}

// TestSuites checks that the modules require all that the tests of the suites need.
func TestSuites(t *testing.T) {
	for _, s := range suites {
		_, err := goCommand(t.Context(), slices.Concat([]string{"-C", s.directory(), "list", "-test", "-deps"}, s.packages())...)
		if err != nil {
			t.Errorf("%s: %v", s.Name, err)
		}
	}
}
