package deploy_test

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// linter is a command that checks one kind of file.
type linter struct {
	file string   // relative to the repository root
	also []string // further files of the same kind
	line []string
	env  []string
	// silent linters print only problems. They exit with 0 even after an unknown key, so any output
	// is a failure.
	silent bool
}

// lint returns the linter's complaints about a file with this text, or "".
func (l linter) lint(t *testing.T, text string) string {
	t.Helper()
	// The linters that run through "go -C" have another working directory.
	path, err := filepath.Abs(filepath.Join(t.TempDir(), filepath.Base(l.file)))
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}

	cmd := exec.CommandContext(t.Context(), l.line[0], append(l.line[1:len(l.line):len(l.line)], path)...)
	cmd.Env = append(os.Environ(), l.env...)
	out, err := cmd.CombinedOutput()

	var exit *exec.ExitError
	switch {
	case errors.As(err, &exit) || err == nil && l.silent && len(out) > 0:
		return string(out) + " "
	case err != nil:
		t.Fatal(err)
	}
	return ""
}

// linters returns all of them, by name.
func linters(t *testing.T) map[string]linter {
	t.Helper()
	if err := devstack.Install(t.Context(), t.Output(), devstack.ComponentSystemd); err != nil {
		t.Fatal(err)
	}

	requirements := []byte(read(t, "deploy/lint/requirements.txt"))
	python, err := devstack.InstallPythonPackages(t.Context(), t.Output(), "linters", requirements)
	if err != nil {
		t.Fatal(err)
	}

	actionlint, err := devstack.InstallCondaProgram(t.Context(), t.Output(), "actionlint", "1.7.12")
	if err != nil {
		t.Fatal(err)
	}
	// actionlint passes the workflows' scripts to shellcheck.
	shellcheck, err := devstack.InstallCondaProgram(t.Context(), t.Output(), "shellcheck", "0.10.0")
	if err != nil {
		t.Fatal(err)
	}

	program := func(name string) string { return filepath.Join(filepath.Dir(python), name) }
	const (
		manifests       = "deploy/kubernetes/kafkasync.yaml"
		unit            = "deploy/systemd/kafkasync.service"
		storesManifests = "deploy/kubernetes/stores.yaml"
		storesUnit      = "deploy/systemd/kafkasync-stores.service"
	)
	workflows := []string{".github/workflows/ci.yml", ".github/workflows/nightly.yml", ".github/workflows/make.yml"}

	tier.Claim(t, "binaries of linters")
	tools := []string{"go", "-C", filepath.Join(root, "deploy", "lint")}

	return map[string]linter{
		"actionlint": {file: workflow, also: workflows, line: []string{actionlint, "-shellcheck", shellcheck}},
		"hadolint":   {file: "Dockerfile", line: []string{program("hadolint"), "--failure-threshold", "style"}},
		"compose": {
			file: "compose.yaml", also: []string{searchCompose + "compose.yaml"}, line: append(tools[:3:3], "run", "."),
			env: []string{"POSTGRES_PASSWORD=x", "CDC_PASSWORD=y", "KAFKASYNC_TOKEN=z"},
		},
		"kubernetes-validate": {
			file: manifests,
			also: []string{storesManifests},
			line: []string{program("kubernetes-validate"), "--strict", "--quiet"},
		},
		// Tags are immutable, so images need not be pulled again. A storage limit would evict a
		// node because of its logs.
		"kube-score": {
			file: manifests,
			also: []string{storesManifests},
			line: append(tools[:3:3], "tool", "kube-score", "score", "--kubernetes-version", "v1.37",
				"--ignore-container-cpu-limit", "--ignore-test", "container-image-pull-policy",
				"--ignore-test", "container-ephemeral-storage-request-and-limit"),
		},
		"systemd-analyze verify": {
			file:   unit,
			also:   []string{storesUnit},
			line:   []string{"systemd-analyze", "verify", "--man=no"},
			silent: true,
		},
		"systemd-analyze security": {
			file: unit,
			also: []string{storesUnit},
			line: []string{"systemd-analyze", "security", "--no-pager", "--offline=true", "--threshold=20"},
		},
	}
}

// withLocalBinary points a unit's ExecStart at a file that exists, which systemd-analyze requires.
func withLocalBinary(t *testing.T, unit string) string {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	return mustReplace(t, unit, "ExecStart=kafkasync ", "ExecStart="+self+" ")
}

