package debugpage_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestReadmeProgramBuildsInNewModule(t *testing.T) {
	repository, err := filepath.Abs("../..")
	must(t, err)

	dir := t.TempDir()
	module := filepath.Join(dir, "shop")
	must(t, os.Symlink(repository, filepath.Join(dir, "typedqueue")))
	must(t, os.Mkdir(module, 0o777))
	must(t, os.WriteFile(filepath.Join(module, "main.go"), []byte(firstCodeBlock(t, "go")), 0o666))

	script := "go mod init shop\n" + firstCodeBlock(t, "sh") + "go vet ."
	cmd := exec.CommandContext(t.Context(), "sh", "-exc", script)
	cmd.Dir = module
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("README commands failed: %v\n%s", err, out)
	}
}

// firstCodeBlock returns the README's first code block in the given language.
func firstCodeBlock(t *testing.T, language string) string {
	t.Helper()
	readme, err := os.ReadFile("README.md")
	must(t, err)

	_, rest, ok := strings.Cut(string(readme), "```"+language+"\n")
	if !ok {
		t.Fatalf("README.md has no %s block", language)
	}
	block, _, _ := strings.Cut(rest, "```")
	return block
}
