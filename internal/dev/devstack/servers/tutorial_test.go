package main

import (
	"bufio"
	"context"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// tutorialStep matches a block of commands, and the block of their output if there is one.
var tutorialStep = regexp.MustCompile("(?s)```sh\n(.*?)```\n(?:\n```text\n(.*?)```)?")

// databaseComment matches the first line of a block that is for one database.
var databaseComment = regexp.MustCompile(`^# (Postgres|MySQL)\n`)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// makeBuildServers does what `make build servers` does, in a directory of links to the checkout,
// so that a developer's own binary and config file stay as they are. The flags choose the servers.
func makeBuildServers(t *testing.T, flags ...string) (clone string) {
	root, err := filepath.Abs("../../../..")
	must(t, err)
	entries, err := os.ReadDir(root)
	must(t, err)

	clone = t.TempDir()
	for _, e := range entries {
		if name := e.Name(); !slices.Contains([]string{".git", "bin", "kafkasync.yaml", "servers.env"}, name) {
			must(t, os.Symlink(filepath.Join(root, name), filepath.Join(clone, name)))
		}
	}

	shell(t, "go build -ldflags='-s -w' -o '"+clone+"/bin/kafkasync' ../../../../cmd/kafkasync")
	r, w := io.Pipe()
	go func() { _ = w.CloseWithError(run(t.Context(), append(flags, "-dir", clone), w)) }()
	t.Cleanup(func() {
		_, err := io.Copy(io.Discard, r)
		must(t, err)
	})
	readUntil(t, bufio.NewReader(r), "Ctrl-C stops the servers")

	// Other tests use the default port.
	shell(t, "echo LISTEN="+devtest.FreeAddress(t)+" >>'"+clone+"/servers.env'")
	return clone
}

func TestSearchTutorial_PrintsWhatItShows(t *testing.T) {
	tier.Set(t, tier.Delivery)
	followTutorial(t, makeBuildServers(t, "-search"), "docs/get-started/search.md", "Postgres")
}

func TestClusterTutorial_PrintsWhatItShows(t *testing.T) {
	tier.Set(t, tier.Delivery)
	for _, database := range []string{"Postgres", "MySQL"} {
		t.Run(database, func(t *testing.T) {
			clone := makeBuildServers(t, "-opensearch", "-source", strings.ToLower(database))
			commitWorkingTree(t, clone)
			followTutorial(t, clone, "docs/get-started/three-nodes.md", database)
		})
	}
}

func TestClusterTutorial_IsShort(t *testing.T) {
	page, err := os.ReadFile("../../../../docs/get-started/three-nodes.md")
	must(t, err)
	if got := len(strings.Fields(string(page))); got > 5000 {
		t.Errorf("got %d words, want at most 5,000", got)
	}
}

// commitWorkingTree makes the clone a repository, from which Go fetches the library as it is now.
// The same files give the same commit, so the module cache does not grow with each run.
func commitWorkingTree(t *testing.T, clone string) {
	const date = "2026-01-01T00:00:00Z"
	git := "git --git-dir='" + clone + "/.git' --work-tree=. -c user.name=test -c user.email=test@example.com -c commit.gpgsign=false "

	shell(t, "git init -q '"+clone+"' && cd ../../../.. && "+git+"add -A && "+
		"GIT_AUTHOR_DATE="+date+" GIT_COMMITTER_DATE="+date+" "+git+"commit -qm tutorial")
}

// followTutorial runs the commands of a page in one shell, and compares their output with the page.
// It skips the blocks for another database.
func followTutorial(t *testing.T, clone, path, database string) {
	t.Helper()
	page, err := os.ReadFile(filepath.Join(clone, path))
	must(t, err)
	steps := tutorialStep.FindAllStringSubmatch(string(page), -1)
	steps = slices.DeleteFunc(steps, func(step []string) bool {
		only := databaseComment.FindStringSubmatch(step[1])
		return only != nil && only[1] != database
	})
	if len(steps) < 7 {
		t.Fatalf("got %d steps, want those of the whole tutorial", len(steps))
	}

	const separator = "end of step\n"
	var script, stderr strings.Builder
	script.WriteString("trap 'tail -n +1 *.log >&2; kill -9 0' ERR TERM\n") // 0 is the shell's own group
	for _, step := range steps {
		script.WriteString(step[1] + "echo " + separator)
	}

	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute) // it may compile the library
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-c", script.String())
	cmd.Dir = clone
	cmd.Stderr = &stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	cmd.Env = append(cmd.Environ(), "TMPDIR="+t.TempDir(), "PSQLRC="+os.DevNull)
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("got %v, want success, after\n%s\nand on stderr\n%s", err, out, &stderr)
	}

	for i, got := range strings.Split(string(out), separator)[:len(steps)] {
		commands, want := steps[i][1], steps[i][2]
		pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(want), `\.\.\.`, ".*") + "$"
		if !regexp.MustCompile(pattern).MatchString(got) {
			t.Errorf("%s\ngot\n%s\nwant\n%s", commands, got, want)
		}
	}
}
