// Package patch builds packages of this module with patches applied to their source. Tests plant a
// bug this way, to prove that other tests find it. The files in the working tree do not change.
//
// A patch is the output of git diff, below a header. The header of a planted bug describes the bug
// and names the tests that catch it:
//
//	A lease can still be used after a newer one was granted.
//
//	Caught-by: ./raftstate TestLease_FencedByNewerGrant
//	Fails-with: want ErrFenced
//
// There is one Caught-by line for each package, with one or more tests. TestPlantedBugs_AreCaught
// requires each of these tests to fail, and their output to contain the text of each Fails-with
// line. A test that uses a server needs one, because it also fails if the server does not start.
// The header of any other patch must say "This is no bug."
//
// To look at a bug in an editor, use git apply --unidiff-zero.
package patch

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// plantedVariable names the patch with which a test itself was built. A program that the test builds
// with other patches needs it too, because the go command uses only its last -overlay.
const plantedVariable = "DEVTEST_PLANTED_PATCH"

// WriteBuildOverlay applies patches, in order, to copies of the source files. It returns the flag
// that makes go build and go test use these copies. The test fails if a patch no longer applies.
func WriteBuildOverlay(t testing.TB, patches ...string) (flag string) {
	t.Helper()
	root, err := moduleRoot(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	if planted := os.Getenv(plantedVariable); planted != "" {
		patches = append([]string{planted}, patches...)
	}
	patched, err := apply(root, patches)
	if err != nil {
		t.Fatal(err)
	}

	dir := t.TempDir()
	var overlay struct{ Replace map[string]string } // the format of -overlay
	overlay.Replace = map[string]string{}
	for path, text := range patched {
		file := filepath.Join(dir, fmt.Sprintf("%d.go", len(overlay.Replace)))
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		overlay.Replace[filepath.Join(root, path)] = file
	}

	list, err := json.Marshal(overlay)
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(dir, "overlay.json")
	if err := os.WriteFile(file, list, 0o600); err != nil {
		t.Fatal(err)
	}
	return "-overlay=" + file
}

func moduleRoot(ctx context.Context) (string, error) {
	file, err := exec.CommandContext(ctx, "go", "env", "GOMOD").Output()
	if err != nil {
		return "", fmt.Errorf("looking for the root of the module: %w", err)
	}
	return filepath.Dir(strings.TrimSpace(string(file))), nil
}

// apply returns the text of each patched file, by its path relative to root.
func apply(root string, patches []string) (map[string]string, error) {
	patched := map[string]string{}
	for _, patch := range patches {
		diff, err := os.ReadFile(patch)
		if err != nil {
			return nil, err
		}
		hunks := parse(string(diff))
		if len(hunks) == 0 {
			return nil, fmt.Errorf("%s changes nothing, want the output of git diff", patch)
		}

		for _, h := range hunks {
			text, ok := patched[h.path]
			if !ok {
				file, err := os.ReadFile(filepath.Join(root, h.path))
				if err != nil && (h.old != "" || !errors.Is(err, fs.ErrNotExist)) {
					return nil, fmt.Errorf("%s does not fit any more: %w", patch, err)
				}
				text = string(file)
			}

			if patched[h.path], err = h.apply(text); err != nil {
				return nil, fmt.Errorf("%s does not fit any more: %w", patch, err)
			}
		}
	}
	return patched, nil
}

// hunk replaces some lines of a file.
type hunk struct {
	path     string
	old, new string // including context lines; old is "" if the patch creates the file
}

func (h hunk) apply(text string) (string, error) {
	if h.old == "" && text != "" {
		return "", fmt.Errorf("%s exists, and the patch creates it", h.path)
	}

	// Prefix both strings with a newline, so that h.old matches only at the start of a line.
	if n := strings.Count("\n"+text, "\n"+h.old); n != 1 {
		return "", fmt.Errorf("%s has changed; these lines stand in it %d times, want once:\n%s", h.path, n, h.old)
	}
	return strings.Replace("\n"+text, "\n"+h.old, "\n"+h.new, 1)[1:], nil
}

// parse returns the hunks of a diff. It ignores line numbers, so that a patch still applies when
// other lines of the file change.
func parse(diff string) (hunks []hunk) {
	var path string
	var inHunk bool
	for line := range strings.Lines(diff) {
		switch {
		case strings.HasPrefix(line, "--- "), strings.HasPrefix(line, "diff "):
			inHunk = false
		case strings.HasPrefix(line, "+++ b/"):
			path = strings.TrimSpace(strings.TrimPrefix(line, "+++ b/"))
		case strings.HasPrefix(line, "@@ "):
			hunks = append(hunks, hunk{path: path})
			inHunk = true
		case inHunk:
			h := &hunks[len(hunks)-1]
			kind, text := line[0], line[1:]
			if kind == '\n' { // an empty line whose space an editor has removed
				text = line
			}

			if kind != '+' {
				h.old += text
			}
			if kind != '-' {
				h.new += text
			}
		}
	}
	return hunks
}
