package kafkasync_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"strings"
	"testing"
	"unicode"
)

// Renaming a type leaves its receivers behind, as in (s *Leader). The linter requires only that the
// methods of a type agree on their receiver.
func TestReceivers_StartWithInitialOfTheirType(t *testing.T) {
	positions := token.NewFileSet()

	for _, path := range repoPaths(t) {
		if !strings.HasSuffix(path, ".go") {
			continue
		}

		file, err := parser.ParseFile(positions, path, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}

		for _, decl := range file.Decls {
			method, ok := decl.(*ast.FuncDecl)
			if !ok || method.Recv == nil || len(method.Recv.List[0].Names) == 0 {
				continue
			}

			receiver := method.Recv.List[0]
			name, typeName := receiver.Names[0].Name, firstName(receiver.Type)
			if name != "_" && !startsWithInitialOf(name, typeName) {
				t.Errorf("%s: got the receiver %s, want one that starts with an initial of %s",
					positions.Position(receiver.Pos()), name, typeName)
			}
		}
	}
}

// startsWithInitialOf reports whether name starts like any word of typeName.
func startsWithInitialOf(name, typeName string) bool {
	initial := rune(name[0])
	return initial == rune(typeName[0]) || strings.ContainsRune(typeName, unicode.ToUpper(initial))
}
