// Package install tests the README's instructions for importing the library.
package install

import (
	"regexp"
	"testing"

	"example.com/typedqueue/internal/check"
	"example.com/typedqueue/test/internal/scratch"
	"example.com/typedqueue/test/internal/tools"
)

// goMod is that of a project of late 2024. Our x/exp raises each of its requirements.
const goMod = `module app

go 1.23.0

require (
	golang.org/x/crypto v0.28.0
	golang.org/x/net v0.30.0
	golang.org/x/tools v0.26.0
)
`

// project uses each of those modules.
const project = `package app

import (
	_ "golang.org/x/crypto/ssh"
	_ "golang.org/x/net/idna"
	_ "golang.org/x/tools/txtar"
)
`

// imports is a file that joins the project just before the README's commands.
const imports = `package app

import (
	_ "example.com/typedqueue"
	_ "example.com/typedqueue/informer"
	_ "example.com/typedqueue/worker"
)
`

// By itself, go get leaves out the checksums of the modules that it raises.
func TestReadmeCommandsLeaveOlderModuleBuilding(t *testing.T) {
	tools.Require(t, "sh")
	block := regexp.MustCompile("```sh\n([^`]*go get [^`]*)```")
	commands := block.FindStringSubmatch(scratch.ReadFile(t, "../../README.md"))
	if commands == nil {
		t.Fatal("README.md has no sh block with go get")
	}

	script := "go mod tidy\ngo build .\nmv imports.txt imports.go\n" + commands[1] + "go build ."
	check.Install(t, "../..", ".", script, map[string]string{
		"go.mod":      goMod,
		"app.go":      project,
		"imports.txt": imports,
	})
}
