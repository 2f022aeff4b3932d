package main

import (
	"bytes"
	"embed"
	"errors"
	"go/ast"
	"go/format"
	"go/parser"
	"go/token"
	"log"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// A patch adds a file, the shim, that replaces some declarations of a package.
// The originals remain available to the shim: New becomes originalNew.
type patch struct {
	pkg      string   // directory of the package within its module
	replaced []string // types and functions that the shim declares
	helpers  []string // other functions that must keep using the originals
}

// patches lists the patches for each module.
var patches = map[string][]patch{
	clientGoPath: {
		{
			pkg: "util/workqueue",
			replaced: []string{
				"Typed",
				"NewTypedWithConfig",
				"NewTypedDelayingQueueWithConfig",
				"NewTypedRateLimitingQueueWithConfig",
			},
			helpers: []string{"newQueue", "newQueueWithConfig"},
		},
		{pkg: "tools/cache", replaced: []string{"newQueueFIFO"}},
	},
	controllerRuntimePath: {
		{pkg: "pkg/controller/priorityqueue", replaced: []string{"New"}},
	},
}

const shimName = "typedqueue.go"

// The shims compile only as part of the packages they patch. The underscore
// hides their directory from the go command.
//
//go:embed _patches/*/typedqueue.go
var shims embed.FS

// patchModule returns the directory of a patched copy of m. A copy is needed
// because the go command does not apply overlays to the module cache. The copy
// is kept between runs, since its path is part of the build cache's keys.
func patchModule(m module) (string, error) {
	cacheDir, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	dir := filepath.Join(cacheDir, "typedqueue-tryout", path.Base(m.Path)+"@"+m.Version)
	if _, err := os.Stat(dir); err != nil {
		log.Printf("patching %s; the first build can take several minutes", m.Path)
		if err := copyDirAtomically(dir, m.Dir); err != nil {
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

// apply writes a patched version of the package in srcDir to dstDir.
func (p patch) apply(dstDir, srcDir string) error {
	files, err := filepath.Glob(filepath.Join(srcDir, "*.go"))
	if err != nil {
		return err
	}
	for _, file := range files {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		src, err := p.rewrite(file)
		if err != nil {
			return err
		}
		if err := updateFile(filepath.Join(dstDir, filepath.Base(file)), src); err != nil {
			return err
		}
	}

	shim, err := shims.ReadFile(path.Join("_patches", path.Base(p.pkg), shimName))
	if err != nil {
		return err
	}
	return updateFile(filepath.Join(dstDir, shimName), shim)
}

// rewrite returns the source of a file with the replaced declarations renamed.
// References from the rest of the package keep the old names, and so resolve to
// the shim.
func (p patch) rewrite(filename string) ([]byte, error) {
	fset := token.NewFileSet()
	file, err := parser.ParseFile(fset, filename, nil, parser.ParseComments)
	if err != nil {
		return nil, err
	}

	for node := range ast.Preorder(file) {
		switch node := node.(type) {
		case *ast.TypeSpec:
			p.renameIn(node.Name)
		case *ast.FuncDecl:
			name := node.Name.Name
			if node.Recv != nil {
				p.renameIn(node.Recv)
			} else if slices.Contains(p.replaced, name) || slices.Contains(p.helpers, name) {
				p.renameIn(node)
			}
		}
	}

	var buf bytes.Buffer
	if err := format.Node(&buf, fset, file); err != nil {
		return nil, err
	}
	return buf.Bytes(), nil
}

// renameIn makes the identifiers under root refer to the original declarations.
func (p patch) renameIn(root ast.Node) {
	ast.Inspect(root, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.SelectorExpr:
			// The name after the dot is not in this package's scope.
			p.renameIn(node.X)
			return false
		case *ast.Ident:
			if slices.Contains(p.replaced, node.Name) {
				node.Name = "original" + strings.ToUpper(node.Name[:1]) + node.Name[1:]
			}
		}
		return true
	})
}

// copyDirAtomically copies src to dst, which appears only once it is complete.
func copyDirAtomically(dst, src string) error {
	parent := filepath.Dir(dst)
	if err := os.MkdirAll(parent, 0o777); err != nil {
		return err
	}
	temp, err := os.MkdirTemp(parent, "tmp")
	if err != nil {
		return err
	}
	defer os.RemoveAll(temp)

	if err := os.CopyFS(temp, os.DirFS(src)); err != nil {
		return err
	}
	err = os.Rename(temp, dst)
	if errors.Is(err, os.ErrExist) {
		return nil // a concurrent tryout made the same copy
	}
	return err
}

// updateFile replaces the contents of a file unless they are up to date. It is
// atomic because a concurrent tryout may be compiling the file.
func updateFile(name string, data []byte) error {
	if old, err := os.ReadFile(name); err == nil && bytes.Equal(old, data) {
		return nil
	}

	temp, err := os.CreateTemp(filepath.Dir(name), "tmp")
	if err != nil {
		return err
	}
	defer os.Remove(temp.Name())

	_, err = temp.Write(data)
	if err := errors.Join(err, temp.Close()); err != nil {
		return err
	}
	return os.Rename(temp.Name(), name)
}
