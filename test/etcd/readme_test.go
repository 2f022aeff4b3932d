package e2e

import (
	"os"
	"strings"
	"testing"
)

// The program in README.md is shipping/main.go.
func TestReadme(t *testing.T) {
	readme, err := os.ReadFile("../README.md")
	if err != nil {
		t.Fatal(err)
	}
	program, err := os.ReadFile("shipping/main.go")
	if err != nil {
		t.Fatal(err)
	}
	_, code, _ := strings.Cut(string(program), "\n")
	if !strings.Contains(string(readme), "```go\n"+code+"```\n") {
		t.Error("the program in README.md is not the same as shipping/main.go")
	}
}
