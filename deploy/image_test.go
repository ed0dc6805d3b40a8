package deploy_test

import (
	"encoding/json"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// onlyMatch returns the first group of a pattern that must match text exactly once.
func onlyMatch(t *testing.T, pattern, text string) string {
	t.Helper()
	found := regexp.MustCompile(`(?m)`+pattern).FindAllStringSubmatch(text, -1)
	if len(found) != 1 {
		t.Fatalf("got %d matches of %s, want one", len(found), pattern)
	}
	return found[0][1]
}

// parseExecForm parses a command line in a Dockerfile's JSON form.
func parseExecForm(t *testing.T, text string) []string {
	t.Helper()
	var words []string
	if err := json.Unmarshal([]byte(text), &words); err != nil {
		t.Fatalf("reading %s: %v", text, err)
	}
	return words
}

// release is the release name that the test builds the binary with.
const release = "2031-01-05"

// buildAsImage builds the binary with the Dockerfile's command, but without -trimpath, which would
// recompile every dependency.
func buildAsImage(t *testing.T, dockerfile string) string {
	t.Helper()
	program := filepath.Join(t.TempDir(), "kafkasync")
	command := mustReplace(t, onlyMatch(t, `^ +(CGO_ENABLED=1 go build .*)$`, dockerfile), "/out/kafkasync", program)
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", mustReplace(t, command, " -trimpath ", " "))
	cmd.Dir = root
	cmd.Env = append(os.Environ(), "RELEASE="+release)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", command, err, out)
	}
	return program
}

// Otherwise a removed flag would be noticed only in production.
func TestBinary_AcceptsCommandLinesFromDockerfileSystemdAndKubernetes(t *testing.T) {
	tier.Set(t, tier.Delivery)
	dockerfile := read(t, "Dockerfile")
	program := buildAsImage(t, dockerfile)

	out, err := exec.CommandContext(t.Context(), program, "--version").Output()
	if err != nil || onlyMatch(t, `^kafkasync +(.*)$`, string(out)) != release {
		t.Errorf("--version: got %s (%v), want the release %s", out, err, release)
	}

	entry := parseExecForm(t, onlyMatch(t, `^ENTRYPOINT (.*)$`, dockerfile))
	unit := read(t, "deploy/systemd/kafkasync.service")
	pod := manifests(t, read(t, "deploy/kubernetes/kafkasync.yaml"))["StatefulSet"].Spec.Template.Spec.Containers[0]
	tests := map[string][]string{
		"image":        append(entry[:1:1], parseExecForm(t, onlyMatch(t, `^CMD (.*)$`, dockerfile))...),
		"health check": strings.Fields(onlyMatch(t, `\|\| (.*)$`, healthCheck(t)[2])),
		"pod":          append(entry[:1:1], pod.Args...),
		"unit":         strings.Fields(onlyMatch(t, `^ExecStart=(.*)$`, unit)),
	}

	for name, words := range tests {
		if path.Base(words[0]) != "kafkasync" || len(words) < 2 {
			t.Errorf("%s: got %q, want a command of kafkasync", name, words)
			continue
		}

		// The flags before --help are still parsed, and nothing starts.
		help := exec.CommandContext(t.Context(), program, append(words[1:], "--help")...)
		if out, err := help.CombinedOutput(); err != nil {
			t.Errorf("%s: %q: %v\n%s", name, words, err, out)
		}

		unknown := exec.CommandContext(t.Context(), program, append(words[1:], "--no-such-flag", "--help")...)
		if out, err := unknown.CombinedOutput(); err == nil {
			t.Errorf("%s: %q: got an unknown flag accepted, want an error:\n%s", name, words, out)
		}
	}
}

func healthCheck(t *testing.T) []string {
	t.Helper()
	return parseExecForm(t, onlyMatch(t, `^HEALTHCHECK .*\\\n +CMD (.*)$`, read(t, "Dockerfile")))
}

