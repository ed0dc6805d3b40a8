package quote_test

import (
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"
)

// rawName matches Go code that formats or concatenates a value where only a quoted one is safe: as
// a table or a group in a command, or within an SQL comment.
var rawName = regexp.MustCompile(`--(table|where|for|group|topic) '?(%[sv]|" ?\+)` +
	`|kafkasync (consumer \w+|(table forget|gap close|store explain|position set) %s) (%[sv]|" ?\+)` +
	`|[" ]-- [^"]*(%[sv]|" ?\+ ?[a-z]+\b[^.]|" ?\+ ?[a-z]\.)`)

func TestFixes_HoldNoRawName(t *testing.T) {
	if !rawName.MatchString(`"kafkasync backfill start shop --table " + table`) {
		t.Fatal("got no match for a raw name, want one")
	}

	root := os.DirFS("../../..")
	for _, dir := range []string{
		"cmd", "config", "consumer", "delayer", "raftstate", "sink", "source",
		"internal/control", "internal/datapath", "internal/kafka", "internal/store",
	} {
		err := fs.WalkDir(root, dir, func(path string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
				return err
			}

			code, err := fs.ReadFile(root, path)
			for line := range strings.Lines(string(code)) {
				if rawName.MatchString(line) {
					t.Errorf("%s: got %s, want the text built by package quote", path, strings.TrimSpace(line))
				}
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}
