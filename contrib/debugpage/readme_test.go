package debugpage_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
)

// TestReadme does what README.md says in a new module with a clone beside it, and builds the program there.
func TestReadme(t *testing.T) {
	readme, err := os.ReadFile("README.md")
	if err != nil {
		t.Fatal(err)
	}
	first := func(language string) []byte {
		return regexp.MustCompile("(?s)```" + language + "\n(.*?)```").FindSubmatch(readme)[1]
	}
	clone, err := filepath.Abs("..")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	module := filepath.Join(dir, "shop")
	for _, err := range []error{
		os.Symlink(clone, filepath.Join(dir, "typedqueue")),
		os.Mkdir(module, 0o777),
		os.WriteFile(filepath.Join(module, "main.go"), first("go"), 0o666),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	c := exec.Command("sh", "-ec", "go mod init shop\n"+string(first("sh"))+"go vet .")
	c.Dir = module
	if out, err := c.CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}
