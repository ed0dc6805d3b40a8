package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"slices"
	"strconv"
	"strings"
)

// Imports say nothing of a test that reads the manual, or builds the program. And one package can
// have hundreds of slow tests, of which an edited helper concerns a few. So each test is followed
// through the declarations that it uses. They are matched by name alone, which finds too many, but
// needs no compiler.

// declaration is a function, a method, a type, a variable or a constant of a package's tests.
type declaration struct {
	file   string
	text   string
	names  map[string]bool // that it uses
	paths  []string        // those of its literals that may name files
	tiers  []string        // that it passes to tier.Set
	builds bool            // it builds a binary
}

// test is a test function.
type test struct {
	*declaration

	name string
	dir  string
	all  map[string][]*declaration // of its package, by name
}

// testsOf returns the tests of a package.
func (r *repo) testsOf(p *pkg) (tests []test, _ error) {
	files := p.testCode
	if isIn(p.dir, "internal/dev") { // a tool reads the repository by itself
		files = slices.Concat(files, p.code)
	}

	all := map[string][]*declaration{}
	for _, file := range files {
		text, err := fs.ReadFile(r.files, file)
		if err != nil {
			return nil, err
		}
		parsed, err := parser.ParseFile(token.NewFileSet(), file, text, parser.SkipObjectResolution)
		if err != nil {
			return nil, fmt.Errorf("reading the tests of %s: %w", p.dir, err)
		}

		for node, names := range declarationsOf(parsed) {
			d := &declaration{file: file, text: string(text[node.Pos()-parsed.FileStart : node.End()-parsed.FileStart])}
			d.names = map[string]bool{}
			ast.Inspect(node, d.note)
			for _, name := range names {
				all[name] = append(all[name], d)
			}

			if isTestFile(file) && isTestFunction(node) {
				tests = append(tests, test{declaration: d, name: names[0], dir: p.dir, all: all})
			}
		}
	}

	slices.SortFunc(tests, func(a, b test) int { return strings.Compare(a.name, b.name) })
	return tests, nil
}

// declarationsOf returns the names by which each declaration of a file can be reached.
func declarationsOf(file *ast.File) map[ast.Node][]string {
	found := map[ast.Node][]string{}

	ast.Inspect(file, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.FuncDecl:
			found[node] = []string{node.Name.Name}
			if node.Recv != nil && node.Name.IsExported() { // another package may call it through an interface
				found[node] = append(found[node], typeName(node.Recv.List[0].Type))
			}
		case *ast.TypeSpec:
			found[node] = []string{node.Name.Name}
		case *ast.ValueSpec:
			for _, name := range node.Names {
				found[node] = append(found[node], name.Name)
			}
		default:
			return true
		}
		return false
	})
	return found
}

func typeName(receiver ast.Expr) string {
	for node := range ast.Preorder(receiver) {
		if name, ok := node.(*ast.Ident); ok {
			return name.Name
		}
	}
	return ""
}

func isTestFunction(node ast.Node) bool {
	f, ok := node.(*ast.FuncDecl)
	if !ok || f.Recv != nil || f.Name.Name == "TestMain" {
		return false
	}
	return slices.ContainsFunc([]string{"Test", "Fuzz", "Example"}, func(kind string) bool { return strings.HasPrefix(f.Name.Name, kind) })
}

func (d *declaration) note(node ast.Node) bool {
	switch node := node.(type) {
	case *ast.Ident:
		d.names[node.Name] = true

	case *ast.BasicLit:
		if text := stringOf(node); mayBePath(text) {
			d.paths = append(d.paths, text)
		}

	case *ast.CallExpr:
		switch member := memberOfTier(node.Fun); {
		case member == "Set":
			d.tiers = append(d.tiers, strings.ToLower(memberOfTier(node.Args[len(node.Args)-1])))
		case member == "Claim":
			need := stringOf(node.Args[len(node.Args)-1])
			d.builds = d.builds || strings.HasPrefix(need, "binar")
		case slices.ContainsFunc(node.Args, namesProgram): // its other paths say where to build
			d.builds = true
			ast.Inspect(node.Fun, d.note)
			return false
		}
	}
	return true
}

// stringOf returns the value of a string literal, and "" for any other expression.
func stringOf(e ast.Expr) (text string) {
	if literal, ok := e.(*ast.BasicLit); ok && literal.Kind == token.STRING {
		text, _ = strconv.Unquote(literal.Value) // the parser has checked it
	}
	return text
}

func namesProgram(e ast.Expr) bool { return strings.HasSuffix(stringOf(e), "/"+program) }

// mayBePath leaves out prose, and mere punctuation such as "." or "*".
func mayBePath(literal string) bool {
	hasName := strings.Trim(literal, "./*") != "" || strings.HasPrefix(literal, "..")
	return hasName && !strings.ContainsAny(literal, " \n")
}

// memberOfTier returns X for the expression tier.X, and "" for any other.
func memberOfTier(e ast.Expr) string {
	if selector, ok := e.(*ast.SelectorExpr); ok {
		if of, ok := selector.X.(*ast.Ident); ok && of.Name == "tier" {
			return selector.Sel.Name
		}
	}
	return ""
}

// gate is the area of the tests that declare no tier, or one of the gate's.
const gate = "gate"

func (t test) isIn(area string) bool {
	if area != gate {
		return slices.Contains(t.tiers, area)
	}
	return len(t.tiers) == 0 || t.isIn("smoke") || t.isIn("integration")
}
