package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"runtime"

	"example.com/typedqueue"
)

// queueFiles are the files of package typedqueue that events link to.
var queueFiles = []string{"queue.go", "delaying.go", "ratelimit.go", "lifecycle.go"}

// A listing is a source file, split around one method.
type listing struct {
	File                  string
	Before, Method, After string
}

// serveSource shows a method of the queue, highlighted within its file.
func serveSource(w http.ResponseWriter, r *http.Request) {
	l, err := findMethod(r.PathValue("method"))
	if err != nil {
		http.Error(w, err.Error(), http.StatusNotFound)
		return
	}
	render(w, "source.html", l)
}

func findMethod(name string) (listing, error) {
	for _, filename := range queueFiles {
		src, err := os.ReadFile(filepath.Join(sourceDir(), filename))
		if err != nil {
			return listing{}, fmt.Errorf("the source of typedqueue is not available: %w", err)
		}
		fset := token.NewFileSet()
		file, err := parser.ParseFile(fset, filename, src, parser.ParseComments)
		if err != nil {
			return listing{}, err
		}

		for _, decl := range file.Decls {
			fn, ok := decl.(*ast.FuncDecl)
			if !ok || fn.Name.Name != name {
				continue
			}
			start := fset.Position(fn.Pos()).Offset
			if fn.Doc != nil {
				start = fset.Position(fn.Doc.Pos()).Offset
			}
			end := fset.Position(fn.End()).Offset
			return listing{
				File:   filename,
				Before: string(src[:start]),
				Method: string(src[start:end]),
				After:  string(src[end:]),
			}, nil
		}
	}
	return listing{}, fmt.Errorf("the queue has no method %q", name)
}

// sourceDir returns the directory that package typedqueue was compiled from,
// which the binary records for each of its functions.
func sourceDir() string {
	pc := reflect.ValueOf(typedqueue.Terminal).Pointer()
	file, _ := runtime.FuncForPC(pc).FileLine(pc)
	return filepath.Dir(file)
}
