package deploy_test

import (
	"encoding/json"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/tier"
)

// one returns what stands in the only place of a text that the pattern fits.
func one(t *testing.T, pattern, text string) string {
	t.Helper()
	found := regexp.MustCompile(`(?m)`+pattern).FindAllStringSubmatch(text, -1)
	if len(found) != 1 {
		t.Fatalf("got %d places of %s, want one", len(found), pattern)
	}
	return found[0][1]
}

// line reads a command line that is written as JSON.
func line(t *testing.T, text string) []string {
	t.Helper()
	var words []string
	if err := json.Unmarshal([]byte(text), &words); err != nil {
		t.Fatalf("reading %s: %v", text, err)
	}
	return words
}

// release is the name with which the program of the image is built.
const release = "2031-01-05"

// built is the program, by the command of the Dockerfile; but -trimpath would compile all that it is made of once more.
func built(t *testing.T, dockerfile string) string {
	t.Helper()
	program := filepath.Join(t.TempDir(), "kafkasync")
	command := swap(t, one(t, `^ +(CGO_ENABLED=1 go build .*)$`, dockerfile), "/out/kafkasync", program)
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", swap(t, command, " -trimpath ", " "))
	cmd.Dir, cmd.Env = root, append(os.Environ(), "RELEASE="+release)
	if said, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", command, err, said)
	}
	return program
}

// A flag that is gone would be noticed only where the image runs.
func TestTheCommandLinesAreUnderstood(t *testing.T) {
	tier.Set(t, tier.Delivery)
	dockerfile := read(t, "Dockerfile")
	program := built(t, dockerfile)
	if said, err := exec.CommandContext(t.Context(), program, "--version").Output(); err != nil || one(t, `^kafkasync +(.*)$`, string(said)) != release {
		t.Errorf("--version: got %s (%v), want the release %s", said, err, release)
	}
	entry := line(t, one(t, `^ENTRYPOINT (.*)$`, dockerfile))
	unit := read(t, "deploy/systemd/kafkasync.service")
	pod := manifests(t, read(t, "deploy/kubernetes/kafkasync.yaml"))["StatefulSet"].Spec.Template.Spec.Containers[0]
	tests := map[string][]string{
		"image":        append(entry[:1:1], line(t, one(t, `^CMD (.*)$`, dockerfile))...),
		"health check": strings.Fields(one(t, `\|\| (.*)$`, healthCheck(t)[2])),
		"pod":          append(entry[:1:1], pod.Args...),
		"unit":         strings.Fields(one(t, `^ExecStart=(.*)$`, unit)),
	}
	// The node may not read the original, so the copy has to be where the command line looks.
	for _, pattern := range []string{`^AssertPathExists=(.*)$`, `^LoadCredential=kafkasync.yaml:(.*)$`, `^BindReadOnlyPaths=/run/credentials/%n/kafkasync.yaml:(.*)$`} {
		if file := one(t, pattern, unit); !slices.Contains(tests["unit"], file) {
			t.Errorf("unit: got the file %s from %s, want that of the command %q", file, pattern, tests["unit"])
		}
	}
	for name, words := range tests {
		if path.Base(words[0]) != "kafkasync" || len(words) < 2 {
			t.Errorf("%s: got %q, want a command of kafkasync", name, words)
			continue
		}
		// The flags before --help are read all the same, and nothing is started.
		if said, err := exec.CommandContext(t.Context(), program, append(words[1:], "--help")...).CombinedOutput(); err != nil {
			t.Errorf("%s: %q: %v\n%s", name, words, err, said)
		}
		if said, err := exec.CommandContext(t.Context(), program, append(words[1:], "--no-such-flag", "--help")...).CombinedOutput(); err == nil {
			t.Errorf("%s: %q: a flag that does not exist is understood:\n%s", name, words, said)
		}
	}
}

func healthCheck(t *testing.T) []string {
	t.Helper()
	return line(t, one(t, `^HEALTHCHECK .*\\\n +CMD (.*)$`, read(t, "Dockerfile")))
}

