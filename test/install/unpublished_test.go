//go:build linux

// This file tests the instructions that hold only until the first release, whose
// commands delete it. They need GNU sed.

package install

import (
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"example.com/typedqueue/internal/check"
	"example.com/typedqueue/test/internal/scratch"
	"example.com/typedqueue/test/internal/tools"
)

const repo = "../.."

var contrib = []string{"contrib/debugpage", "contrib/etcd", "contrib/kube", "contrib/prometheus"}

func TestContribInstallsFromClone(t *testing.T) {
	tools.Require(t, "sh")
	for _, dir := range contrib {
		t.Run(path.Base(dir), func(t *testing.T) {
			readme := path.Join(dir, "README.md")
			commands := []string{
				"go mod init app",
				find(t, readme, "`(go mod edit [^`]*)`"),
				find(t, readme, "(?m)^(go get .*)"),
			}
			check.Install(t, repo, dir, strings.Join(commands, "\n"), nil)
		})
	}
}

func TestFirstReleaseLeavesWholeParagraphsAndPlainGoGet(t *testing.T) {
	tools.Require(t, "sh")
	modules := append([]string{"."}, contrib...)
	clone := t.TempDir()
	for _, dir := range modules {
		check.ErrorIs(t, "MkdirAll()", os.MkdirAll(filepath.Join(clone, dir), 0o777), nil)
		readme := filepath.Join(dir, "README.md")
		scratch.WriteFile(t, filepath.Join(clone, readme), scratch.ReadFile(t, filepath.Join(repo, readme)))
	}

	sed := find(t, "CONTRIBUTING.md", `(?m)^(sed (?:.*\\\n)*.* README\.md .*)`)
	if output, err := scratch.Command(clone, sed).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", sed, err, output)
	}

	obsolete := regexp.MustCompile(`\.\./typedqueue|not published|no release|@v0\.0\.0`)
	for _, dir := range modules {
		readme := filepath.Join(dir, "README.md")
		original := scratch.ReadFile(t, filepath.Join(repo, readme))
		before := strings.Split(strings.Replace(original, "yet,** and no release.", "yet.**", 1), "\n\n")
		after := scratch.ReadFile(t, filepath.Join(clone, readme))

		commands := "```sh\ngo get " + path.Join("example.com/typedqueue", dir) + "\n"
		if !strings.Contains(after, commands) {
			t.Errorf("%s has no block that starts with a plain go get", readme)
		}
		for paragraph := range strings.SplitSeq(after, "\n\n") {
			if obsolete.MatchString(paragraph) {
				t.Errorf("%s still assumes that the module is unpublished:\n%s", readme, paragraph)
			}
			if !slices.Contains(before, paragraph) && !strings.HasPrefix(paragraph, commands) {
				t.Errorf("%s has lost part of a paragraph:\n%s", readme, paragraph)
			}
		}
	}
}

// find returns the first group of the first match of pattern in a file of the repository.
func find(t *testing.T, file, pattern string) string {
	t.Helper()
	match := regexp.MustCompile(pattern).FindStringSubmatch(scratch.ReadFile(t, filepath.Join(repo, file)))
	if match == nil {
		t.Fatalf("%s has no match for %q", file, pattern)
	}
	return match[1]
}
