package main

import (
	"bytes"
	"embed"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// A patch puts a file into a package, which replaces some of its declarations. These remain, with
// "original" before their names.
type patch struct {
	pkg      string
	replaced []string
	users    []string // functions that go on using the originals
}

// patches are the patches of each module.
var patches = map[string][]patch{
	"k8s.io/client-go": {{
		pkg:      "util/workqueue",
		replaced: []string{"Typed", "NewTypedWithConfig", "NewTypedDelayingQueueWithConfig", "NewTypedRateLimitingQueueWithConfig"},
		users:    []string{"newQueue", "newQueueWithConfig"},
	}, {
		pkg:      "tools/cache",
		replaced: []string{"newQueueFIFO"},
	}},
	"sigs.k8s.io/controller-runtime": {{
		pkg:      "pkg/controller/priorityqueue",
		replaced: []string{"New"},
	}},
}

// The files are compiled as parts of other packages, so they are in a folder that go build ignores.
//
//go:embed _patches/*/typedqueue.go
var files embed.FS

// patched returns the directory of a patched copy of m. The copy is kept, because go would compile
// everything again for one with another name.
func patched(m module) (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	dir := filepath.Join(cache, "typedqueue-tryout", path.Base(m.Path)+"@"+m.Version)
	if _, err := os.Stat(dir); err != nil {
		fmt.Fprintf(os.Stderr, "tryout: compiling all that uses %s once more, which takes minutes\n", m.Path)
		if err := copyDir(dir, m.Dir); err != nil {
			return "", err
		}
	}
	for _, p := range patches[m.Path] {
		if err := p.apply(filepath.Join(dir, p.pkg), filepath.Join(m.Dir, p.pkg)); err != nil {
			return "", err
		}
	}
	return dir, nil
}

// apply patches the package in dir, whose original is in from.
func (p patch) apply(dir, from string) error {
	sources, err := filepath.Glob(filepath.Join(from, "*.go"))
	if err != nil {
		return err
	}
	for _, file := range sources {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		content, err := p.rename(file)
		if err != nil {
			return err
		}
		if err := write(filepath.Join(dir, filepath.Base(file)), content); err != nil {
			return err
		}
	}
	content, err := files.ReadFile("_patches/" + path.Base(p.pkg) + "/typedqueue.go")
	if err != nil {
		return err
	}
	return write(filepath.Join(dir, "typedqueue.go"), content)
}

// rename returns the content of a source file with the replaced declarations renamed.
func (p patch) rename(file string) ([]byte, error) {
	content, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	parsed, err := parser.ParseFile(token.NewFileSet(), file, content, 0)
	if err != nil {
		return nil, err
	}
	var out bytes.Buffer
	done := parsed.FileStart
	var rename func(ast.Node) bool
	rename = func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.SelectorExpr: // the name after the dot is another package's
			ast.Inspect(n.X, rename)
			return false
		case *ast.Ident:
			if slices.Contains(p.replaced, n.Name) {
				out.Write(content[done-parsed.FileStart : n.Pos()-parsed.FileStart])
				out.WriteString("original" + strings.ToUpper(n.Name[:1]) + n.Name[1:])
				done = n.End()
			}
		}
		return true
	}
	for _, decl := range parsed.Decls {
		switch decl := decl.(type) {
		case *ast.FuncDecl:
			if decl.Recv != nil {
				ast.Inspect(decl.Recv, rename)
			} else if slices.Contains(slices.Concat(p.replaced, p.users), decl.Name.Name) {
				ast.Inspect(decl, rename)
			}
		case *ast.GenDecl:
			for _, spec := range decl.Specs {
				if spec, ok := spec.(*ast.TypeSpec); ok {
					rename(spec.Name)
				}
			}
		}
	}
	out.Write(content[done-parsed.FileStart:])
	return out.Bytes(), nil
}

// copyDir copies from to the new directory dir, which appears only when the copy is complete.
func copyDir(dir, from string) error {
	if err := os.MkdirAll(filepath.Dir(dir), 0o777); err != nil {
		return err
	}
	temp, err := os.MkdirTemp(filepath.Dir(dir), "copy")
	if err != nil {
		return err
	}
	defer os.RemoveAll(temp)
	if err := os.CopyFS(temp, os.DirFS(from)); err != nil {
		return err
	}
	if err := os.Rename(temp, dir); err != nil {
		_, err = os.Stat(dir) // another tryout may have been faster
		return err
	}
	return nil
}

// write gives file this content, in one step, unless it has it already.
func write(file string, content []byte) error {
	if old, err := os.ReadFile(file); err == nil && bytes.Equal(old, content) {
		return nil
	}
	temp, err := os.CreateTemp(filepath.Dir(file), "new")
	if err != nil {
		return err
	}
	defer os.Remove(temp.Name())
	_, err = temp.Write(content)
	if err := errors.Join(err, temp.Close()); err != nil {
		return err
	}
	return os.Rename(temp.Name(), file)
}
