// Package quotetest has hostile names, and pastes commands into a real shell.
package quotetest

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

// Names returns names that every database accepts, and that do harm if a fix does not quote them:
// they create a file, or drop the table canary.
func Names() []string {
	return []string{
		"order  items",
		"x$(touch ran)`touch ran`",
		"x'; touch ran; '",
		`x"; drop table canary; --`,
		"x`; drop table canary; --",
		`x\'; drop table canary; --`,
		"x\ndrop table canary;--",
		"x\rdrop table canary;--",
		"x\n\\! touch ran\n\"'y",
		"x; -- y; or: z (a) # b, c. d",
		"--yes",
		"*",
		`?%s\*\`,
		"PIPELINE",
		"v1.${HOME}!é\x1b[2K",
	}
}

// Arguments pastes lines into a shell, and returns the arguments that each of them gives to a
// program. The test fails if the lines do anything else that leaves a file or prints an error.
func Arguments(t testing.TB, shell, program string, lines ...string) (calls [][]string) {
	t.Helper()
	const end = "\x00end of call\x00"

	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), shell)
	cmd.Dir = t.TempDir()
	cmd.Stderr = &stderr
	cmd.Stdin = strings.NewReader(program + `() { printf '%s\0' "$@" 'end of call'; }` + "\n" + strings.Join(lines, "\n"))

	out, err := cmd.Output()
	if err != nil || stderr.Len() > 0 {
		t.Fatalf("pasting %q: %v: %s", lines, err, &stderr)
	}
	if files, err := os.ReadDir(cmd.Dir); err != nil || len(files) > 0 {
		t.Fatalf("pasting %q: got the files %v and the error %v, want none", lines, files, err)
	}

	for call := range strings.SplitSeq(strings.TrimSuffix(string(out), end), end) {
		calls = append(calls, strings.Split(call, "\x00"))
	}
	if len(calls) != len(lines) {
		t.Fatalf("pasting %q: got the calls %q, want one for each line", lines, calls)
	}
	return calls
}