// Swarm replaces a container that fails its health check, and no node answers in the container of the stores.
func TestTheHealthCheckAsksOnlyNodes(t *testing.T) {
	check, cmdline := healthCheck(t), filepath.Join(t.TempDir(), "cmdline")
	script := "kafkasync() { return 1; }; " + swap(t, check[2], "/proc/1/cmdline", cmdline)
	for command, healthy := range map[string]bool{
		"kafkasync stores --log-format json":    true,
		"/sbin/docker-init -- kafkasync stores": true,
		"kafkasync run":                         false,
		"kafkasync run --stores=false":          false,
	} {
		if err := os.WriteFile(cmdline, []byte(strings.ReplaceAll(command+" ", " ", "\x00")), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := exec.CommandContext(t.Context(), check[0], check[1], script).Run(); (err == nil) != healthy {
			t.Errorf("%s: got %v, want healthy: %t", command, err, healthy)
		}
	}
}

// A crash of a Go program ends with the status 2, which is also that of wrong usage. systemd must not take it for final.
func TestSystemdStartsTheNodeAgainHoweverItHasEnded(t *testing.T) {
	unit := read(t, "deploy/systemd/kafkasync.service")
	if restart, limit := one(t, `^Restart=(.*)$`, unit), one(t, `^StartLimitIntervalSec=(.*)$`, unit); restart != "always" || limit != "0" {
		t.Errorf("got Restart=%s and StartLimitIntervalSec=%s, want always and 0", restart, limit)
	}
	if except := regexp.MustCompile(`(?m)^RestartPreventExitStatus=.*$`).FindString(unit); except != "" {
		t.Errorf("got %s, want no exception", except)
	}
}

// ignored reports whether the image is built without a file, by the kinds of patterns that .dockerignore has.
func ignored(patterns []string, file string) bool {
	for _, p := range patterns {
		anywhere, deep := strings.CutPrefix(p, "**/")
		for at := file; at != "."; at = path.Dir(at) {
			if fits, err := path.Match(anywhere, path.Base(at)); deep && (fits || err != nil) || at == p {
				return true
			}
		}
	}
	return false
}

func TestTheImageIsBuiltOfAllThatItNeeds(t *testing.T) {
	var patterns []string
	for p := range strings.Lines(read(t, ".dockerignore")) {
		if p = strings.TrimSpace(p); p != "" && !strings.HasPrefix(p, "#") {
			patterns = append(patterns, p)
		}
	}
	cmd := exec.CommandContext(t.Context(), "go", "list", "-deps", "-f",
		`{{if .Module}}{{if .Module.Main}}{{$dir := .Dir}}{{range .GoFiles}}{{$dir}}/{{.}}
{{end}}{{range .CgoFiles}}{{$dir}}/{{.}}
{{end}}{{range .EmbedFiles}}{{$dir}}/{{.}}
{{end}}{{end}}{{end}}`, "./cmd/kafkasync")
	cmd.Dir, cmd.Env = root, append(os.Environ(), "CGO_ENABLED=1")
	listed, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	here, err := filepath.Abs(root)
	if err != nil {
		t.Fatal(err)
	}
	needed := append(strings.Fields(string(listed)), filepath.Join(here, "go.mod"), filepath.Join(here, "go.sum"))
	if len(needed) < 100 {
		t.Fatalf("got %d files, want the whole program: %q", len(needed), needed)
	}
	for _, file := range needed {
		if rel, err := filepath.Rel(here, file); err != nil || ignored(patterns, rel) {
			t.Errorf("the image is built without %s (%v)", rel, err)
		}
	}
	for _, file := range []string{".git/config", ".env", "kafkasync.yaml", "bin/kafkasync", ".cache/x", "bench/out/x", "config/load_test.go", "cmd/kafkasync/testdata/x"} {
		if !ignored(patterns, file) {
			t.Errorf("%s gets into the build", file)
		}
	}
}

// A program that was linked with a newer glibc does not start.
func TestTheImageRunsOnTheDebianThatItIsBuiltOn(t *testing.T) {
	dockerfile := read(t, "Dockerfile")
	made, runs := one(t, `^FROM golang:[0-9.]+-([a-z]+) AS build$`, dockerfile), one(t, `^FROM debian:([a-z]+)-slim$`, dockerfile)
	if made != runs {
		t.Errorf("built on %s, runs on %s", made, runs)
	}
	if image, module := one(t, `^FROM golang:([0-9]+\.[0-9]+)-`, dockerfile), one(t, `^go ([0-9]+\.[0-9]+)`, read(t, "go.mod")); image != module {
		t.Errorf("the image is built with Go %s, go.mod says %s", image, module)
	}
}

func TestComposeRunsTheKafkaOfTheTests(t *testing.T) {
	image := composed(t, read(t, "compose.yaml"))["kafka"].Image
	_, version, _ := strings.Cut(image, ":")
	if !strings.Contains(read(t, "internal/devstack/kafka.pom.xml"), "<version>"+version+"</version>") {
		t.Errorf("got %s, want the version in kafka.pom.xml", image)
	}
}
