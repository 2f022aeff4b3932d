// Command api compares the API of each module with the one that is recorded in this folder. It
// prints what has changed, and fails if a change is incompatible.
//
//	go -C verify run ./api            compare
//	go -C verify run ./api -update    record the API as it is now
package main

import (
	"flag"
	"fmt"
	"go/ast"
	"go/format"
	"go/parser"
	"go/token"
	"go/types"
	"log"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/packages"
)

func main() {
	log.SetFlags(0)
	update := flag.Bool("update", false, "record the API as it is now")
	flag.Parse()
	compatible := true
	for _, name := range []string{"typedqueue", "etcd", "kube", "page", "prometheus"} {
		folder, record := filepath.Join("..", name), filepath.Join("api", name+".txt")
		if name == "typedqueue" {
			folder = ".."
		}
		now := api(folder)
		if *update {
			must(os.WriteFile(record, now, 0o644))
			continue
		}
		before, err := os.ReadFile(record)
		must(err)
		changes := apidiff.Changes(check(folder, before), check(folder, now))
		fmt.Printf("%s: %d changes\n%s", name, len(changes.Changes), changes)
		for _, c := range changes.Changes {
			compatible = compatible && c.Compatible
		}
	}
	if !compatible {
		log.Fatal("there are incompatible changes")
	}
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// api returns the source code of the package in folder without comments, function bodies, and
// unexported functions, variables and fields.
func api(folder string) []byte {
	files, err := filepath.Glob(filepath.Join(folder, "*.go"))
	must(err)
	var pkg string
	imports, decls := map[string]bool{}, ""
	for _, file := range files {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		fset := token.NewFileSet()
		f, err := parser.ParseFile(fset, file, nil, parser.SkipObjectResolution)
		must(err)
		pkg = f.Name.Name
		for _, i := range f.Imports {
			imports["import "+text(fset, i)] = true
		}
		for _, d := range f.Decls {
			if visible(d) {
				ast.Inspect(d, hideFields)
				decls += text(fset, d)
			}
		}
	}
	source := fmt.Sprintf("package %s\n\n%s\n%s", pkg, strings.Join(slices.Sorted(maps.Keys(imports)), ""), decls)
	formatted, err := format.Source([]byte(source))
	must(err)
	return formatted
}

func text(fset *token.FileSet, node any) string {
	var b strings.Builder
	must(format.Node(&b, fset, node))
	return b.String() + "\n"
}

// visible reports whether d is exported, or may be part of what is. If d is a function, visible
// removes its body.
func visible(d ast.Decl) bool {
	switch d := d.(type) {
	case *ast.FuncDecl:
		d.Body = nil
		return d.Name.IsExported()
	case *ast.GenDecl:
		switch spec := d.Specs[0].(type) {
		case *ast.ImportSpec:
			return false
		case *ast.ValueSpec:
			return d.Tok == token.CONST || spec.Names[0].IsExported()
		}
	}
	return true
}

// hideFields removes the unexported fields of structs, except embedded ones, whose methods can be
// called.
func hideFields(n ast.Node) bool {
	if s, ok := n.(*ast.StructType); ok {
		s.Fields.List = slices.DeleteFunc(s.Fields.List, func(f *ast.Field) bool {
			return len(f.Names) > 0 && !f.Names[0].IsExported()
		})
	}
	return true
}

// check type-checks source as if it were in folder.
func check(folder string, source []byte) *types.Package {
	fset := token.NewFileSet()
	f, err := parser.ParseFile(fset, folder, source, parser.SkipObjectResolution)
	must(err)
	var paths []string
	for _, i := range f.Imports {
		path, err := strconv.Unquote(i.Path.Value)
		must(err)
		paths = append(paths, path)
	}
	found, err := packages.Load(&packages.Config{Dir: folder, Mode: packages.NeedName | packages.NeedTypes}, paths...)
	must(err)
	imports := importer{}
	for _, p := range found {
		imports[p.PkgPath] = p.Types
	}
	conf := types.Config{IgnoreFuncBodies: true, Importer: imports, Error: func(err error) {
		if !err.(types.Error).Soft { // such as an import that only function bodies need
			log.Fatal(err)
		}
	}}
	pkg, _ := conf.Check(folder, fset, []*ast.File{f}, nil)
	return pkg
}

type importer map[string]*types.Package

func (i importer) Import(path string) (*types.Package, error) { return i[path], nil }
