package interleave

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

var imports = strings.NewReplacer(
	`"sync"`, `sync "example.com/typedqueue/internal/interleave"`,
	`"sync/atomic"`, `atomic "example.com/typedqueue/internal/interleave"`,
)

// Build compiles the tests of the current directory again, into the file binary. In that
// build the given source files import this package in place of sync and sync/atomic, and
// have the further replacements in oldnew, which are pairs as for [strings.NewReplacer].
//
// The files themselves do not change. Build stops the test if the build fails.
func Build(t *testing.T, binary string, files []string, oldnew ...string) {
	t.Helper()
	dir, err := os.Getwd()
	must(t, err)
	cache, err := exec.Command("go", "env", "GOMODCACHE").Output()
	must(t, err)
	if strings.HasPrefix(dir, strings.TrimSpace(string(cache))+string(filepath.Separator)) {
		t.Skip("the go command cannot overlay files in the module cache")
	}

	// The scheduler orders every access, so the race detector would find nothing, and
	// the cover tool would read the files without the edits. GOFLAGS may ask for either.
	cmd := exec.Command("go", "test", "-c", "-o", binary,
		"-overlay", writeOverlay(t, files, strings.NewReplacer(oldnew...)),
		"-vet=off", "-race=false", "-coverpkg=", "-cover=false",
		"-ldflags=-w", // links faster
	)
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v; does package interleave lack a stand-in for a name in sync or sync/atomic?\n%s", err, output)
	}
}

// writeOverlay returns the name of a file that makes the go command see the edits.
func writeOverlay(t *testing.T, files []string, edits *strings.Replacer) string {
	replace := make(map[string]string)
	for _, original := range files {
		source, err := os.ReadFile(original)
		must(t, err)
		edited := filepath.Join(t.TempDir(), filepath.Base(original))
		must(t, os.WriteFile(edited, []byte(edits.Replace(imports.Replace(string(source)))), 0o666))
		replace[original] = edited
	}

	overlay := filepath.Join(t.TempDir(), "overlay.json")
	data, err := json.Marshal(map[string]any{"Replace": replace})
	must(t, err)
	must(t, os.WriteFile(overlay, data, 0o666))
	return overlay
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
