package typedqueue

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestReadmeProgramPrintsDocumentedOutput(t *testing.T) {
	program := codeBlocks(t, "README.md", "go")
	output := codeBlocks(t, "README.md", "text")

	// Workers run concurrently, so the lines may come in any order.
	got := slices.Sorted(strings.Lines(runGo(t, "run", "main.go", program)))
	want := slices.Sorted(strings.Lines(output))
	checkEqual(t, "output", got, want)
}

// The Go blocks of the guide form one test file, apart from its imports.
func TestGuideCodeCompilesAndPasses(t *testing.T) {
	imports := []string{
		"bufio", "context", "errors", "io", "net/http", "os", "os/signal",
		"syscall", "testing", "testing/synctest", "time", "example.com/typedqueue",
	}
	var source strings.Builder
	source.WriteString("package guide\n")
	for _, pkg := range imports {
		fmt.Fprintf(&source, "import %q\n", pkg)
	}
	source.WriteString(codeBlocks(t, "docs/guide.md", "go"))

	runGo(t, "test", "guide_test.go", source.String())
}

func TestMarkdownLinksResolve(t *testing.T) {
	if _, err := os.Stat("examples"); err != nil {
		t.Skip("the nested modules are absent, as they are in the module cache")
	}
	relativeLink := regexp.MustCompile(`\[([^\]]+)\]\(([^):#]+)(?:#[^)]*)?\)`)
	code := regexp.MustCompile("(?s)```.*?```|`[^`]*`")
	testName := regexp.MustCompile(`^(Test[A-Z]|Example[_A-Z])\w*$`)

	for _, file := range markdownFiles(t) {
		// A call of a generic function looks like a link.
		prose := code.ReplaceAllString(readText(t, file), "code")

		for _, link := range relativeLink.FindAllStringSubmatch(prose, -1) {
			text, target := link[1], path.Join(path.Dir(file), link[2])
			if _, err := os.Stat(target); err != nil {
				t.Errorf("%s: broken link: %v", file, err)
				continue
			}
			if testName.MatchString(text) && !strings.Contains(readText(t, target), "func "+text+"(") {
				t.Errorf("%s: %s does not define %s", file, target, text)
			}
		}
	}
}

// markdownFiles returns the paths of the repository's Markdown files.
func markdownFiles(t *testing.T) []string {
	t.Helper()
	var files []string
	err := fs.WalkDir(os.DirFS("."), ".", func(name string, _ fs.DirEntry, err error) error {
		if path.Ext(name) == ".md" {
			files = append(files, name)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// codeBlocks returns the concatenation of file's code blocks in a language.
func codeBlocks(t *testing.T, file, language string) string {
	t.Helper()
	block := regexp.MustCompile("(?s)```" + language + "\n(.*?)```")

	var code strings.Builder
	for _, match := range block.FindAllStringSubmatch(readText(t, file), -1) {
		code.WriteString(match[1])
	}
	if code.Len() == 0 {
		t.Fatalf("%s has no %s code block", file, language)
	}
	return code.String()
}

// runGo writes source to a temporary file with the given name, runs a go
// command on it, and returns the standard output.
func runGo(t *testing.T, command, name, source string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(file, []byte(source), 0o666); err != nil {
		t.Fatal(err)
	}

	cmd := exec.Command("go", command, file)
	cmd.Stderr = t.Output()
	output, err := cmd.Output()
	if err != nil {
		t.Fatalf("go %s: %v\n%s", command, err, output)
	}
	return string(output)
}

func readText(t *testing.T, file string) string {
	t.Helper()
	data, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}
