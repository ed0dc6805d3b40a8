package main

import (
	"bufio"
	"context"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// tutorialStep matches a block of commands, and the block of their output if there is one.
var tutorialStep = regexp.MustCompile("(?s)```sh\n(.*?)```\n(?:\n```text\n(.*?)```)?")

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
		if name := e.Name(); name != "bin" && name != "kafkasync.yaml" && name != "servers.env" {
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
	followTutorial(t, makeBuildServers(t, "-search"), "docs/get-started/search.md")
}

func TestTutorial_PrintsWhatItShows(t *testing.T) {
	tier.Set(t, tier.Delivery)
	followTutorial(t, makeBuildServers(t), "docs/get-started/tutorial.md")
}

func TestClusterTutorial_PrintsWhatItShows(t *testing.T) {
	tier.Set(t, tier.Delivery)
	followTutorial(t, makeBuildServers(t, "-source", "mysql"), "docs/get-started/three-nodes.md")
}

// followTutorial runs the commands of a page in one shell, and compares their output with the page.
func followTutorial(t *testing.T, clone, path string) {
	t.Helper()
	page, err := os.ReadFile(filepath.Join(clone, path))
	must(t, err)
	steps := tutorialStep.FindAllStringSubmatch(string(page), -1)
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
