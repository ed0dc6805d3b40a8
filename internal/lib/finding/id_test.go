package finding_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const moduleRoot = "../../.."

var (
	anyID = regexp.MustCompile(`\b[A-Z]\d\d\b`)
	// quotedID matches an id as a string literal, outside of a comment.
	quotedID = regexp.MustCompile(`(?m)^(?:[^/\n]|/[^/\n])*"([A-Z]\d\d)"`)
	// firstCell matches the first column of a Markdown table.
	firstCell = regexp.MustCompile(`(?m)^\|[^|]*\|`)
)

func readText(t *testing.T, path string) string {
	t.Helper()

	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// quotedIDs returns the ids that a Go file has as string literals, sorted.
func quotedIDs(t *testing.T, path string) (ids []string) {
	t.Helper()

	for _, match := range quotedID.FindAllStringSubmatch(readText(t, path), -1) {
		ids = append(ids, match[1])
	}
	slices.Sort(ids)
	return ids
}

func TestIDs_AreDistinct(t *testing.T) {
	declared := quotedIDs(t, "id.go")
	if len(declared) < 100 {
		t.Fatalf("got %d ids, want more than 100", len(declared))
	}

	for i, id := range declared[1:] {
		if id == declared[i] {
			t.Errorf("got several constants for %s, want one", id)
		}
	}
}

func TestIDs_MatchManual(t *testing.T) {
	declared := quotedIDs(t, "id.go")
	page := readText(t, filepath.Join(moduleRoot, "docs/reference/check.md"))
	documented := anyID.FindAllString(strings.Join(firstCell.FindAllString(page, -1), ""), -1)

	for _, id := range declared {
		if !slices.Contains(documented, id) {
			t.Errorf("got no row for %s in docs/reference/check.md, want one", id)
		}
	}
	for _, id := range documented {
		if !slices.Contains(declared, id) {
			t.Errorf("got a row for %s in docs/reference/check.md, want rows only for declared ids", id)
		}
	}
}

// A literal id in the program would escape the other tests.
func TestIDs_AreDeclaredNowhereElse(t *testing.T) {
	checkFile := func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}

		name := entry.Name()
		if !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") || strings.HasSuffix(path, "/finding/id.go") {
			return nil
		}
		if ids := quotedIDs(t, path); ids != nil {
			t.Errorf("%s: got the literals %q, want constants of package finding", path, ids)
		}
		return nil
	}

	for _, dir := range []string{"cmd", "internal", "sink", "source"} {
		if err := filepath.WalkDir(filepath.Join(moduleRoot, dir), checkFile); err != nil {
			t.Fatal(err)
		}
	}
}