func (l linter) text(t *testing.T) string {
	t.Helper()
	text := read(t, l.file)
	if strings.HasSuffix(l.file, ".service") {
		return withLocalBinary(t, text)
	}
	return text
}

func TestLinters_AcceptDeploymentFiles(t *testing.T) {
	tier.Set(t, tier.Delivery)
	for name, l := range linters(t) {
		t.Run(name, func(t *testing.T) {
			for _, l.file = range append([]string{l.file}, l.also...) {
				if out := l.lint(t, l.text(t)); out != "" {
					t.Errorf("%s: got %s, want no complaint", l.file, out)
				}
			}
		})
	}
}

// Each linter must reject copies with a mistake. A linter that accepts every file would prove
// nothing.
func TestLinters_DetectPlantedMistakes(t *testing.T) {
	tier.Set(t, tier.Delivery)
	all := linters(t)
	tests := []struct{ linter, old, with, want string }{
		{"actionlint", "needs: [packages, image]", "needs: [package, image]", "does not exist"},
		{"actionlint", "github.ref_name", "github.refname", "refname"},
		{"actionlint", `docker login --username "$GITHUB_ACTOR"`, "docker login --username $GITHUB_ACTOR", "SC2086"},
		{"hadolint", "debian:bookworm-slim", "debian:latest", "DL3007"},
		{"hadolint", "WORKDIR /src", "WORKDIR src", "DL3000"},
		{"hadolint", "ENTRYPOINT [\"kafkasync\"]", "ENTRYPOINT kafkasync", "DL3025"},
		{"hadolint", "EXPOSE 7400", "EXPOS 7400", "unexpected"},
		{"compose", "stop_grace_period:", "stop_grace:", "stop_grace"},
		{"compose", "postgres: {condition", "postgresql: {condition", "undefined service"},
		{"compose", "- kafkasync-c:/var", "- kafkasync-d:/var", "undefined volume"},
		{"compose", "start_period: 60s", "start_period: a minute", "duration"},
		{"compose", "${CDC_PASSWORD:?", "${NO_PASSWORD:?", "NO_PASSWORD"},
		{"kubernetes-validate", "podManagementPolicy:", "podManagement:", "podManagement"},
		{"kubernetes-validate", "serviceName: kafkasync\n", "serviceName: [kafkasync]\n", "serviceName"},
		{
			"kubernetes-validate",
			"  selector:\n    matchLabels: {app.kubernetes.io/name: kafkasync}\n  template:", "  template:",
			"selector",
		},
		{"kube-score", "readOnlyRootFilesystem: true", "readOnlyRootFilesystem: false", "ReadOnlyRootFilesystem"},
		{"kube-score", "readinessProbe:", "startupProbe:", "readinessProbe"},
		{"kube-score", "serviceName: kafkasync\n", "serviceName: other\n", "ServiceName"},
		{"kube-score", "limits: {memory: 512Mi}", "limits: {}", "Memory limit"},
		{
			"kube-score", "maxUnavailable: 1\n  selector:\n    matchLabels: {app.kubernetes.io/name: ",
			"maxUnavailable: 1\n  selector:\n    matchLabels: {app: ", "PodDisruptionBudget",
		},
		{"systemd-analyze verify", "ProtectHome=yes", "ProtectHomes=yes", "ProtectHomes"},
		{"systemd-analyze verify", "TimeoutStopSec=60", "TimeoutStopSec=a minute", "ignoring: a minute"},
		{"systemd-analyze verify", "~@privileged", "~@privilege", "@privilege"},
		{"systemd-analyze security", "CapabilityBoundingSet=\n", "", "Overall exposure level"},
		{
			"systemd-analyze security",
			"SystemCallFilter=@system-service\nSystemCallFilter=~@privileged @resources\n", "",
			"Overall exposure level",
		},
	}

	tested := map[string]bool{}
	for _, tt := range tests {
		tested[tt.linter] = true
		t.Run(tt.linter+"/"+subtestName(tt.old), func(t *testing.T) {
			l := all[tt.linter]
			if out := l.lint(t, mustReplace(t, l.text(t), tt.old, tt.with)); !strings.Contains(out, tt.want) {
				t.Errorf("got %q, want an objection with %q", out, tt.want)
			}
		})
	}

	for name := range all {
		if !tested[name] {
			t.Errorf("%s: got no case with a mistake, want one", name)
		}
	}
}

// subtestName turns a piece of a file into a subtest name.
func subtestName(text string) string {
	return strings.Trim(regexp.MustCompile(`[^A-Za-z]+`).ReplaceAllString(text, "_"), "_")
}
