package tier

import (
	_ "embed" // for gate.txt
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

//go:embed gate.txt
var gateList string

// Claim says that a test needs something that would slow down the gate: a server of its own, a
// further installation, or a binary. It fails a test of the gate, unless gate.txt lists the need.
func Claim(t testing.TB, need string) {
	t.Helper()
	if !slices.Contains(gateTiers(), Require(t)) {
		return
	}

	dir, err := os.Getwd() // go test runs a test in the directory of its package
	if err != nil {
		t.Fatal(err)
	}
	test, _, _ := strings.Cut(t.Name(), "/")

	if !isListed(gateList, filepath.Base(dir)+"."+test, need) {
		t.Fatalf("the gate refuses %q: put this test into an area of make slow, or list it in internal/dev/tier/gate.txt", need)
	}
}

// isListed reports whether a list in the format of gate.txt allows a test a need.
func isListed(list, test, need string) bool {
	for line := range strings.Lines(list) {
		fields := strings.Fields(line)
		if len(fields) < 2 || fields[0] == "#" {
			continue
		}

		matches, _ := path.Match(fields[0], test) // a malformed pattern matches nothing
		if matches && strings.Join(fields[1:], " ") == need {
			return true
		}
	}
	return false
}
