package kafkasync_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// The sources are what a newcomer reads to learn change data capture. A package or a type that
// outgrows these limits has taken on a second job.
const (
	maxFilesInSourcePackage = 20
	maxMethodsOfSourceType  = 30
)

func TestSources_NoPackageHasTooManyFiles(t *testing.T) {
	for dir, files := range filesOfSourcePackages(t) {
		// doc.go has no code.
		files = slices.DeleteFunc(files, func(file string) bool { return filepath.Base(file) == "doc.go" })
		if len(files) > maxFilesInSourcePackage {
			t.Errorf("%s: got %d files besides tests and doc.go, want at most %d",
				dir, len(files), maxFilesInSourcePackage)
		}
	}
}

func TestSources_NoTypeHasTooManyMethods(t *testing.T) {
	for dir, files := range filesOfSourcePackages(t) {
		for name, methods := range countMethods(t, files) {
			if methods > maxMethodsOfSourceType {
				t.Errorf("%s.%s: got %d methods, want at most %d", dir, name, methods, maxMethodsOfSourceType)
			}
		}
	}
}

// filesOfSourcePackages returns the Go files in and below source, without tests, by directory.
func filesOfSourcePackages(t *testing.T) map[string][]string {
	t.Helper()
	files := map[string][]string{}

	err := filepath.WalkDir("source", func(path string, _ fs.DirEntry, err error) error {
		if strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go") {
			dir := filepath.Dir(path)
			files[dir] = append(files[dir], path)
		}
		return err
	})
	if err != nil || len(files) == 0 {
		t.Fatalf("got %d packages and %v, want the packages of source", len(files), err)
	}
	return files
}

// countMethods returns how many methods the files declare, by the name of their type.
func countMethods(t *testing.T, files []string) map[string]int {
	t.Helper()
	methods := map[string]int{}

	for _, path := range files {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}

		for _, decl := range file.Decls {
			if f, ok := decl.(*ast.FuncDecl); ok && f.Recv != nil {
				methods[firstName(f.Recv.List[0].Type)]++
			}
		}
	}
	return methods
}

// firstName returns the name of the type in a receiver such as *Loader[C].
func firstName(receiver ast.Expr) string {
	for node := range ast.Preorder(receiver) {
		if name, ok := node.(*ast.Ident); ok {
			return name.Name
		}
	}
	return ""
}