// Swarm replaces a container that fails its health check, and the container of the stores has no
// node to answer one.
func TestHealthCheck_PassesInContainerThatRunsOnlyStores(t *testing.T) {
	check := healthCheck(t)
	cmdline := filepath.Join(t.TempDir(), "cmdline")
	script := "kafkasync() { return 1; }; " + mustReplace(t, check[2], "/proc/1/cmdline", cmdline)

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

// A Go panic exits with status 2, as a usage error does, so systemd must not treat that status as
// final.
func TestSystemd_RestartsAfterAnyExit(t *testing.T) {
	unit := read(t, "deploy/systemd/kafkasync.service")
	restart := onlyMatch(t, `^Restart=(.*)$`, unit)
	limit := onlyMatch(t, `^StartLimitIntervalSec=(.*)$`, unit)

	if restart != "always" || limit != "0" {
		t.Errorf("got Restart=%s and StartLimitIntervalSec=%s, want always and 0", restart, limit)
	}
	if except := regexp.MustCompile(`(?m)^RestartPreventExitStatus=.*$`).FindString(unit); except != "" {
		t.Errorf("got %s, want no exception", except)
	}
}

// A command with + still sees the unit's mounts, so a mount over the config file would make each
// reload copy an old file.
func TestSystemd_CopiesConfigFileAtStartAndReload(t *testing.T) {
	for _, name := range []string{"kafkasync", "kafkasync-stores"} {
		unit := read(t, "deploy/systemd/"+name+".service")
		original := onlyMatch(t, `^ExecStart=.* -c (\S+)`, unit)
		copied := onlyMatch(t, `^ExecStart=.* --config-override (\S+)`, unit)

		for _, key := range []string{"ExecStartPre", "ExecReload"} {
			if got, want := onlyMatch(t, `^`+key+`=\+install .* 0444 (.*)$`, unit), original+" "+copied; got != want {
				t.Errorf("%s: %s: got the files %s, want %s", name, key, got, want)
			}
		}
		if mount := regexp.MustCompile(`(?m)^Bind\w*Paths=.*$`).FindString(unit); mount != "" {
			t.Errorf("%s: got %s, want no mount", name, mount)
		}
	}
}

// isIgnored reports whether .dockerignore excludes a file. It supports only the kinds of pattern
// that the file uses.
func isIgnored(patterns []string, file string) bool {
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

func TestDockerignore_KeepsSourcesAndExcludesLocalFiles(t *testing.T) {
	var patterns []string
	for p := range strings.Lines(read(t, ".dockerignore")) {
		p = strings.TrimSpace(p)
		if p != "" && !strings.HasPrefix(p, "#") {
			patterns = append(patterns, p)
		}
	}

	cmd := exec.CommandContext(t.Context(), "go", "list", "-deps", "-f",
		`{{if .Module}}{{if .Module.Main}}{{$dir := .Dir}}{{range .GoFiles}}{{$dir}}/{{.}}
{{end}}{{range .CgoFiles}}{{$dir}}/{{.}}
{{end}}{{range .EmbedFiles}}{{$dir}}/{{.}}
{{end}}{{end}}{{end}}`, "./cmd/kafkasync")
	cmd.Dir = root
	cmd.Env = append(os.Environ(), "CGO_ENABLED=1")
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
		if rel, err := filepath.Rel(here, file); err != nil || isIgnored(patterns, rel) {
			t.Errorf("got %s excluded (%v), want it in the build", rel, err)
		}
	}

	for _, file := range []string{
		".git/config", ".env", "kafkasync.yaml", "bin/kafkasync", ".cache/x", "bench/out/x",
		"config/load_test.go", "cmd/kafkasync/testdata/x",
	} {
		if !isIgnored(patterns, file) {
			t.Errorf("got %s in the build, want it excluded", file)
		}
	}
}

// A binary that was linked against a newer glibc does not start.
func TestDockerfile_BuildsAndRunsOnSameDebian(t *testing.T) {
	dockerfile := read(t, "Dockerfile")

	builds := onlyMatch(t, `^FROM golang:[0-9.]+-([a-z]+) AS build$`, dockerfile)
	runs := onlyMatch(t, `^FROM debian:([a-z]+)-slim$`, dockerfile)
	if builds != runs {
		t.Errorf("got a build on %s, want %s, on which it runs", builds, runs)
	}

	image := onlyMatch(t, `^FROM golang:([0-9]+\.[0-9]+)-`, dockerfile)
	module := onlyMatch(t, `^go ([0-9]+\.[0-9]+)`, read(t, "go.mod"))
	if image != module {
		t.Errorf("got Go %s in the image, want %s as in go.mod", image, module)
	}
}

func TestCompose_UsesTestedKafkaVersion(t *testing.T) {
	image := composeServices(t, read(t, "compose.yaml"))["kafka"].Image
	_, version, _ := strings.Cut(image, ":")
	if !strings.Contains(read(t, "internal/dev/devstack/kafka.pom.xml"), "<version>"+version+"</version>") {
		t.Errorf("got %s, want the version in kafka.pom.xml", image)
	}
}
