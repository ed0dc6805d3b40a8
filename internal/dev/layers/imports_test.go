package layers

import (
	"errors"
	"fmt"
	"go/build"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/kafkasync/kafkasync"

// layers says which directories the packages of a directory may import, besides their own directory
// and the root package. A directory includes those below it.
var layers = map[string][]string{
	".":                 nil,
	"internal/lib":      nil,
	"internal/kafka":    {"internal/lib"},
	"source":            {"internal/lib"},
	"sink":              {"internal/lib", "internal/kafka"},
	"consumer":          {"internal/lib", "internal/kafka"},
	"raftstate":         {"internal/lib", "source", "sink"},
	"delayer":           {"internal/lib", "internal/kafka", "sink"},
	"internal/datapath": {"internal/lib", "source", "sink"},
	"internal/store":    {"internal/lib", "internal/kafka", "source", "consumer", "internal/datapath"},
	"config":            {"internal/lib", "source", "sink", "internal/datapath", "internal/store"},
	"internal/control": {
		"internal/lib", "internal/kafka", "source", "sink", "consumer", "raftstate", "delayer",
		"internal/datapath", "internal/store", "config",
	},
}

// programs are the directories above all layers, which may import anything.
var programs = []string{"bench", "cmd", "deploy", "e2e", "examples", "internal/dev"}

var (
	drivers      = []string{"github.com/jackc/...", "github.com/go-mysql-org/...", "github.com/redis/..."}
	kafkaClients = []string{"github.com/confluentinc/...", "github.com/twmb/franz-go/pkg/kgo"}
	storeParts   = []string{"internal/store", "internal/store/apply", "internal/store/compare", "internal/store/write"}
)

// bans says what packages must not depend on, not even through other packages. A pattern is one
// package, or with "/..." all packages of a directory.
var bans = []struct {
	rule           string
	packages, deps []string
}{
	{
		"the core types need no other module",
		[]string{".", "source", "sink"},
		[]string{"github.com/...", "golang.org/..."},
	},
	{"no source knows another", []string{"source/postgres/..."}, []string{"source/mysql/..."}},
	{"no source knows another", []string{"source/mysql/..."}, []string{"source/postgres/..."}},
	{
		"only adapters speak to a database or a broker",
		[]string{"internal/datapath/...", "raftstate/..."},
		slices.Concat(drivers, kafkaClients),
	},
	{
		"an application that consumes links no driver, Raft or AWS SDK",
		[]string{"consumer/..."},
		slices.Concat(drivers, []string{"github.com/hashicorp/...", "github.com/aws/..."}),
	},
	{"a store knows no target", storeParts, slices.Concat(drivers, []string{"internal/store/targets"})},
	{"a target knows only its contract", []string{"internal/store/targets"}, storeParts},
	{"only a program starts a node", []string{"internal/control/..."}, []string{"internal/control/node"}},
	{
		"decisions are made without the HTTP server",
		[]string{"internal/control/supervisor", "internal/control/admin", "internal/control/status/..."},
		[]string{"internal/control/web"},
	},
}

func TestImports_RespectLayers(t *testing.T) {
	imports := readImports(t)
	if !slices.Contains(imports["source"], ".") {
		t.Fatalf("got the imports %q of source, want the root package among them", imports["source"])
	}

	for _, violation := range imports.violations() {
		t.Error(violation)
	}
}

func TestImports_ViolationsAreFound(t *testing.T) {
	for name, tt := range map[string]struct {
		imports graph
		want    string // empty if nothing is wrong
	}{
		"a new package": {graph{"internal/store/new": {".", "fmt", "source/tenant", "example.com/client"}}, ""},
		"an import from above": {
			graph{"internal/store/new": {"internal/control/api"}},
			"internal/store/new imports internal/control/api",
		},
		"an import by the root":                  {graph{".": {"internal/lib/glob"}}, ". imports internal/lib/glob"},
		"an import of a tool":                    {graph{"config": {"internal/dev/tier"}}, "config imports internal/dev/tier"},
		"a name that only starts like a layer's": {graph{"sources": nil}, "sources is in no layer"},
		"a banned dependency of a dependency": {
			graph{"consumer": {"internal/lib/awsiam"}, "internal/lib/awsiam": {"github.com/aws/sdk"}},
			"consumer depends on github.com/aws/sdk",
		},
	} {
		got := strings.Join(tt.imports.violations(), "\n")
		if !strings.HasPrefix(got, tt.want) || tt.want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}

// A graph holds the imports of packages. A package of this module is named by its directory.
type graph map[string][]string

func (g graph) violations() (found []string) {
	for _, pkg := range slices.Sorted(maps.Keys(g)) {
		found = slices.Concat(found, g.layerViolations(pkg), g.banViolations(pkg))
	}
	return found
}

func (g graph) layerViolations(pkg string) (found []string) {
	layer := layerOf(pkg)
	if layer == "" {
		return []string{pkg + " is in no layer"}
	}

	allowed := append([]string{".", layer}, layers[layer]...)
	for _, imp := range g[pkg] {
		isOwn := layerOf(imp) != "" || isInAny(imp, programs)
		if isOwn && !isInAny(imp, allowed) {
			found = append(found, fmt.Sprintf("%s imports %s, want only %q", pkg, imp, allowed))
		}
	}
	return found
}

func (g graph) banViolations(pkg string) (found []string) {
	deps := map[string]bool{}
	g.addDependencies(deps, pkg)

	for _, ban := range bans {
		if !matchesAny(pkg, ban.packages) {
			continue
		}
		for dep := range deps {
			if matchesAny(dep, ban.deps) {
				found = append(found, fmt.Sprintf("%s depends on %s, but %s", pkg, dep, ban.rule))
			}
		}
	}
	return found
}

func (g graph) addDependencies(deps map[string]bool, pkg string) {
	for _, imp := range g[pkg] {
		if !deps[imp] {
			deps[imp] = true
			g.addDependencies(deps, imp)
		}
	}
}

// layerOf returns the layer of a package, or "".
func layerOf(pkg string) string {
	for layer := range layers {
		if isIn(pkg, layer) {
			return layer
		}
	}
	return ""
}

func isIn(pkg, dir string) bool { return pkg == dir || strings.HasPrefix(pkg, dir+"/") }

func isInAny(pkg string, dirs []string) bool {
	return slices.ContainsFunc(dirs, func(dir string) bool { return isIn(pkg, dir) })
}

func matchesAny(pkg string, patterns []string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		dir, isTree := strings.CutSuffix(pattern, "/...")
		return pkg == pattern || isTree && isIn(pkg, dir)
	})
}

// readImports returns the imports of the packages below the programs. It leaves out tests and their
// helper packages, whose names end in "test". It reads the files itself, because go test would not
// notice that the output of go list has changed, and would repeat a cached result.
func readImports(t *testing.T) graph {
	t.Helper()
	t.Chdir("../../..")

	imports := graph{}
	err := filepath.WalkDir(".", func(dir string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.IsDir() {
			return err
		}

		name := entry.Name()
		isHidden := dir != "." && strings.HasPrefix(name, ".")
		if isHidden || name == "testdata" || strings.HasSuffix(name, "test") || slices.Contains(programs, dir) {
			return filepath.SkipDir
		}

		pkg, err := build.ImportDir(dir, 0)
		if _, isEmpty := errors.AsType[*build.NoGoError](err); isEmpty {
			return nil
		}

		imports[dir] = nil
		for _, imp := range pkg.Imports {
			if imp == module {
				imp = "."
			}
			imports[dir] = append(imports[dir], strings.TrimPrefix(imp, module+"/"))
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return imports
}
