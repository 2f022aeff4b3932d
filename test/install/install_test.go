// Package install tests the README's instructions for importing the library.
package install

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"example.com/typedqueue/internal/check"
	"example.com/typedqueue/test/internal/scratch"
	"example.com/typedqueue/test/internal/tools"
)

// oldVersions holds what a project of early 2023 requires.
var oldVersions = map[string]string{
	"golang.org/x/exp":   "v0.0.0-20230321023759-10a507213a29",
	"golang.org/x/net":   "v0.8.0",
	"golang.org/x/tools": "v0.7.0",
}

// project uses each of those modules. SortFunc has since changed its signature.
const project = `package app

import (
	"golang.org/x/exp/slices"
	_ "golang.org/x/net/idna"
	_ "golang.org/x/tools/txtar"
)

func Sort(s []int) { slices.SortFunc(s, func(a, b int) bool { return a < b }) }
`

// imports is a file that joins the project once the library is installed.
const imports = `package app

import (
	_ "example.com/typedqueue"
	_ "example.com/typedqueue/informer"
	_ "example.com/typedqueue/worker"
)
`

// A recent x/exp in our go.mod once raised a dozen of an importer's modules, and left
// their checksums missing.
func TestReadmeCommandsLeaveOlderModuleBuilding(t *testing.T) {
	tools.Require(t, "sh")
	block := regexp.MustCompile("```sh\n([^`]*go get [^`]*)```")
	commands := block.FindStringSubmatch(scratch.ReadFile(t, "../../README.md"))
	if commands == nil {
		t.Fatal("README.md has no sh block with go get")
	}

	goMod := "module app\ngo 1.20\n"
	for module, version := range oldVersions {
		goMod += "require " + module + " " + version + "\n"
	}
	script := "go mod tidy\n" + commands[1] + "mv imports.txt imports.go\ngo build ."
	dir := check.Install(t, "../..", ".", script, map[string]string{
		"go.mod":      goMod,
		"app.go":      project,
		"imports.txt": imports,
	})

	for module, want := range oldVersions {
		cmd := exec.Command("go", "list", "-C", dir, "-m", "-f", "{{.Version}}", module)
		output, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("go list: %v\n%s", err, output)
		}
		check.Equal(t, "version of "+module, strings.TrimSpace(string(output)), want)
	}
}
