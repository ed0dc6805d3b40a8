package main

import (
	"fmt"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// The import graph comes from the source files, because go list sees only one module and one set of
// build tags at a time. A package of the repository is named by its directory.

const modulePath = "github.com/kafkasync/kafkasync"

// repo holds the packages of all modules in the repository.
type repo struct {
	files    fs.FS
	packages map[string]*pkg
	modules  []string // their directories
	patches  []string // the files of planted bugs
}

type pkg struct {
	dir                  string
	imports, testImports []string
	embeds               []string // the patterns of go:embed, from the root of the repository
	code, testCode       []string // the files
	starters             []string // those of the files that may start a process
}

func readRepo(files fs.FS) (*repo, error) {
	r := &repo{files: files, packages: map[string]*pkg{}}

	err := fs.WalkDir(files, ".", func(file string, entry fs.DirEntry, err error) error {
		if err != nil || file == "." {
			return err
		}

		switch name := entry.Name(); {
		case entry.IsDir() && isForeign(name):
			return fs.SkipDir
		case name == "go.mod":
			r.modules = append(r.modules, path.Dir(file))
		case path.Ext(name) == ".patch":
			r.patches = append(r.patches, file)
		case path.Ext(name) == ".go" && !isTestdata(file):
			return r.addFile(file)
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("reading the repository: %w", err)
	}
	return r, nil
}

func isForeign(dir string) bool { return dir[0] == '.' || dir[0] == '_' || dir == "node_modules" }

func isTestdata(file string) bool { return slices.Contains(strings.Split(file, "/"), "testdata") }

func isTestFile(file string) bool { return strings.HasSuffix(file, "_test.go") }

// isIn reports whether a path is a directory, or is below it.
func isIn(file, dir string) bool {
	return dir == "." || file == dir || strings.HasPrefix(file, dir+"/")
}

var embedDirective = regexp.MustCompile(`(?m)^//go:embed (.+)$`)

func (r *repo) addFile(file string) error {
	text, err := fs.ReadFile(r.files, file)
	if err != nil {
		return err
	}
	header, err := parser.ParseFile(token.NewFileSet(), file, text, parser.ImportsOnly)
	if err != nil {
		return err
	}

	dir := path.Dir(file)
	if r.packages[dir] == nil {
		r.packages[dir] = &pkg{dir: dir}
	}
	p := r.packages[dir]

	imports, code := &p.imports, &p.code
	if isTestFile(file) {
		imports, code = &p.testImports, &p.testCode
	}
	*code = append(*code, file)

	for _, spec := range header.Imports {
		imported, _ := strconv.Unquote(spec.Path.Value) // the parser has checked it
		if isIn(imported, modulePath) {
			imported = path.Join(".", strings.TrimPrefix(imported, modulePath))
		}
		*imports = append(*imports, imported)

		if imported == "embed" {
			p.addEmbeds(text)
		}
		if startsProcesses(imported, text) {
			p.starters = append(p.starters, file)
		}
	}
	return nil
}

func (p *pkg) addEmbeds(code []byte) {
	for _, directive := range embedDirective.FindAllSubmatch(code, -1) {
		for pattern := range strings.FieldsSeq(string(directive[1])) {
			p.embeds = append(p.embeds, path.Join(p.dir, pattern))
		}
	}
}

// withTests returns the packages that have test files, sorted.
func (r *repo) withTests() (found []*pkg) {
	for _, dir := range slices.Sorted(maps.Keys(r.packages)) {
		if p := r.packages[dir]; len(p.testCode) > 0 {
			found = append(found, p)
		}
	}
	return found
}

// moduleOf returns the directory of a package's module.
func (r *repo) moduleOf(dir string) string {
	for dir != "." && !slices.Contains(r.modules, dir) {
		dir = path.Dir(dir)
	}
	return dir
}

// testRoots returns the packages with which a package's test binary begins.
func (p *pkg) testRoots() []string { return append([]string{p.dir}, p.testImports...) }

// closure returns some packages and all that they import, directly or not. It does not enter the
// excluded packages.
func (r *repo) closure(roots []string, excluded ...string) map[string]bool {
	found := map[string]bool{}

	var visit func(dirs []string)
	visit = func(dirs []string) {
		for _, dir := range dirs {
			if p := r.packages[dir]; p != nil && !found[dir] && !slices.Contains(excluded, dir) {
				found[dir] = true
				visit(p.imports)
			}
		}
	}

	visit(roots)
	return found
}

// patternsOf returns the arguments by which go test, in a module's directory, finds some packages.
func patternsOf(dirs []string, module string) (patterns []string) {
	for _, dir := range dirs {
		if module != "." {
			dir = strings.TrimPrefix(dir, module)
		}
		patterns = append(patterns, "./"+path.Join(".", dir))
	}
	return patterns
}
