package prometheus_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// The program in README.md can be built in a new module, with the commands below it.
func TestReadme(t *testing.T) {
	readme, err := os.ReadFile("README.md")
	if err != nil {
		t.Fatal(err)
	}
	program := regexp.MustCompile("(?s)```go\n(.*?)```").FindSubmatch(readme)[1]
	commands := string(regexp.MustCompile("(?s)```sh\n(.*?)```").FindSubmatch(readme)[1])
	if !strings.Contains(commands, "go run .") {
		t.Fatalf("this does not run the program:\n%s", commands)
	}
	clone, err := filepath.Abs("..")
	if err != nil {
		t.Fatal(err)
	}
	goMod, err := os.ReadFile("go.mod")
	if err != nil {
		t.Fatal(err)
	}
	client := regexp.MustCompile(`github.com/prometheus/client_golang v\S+`).FindString(string(goMod))

	dir := t.TempDir()
	if err := os.Symlink(clone, filepath.Join(dir, "typedqueue")); err != nil {
		t.Skip(err)
	}
	module := filepath.Join(dir, "new")
	if err := os.Mkdir(module, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(module, "main.go"), program, 0o600); err != nil {
		t.Fatal(err)
	}
	// With a version that is there already, this test needs no network.
	sh := exec.Command("sh", "-ec", "go mod init new\ngo mod edit -require='"+strings.Replace(client, " ", "@", 1)+"'\n"+
		strings.Replace(commands, "go run .", "go build .", 1))
	sh.Dir = module
	sh.Env = append(os.Environ(), "GOWORK=off", "GOFLAGS=")
	if out, err := sh.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}
