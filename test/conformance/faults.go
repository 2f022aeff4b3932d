package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// faults are changes of core.go. The variable TYPEDQUEUE_FAULT turns one of them on.
var faults = []struct{ Name, old, new string }{
	{
		"ready again without Add",
		"\tc.processing.remove(e)\n",
		"\tc.processing.remove(e)\n\tif strikes(%q) {\n\t\tc.makeDirty(e, 0)\n\t}\n",
	}, {
		"a lost wake-up",
		"\t\tif c.available() {\n",
		"\t\tif c.available() && !strikes(%q) {\n",
	},
}

// strikes is added to the copy of core.go. A fault strikes every second time.
const strikes = `
var occasions atomic.Int64

func strikes(fault string) bool {
	return os.Getenv("TYPEDQUEUE_FAULT") == fault && occasions.Add(1)%2 == 1
}
`

// tryFaults runs the tests of s with each fault, and notes in r how many packages notice it.
func tryFaults(ctx context.Context, s suite, r *record) error {
	if r == nil {
		return fmt.Errorf("run %s without faults first", s.Name)
	}
	dir := cache("faulty")
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	if err := copyWithFaults(dir, filepath.Join("..", "..")); err != nil {
		return err
	}
	r.Noticed = make(map[string]int)
	for _, fault := range faults {
		os.Setenv("TYPEDQUEUE_FAULT", fault.Name)
		results, _, err := test(ctx, s, 1, cache("tryout"), "-typedqueue", dir, "-informers", skip, "-timeout=2m", "-p=6")
		if err != nil {
			return err
		}
		for _, o := range r.Unsteady {
			delete(results, o.Test) // it fails without a fault, too
		}
		r.Noticed[fault.Name] = len(packagesOf(results.failed()))
	}
	return nil
}

// copyWithFaults copies the package typedqueue from a directory to dir and adds all faults.
func copyWithFaults(dir, from string) error {
	if err := os.MkdirAll(dir, 0o777); err != nil {
		return err
	}
	files, err := filepath.Glob(filepath.Join(from, "*.*"))
	if err != nil {
		return err
	}
	for _, file := range files {
		name := filepath.Base(file)
		if strings.HasSuffix(name, "_test.go") || !slices.Contains([]string{".go", ".mod", ".sum"}, filepath.Ext(name)) {
			continue
		}
		content, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		if name == "core.go" {
			if content, err = addFaults(string(content)); err != nil {
				return err
			}
		}
		if err := os.WriteFile(filepath.Join(dir, name), content, 0o666); err != nil {
			return err
		}
	}
	return nil
}

func addFaults(source string) ([]byte, error) {
	for _, fault := range faults {
		if strings.Count(source, fault.old) != 1 {
			return nil, fmt.Errorf("core.go has changed: say in faults.go where %q goes now", fault.Name)
		}
		source = strings.Replace(source, fault.old, fmt.Sprintf(fault.new, fault.Name), 1)
	}
	source = strings.Replace(source, "import (\n", "import (\n\t\"os\"\n\t\"sync/atomic\"\n", 1)
	return []byte(source + strikes), nil
}
