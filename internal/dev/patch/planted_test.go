package patch

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// A test that cannot fail proves nothing. The bugs run one after the other, so that no test fails
// for lack of CPU.
func TestPlantedBugs_AreCaught(t *testing.T) {
	tier.Set(t, tier.Planted)
	root, patches := findPatches(t)

	for _, p := range patches {
		if len(p.caughtBy) == 0 {
			continue
		}

		t.Run(p.name(root), func(t *testing.T) {
			output, err := p.requireCaught(t, root)
			if err != nil {
				t.Error(err)
			}
			t.Log(output)
		})
	}
}

// Building with each patch is slow. This test is quick, and keeps the patches from going stale.
func TestPatches_ApplyAndNameExistingTests(t *testing.T) {
	root, patches := findPatches(t)

	for _, p := range patches {
		if _, err := apply(root, []string{p.path}); err != nil {
			t.Error(err)
		}

		for _, c := range p.caughtBy {
			if err := c.requireTestsExist(root); err != nil {
				t.Errorf("%s: %v", p.path, err)
			}
		}
	}
}

// patchFile is a patch, and what its header says.
type patchFile struct {
	path      string
	caughtBy  []catchers // empty if the patch is no bug
	failsWith []string
}

// catchers are the tests of one package that must fail.
type catchers struct {
	pkg   string // relative to the root of the module, such as ./raftstate
	tests []string
}

// findPatches returns the root of the module, and all patches in the module.
func findPatches(t *testing.T) (root string, patches []patchFile) {
	t.Helper()
	root, err := moduleRoot(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	err = filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".patch" {
			return err
		}

		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}

		p, err := parseHeader(path, string(text))
		patches = append(patches, p)
		return err
	})
	if err != nil || len(patches) == 0 {
		t.Fatalf("got %d patches and the error %v, want those of this module", len(patches), err)
	}

	return root, patches
}

func parseHeader(path, text string) (patchFile, error) {
	p := patchFile{path: path}
	header, _, _ := strings.Cut(text, "\n--- ")

	for line := range strings.Lines(header) {
		switch key, value, _ := strings.Cut(line, ":"); key {
		case "Caught-by":
			words := strings.Fields(value)
			if len(words) < 2 {
				return p, fmt.Errorf("%s: got %q, want a package and its tests", path, line)
			}
			p.caughtBy = append(p.caughtBy, catchers{pkg: words[0], tests: words[1:]})
		case "Fails-with":
			p.failsWith = append(p.failsWith, strings.TrimSpace(value))
		}
	}

	const noBug = "This is no bug."
	if isBug := len(p.caughtBy) > 0; isBug == strings.Contains(header, noBug) {
		return p, fmt.Errorf("%s: want either a Caught-by line or %q in the header", path, noBug)
	}

	return p, nil
}

// name returns a name such as raftstate/ignore_epoch.
func (p patchFile) name(root string) string {
	name := strings.TrimPrefix(p.path, root+"/")
	name = strings.Replace(name, "testdata/", "", 1)
	return strings.TrimSuffix(name, ".patch")
}

// requireCaught runs the named tests with the bug, and returns their output. It returns an error
// unless they fail as the header says.
func (p patchFile) requireCaught(t *testing.T, root string) (output string, err error) {
	t.Helper()
	overlay := WriteBuildOverlay(t, p.path)

	for _, c := range p.caughtBy {
		events, err := c.run(t, root, p.path, overlay)
		if err != nil {
			return output, err
		}

		results, printed := parseTestEvents(events)
		output += printed

		for _, test := range c.tests {
			if results[test] != "fail" {
				return output, fmt.Errorf("%s: got the result %q, want it to fail", test, results[test])
			}
		}
	}

	for _, text := range p.failsWith {
		if !strings.Contains(output, text) {
			return output, fmt.Errorf("the tests failed for another reason, want %q in their output", text)
		}
	}

	return output, nil
}

// run returns the output of go test -json. It adds no compiler flag to those in GOFLAGS, so only
// the packages that depend on the patch are compiled again.
func (c catchers) run(t *testing.T, root, patch, overlay string) ([]byte, error) {
	t.Helper()
	tier.Claim(t, "binaries of tests")

	pattern := "^(" + strings.Join(c.tests, "|") + ")$"
	args := []string{"test", "-json", "-vet=off", "-count=1", "-run", pattern}
	if len(c.tests) == 1 {
		args = append(args, "-failfast") // it would keep a second test from running
	}

	cmd := exec.CommandContext(t.Context(), "go", append(args, c.pkg)...)
	cmd.Dir = root
	cmd.Env = append(os.Environ(), tier.Variable+"=") // without it, -run selects tests of any tier
	// In GOFLAGS, the overlay also reaches the programs that a test builds.
	cmd.Env = append(cmd.Env, "GOFLAGS="+os.Getenv("GOFLAGS")+" '"+overlay+"'", plantedVariable+"="+patch)

	out, err := cmd.CombinedOutput()
	if err != nil && !errors.As(err, new(*exec.ExitError)) {
		return nil, fmt.Errorf("running the tests of %s: %w", c.pkg, err)
	}

	return out, nil
}

// parseTestEvents returns the result of each test that has ended, and all that was printed. The
// exit status would not do: a compile error also makes go test fail.
func parseTestEvents(events []byte) (results map[string]string, output string) {
	results = map[string]string{}
	var printed strings.Builder

	for line := range bytes.Lines(events) {
		var event struct{ Action, Test, Output string }
		if json.Unmarshal(line, &event) != nil {
			printed.Write(line) // a message of the go command
			continue
		}

		printed.WriteString(event.Output)
		if slices.Contains([]string{"pass", "fail", "skip"}, event.Action) {
			results[event.Test] = event.Action
		}
	}

	return results, printed.String()
}

func (c catchers) requireTestsExist(root string) error {
	files, err := filepath.Glob(filepath.Join(root, c.pkg, "*_test.go"))
	if err != nil {
		return err
	}

	var code []byte
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		code = append(code, text...)
	}

	for _, test := range c.tests {
		if !bytes.Contains(code, []byte("\nfunc "+test+"(")) {
			return fmt.Errorf("%s has no test %s", c.pkg, test)
		}
	}

	return nil
}
