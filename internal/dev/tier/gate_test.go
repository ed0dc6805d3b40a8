package tier

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestIsListed_NeedsBothTestAndNeed(t *testing.T) {
	const list = "# e2e.TestOld redis\n\ne2e.TestKill  binary kafkasync\nredis.* redis\n"
	tests := []struct {
		test, need string
		want       bool
	}{
		{"e2e.TestKill", "binary kafkasync", true},
		{"e2e.TestKill", "binary", false},
		{"e2e.TestKill", "redis", false},
		{"e2e.TestKillTwice", "binary kafkasync", false},
		{"e2e.TestOld", "redis", false},
		{"redis.TestAny", "redis", true},
	}

	for _, tt := range tests {
		if got := isListed(list, tt.test, tt.need); got != tt.want {
			t.Errorf("%s needs %s: got %t, want %t", tt.test, tt.need, got, tt.want)
		}
	}
}

func repository() fs.FS { return os.DirFS("../../..") }

func read(t *testing.T, file string) string {
	t.Helper()
	text, err := fs.ReadFile(repository(), file)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// testFiles returns the text of each test file in the repository, by its path.
func testFiles(t *testing.T) map[string]string {
	t.Helper()
	files := map[string]string{}

	err := fs.WalkDir(repository(), ".", func(file string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && file != "." && strings.HasPrefix(entry.Name(), "."):
			return fs.SkipDir
		case strings.HasSuffix(file, "_test.go"):
			files[file] = read(t, file)
		}
		return nil
	})

	if err != nil || len(files) < 500 {
		t.Fatalf("got %d test files and %v, want all of them", len(files), err)
	}
	return files
}

// A line that outlives its test would let the next test of that name in unnoticed.
func TestGateList_NamesOnlyExistingTests(t *testing.T) {
	var tests []string
	for file, text := range testFiles(t) {
		for _, declaration := range strings.Split(text, "\nfunc Test")[1:] {
			name, _, _ := strings.Cut(declaration, "(")
			tests = append(tests, path.Base(path.Dir(file))+".Test"+name)
		}
	}

	for line := range strings.Lines(gateList) {
		fields := strings.Fields(line)
		if len(fields) == 0 || fields[0] == "#" {
			continue
		}

		need := strings.Join(fields[1:], " ")
		if !slices.ContainsFunc(tests, func(test string) bool { return isListed(line, test, need) }) {
			t.Errorf("gate.txt: got no test for the line %q, want one", line)
		}
	}
}

// Unlike the start of a server, a build goes through no common function that could refuse it.
func TestFilesThatBuildBinaries_ClaimThem(t *testing.T) {
	builds := regexp.MustCompile(`"go", .*"(build|test|install|run|-C)"`)
	for file, text := range testFiles(t) {
		if builds.MatchString(text) && !strings.Contains(text, "tier.Claim(") {
			t.Errorf("%s: got a run of the compiler without tier.Claim, want a claim", file)
		}
	}
}

// An area that the Makefile lacks would never run.
func TestAreas_AreInMakefileAndContributing(t *testing.T) {
	var names []string
	for _, area := range areas() {
		names = append(names, string(area))
	}

	want := "?= " + strings.Join(names, " ") + "\n"
	if !strings.Contains(read(t, "Makefile"), want) {
		t.Errorf("Makefile: got no such list of areas, want AREA %s", want)
	}

	contributing := read(t, "CONTRIBUTING.md")
	for _, name := range names {
		if !strings.Contains(contributing, "\n| `"+name+"` |") {
			t.Errorf("CONTRIBUTING.md: got no row for the area %s, want one", name)
		}
	}
}
