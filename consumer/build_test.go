package consumer_test

import (
	"debug/elf"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// runScript returns the output of a shell script.
func runScript(t *testing.T, dir, script string, env ...string) (string, error) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "bash", "-ec", script)
	cmd.Dir = dir
	cmd.Env = append(cmd.Environ(), env...)

	out, err := cmd.CombinedOutput()
	return string(out), err
}

func mustRunScript(t *testing.T, dir, script string, env ...string) string {
	t.Helper()
	out, err := runScript(t, dir, script, env...)
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return strings.TrimSpace(out)
}

func TestBuild_WithoutCgoNamesFix(t *testing.T) {
	tier.Set(t, tier.Delivery)
	out, err := runScript(t, ".", "go build . ./consumertest ./metrics ./opensearch", "CGO_ENABLED=0")

	errorLines := regexp.MustCompile(`(?m)^\S+\.go:\d+.*`).FindAllString(out, -1)
	if err == nil || len(errorLines) != 1 || !strings.Contains(errorLines[0], "build with CGO_ENABLED=1") {
		t.Errorf("got %v and\n%s\nwant one error, which names the fix", err, out)
	}
}

const lagProgram = `package main

import (
	"context"
	"fmt"
	"os"

	"github.com/kafkasync/kafkasync/consumer"
)

func main() {
	lags, err := consumer.Lag(context.Background(), consumer.Config{Brokers: os.Args[1:], Topics: []string{"books"}, Name: "lag"})
	fmt.Println(len(lags), err)
}
`

// One build serves both recipes, because it compiles all dependencies. Debian's musl-gcc stands for
// the packages of Alpine.
func TestBuild_FollowsManualForGitURLAndAlpine(t *testing.T) {
	tier.Set(t, tier.Delivery)
	devtest.InstallComponents(t, devstack.ComponentMusl)

	page, err := os.ReadFile("../docs/reference/go-library.md")
	if err != nil {
		t.Fatal(err)
	}
	recipes := regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(string(page), 2)
	script := "go mod init lag\n" + recipes[0][1] + strings.Replace(recipes[1][1], "apk add gcc musl-dev", "export CC=musl-gcc", 1)

	// The module's copy must not stay in the developer's cache, which supplies only the dependencies.
	repository, module, home := t.TempDir(), t.TempDir(), t.TempDir()
	env := []string{
		"URL=file://" + repository,
		"GIT_ALLOW_PROTOCOL=file",
		"GIT_CONFIG_GLOBAL=" + filepath.Join(home, "gitconfig"),
		"GOMODCACHE=" + filepath.Join(home, "modules"),
		"GOPROXY=" + mustRunScript(t, ".", `echo "file://$(go env GOMODCACHE)/cache/download,$(go env GOPROXY)"`),
		"GOFLAGS=" + os.Getenv("GOFLAGS") + " -modcacherw -trimpath",
		"GOSUMDB=off",
	}

	mustRunScript(t, "..", "git init -q -b main; git add -A; git -c user.name=test -c user.email=test@example.com commit -q -m test",
		append(env, "GIT_DIR="+repository, "GIT_WORK_TREE=.")...)
	if err := os.WriteFile(filepath.Join(module, "main.go"), []byte(lagProgram), 0o600); err != nil {
		t.Fatal(err)
	}
	mustRunScript(t, module, script, env...)

	program, err := elf.Open(filepath.Join(module, "lag"))
	if err != nil {
		t.Fatal(err)
	}
	defer program.Close()
	if slices.ContainsFunc(program.Progs, func(p *elf.Prog) bool { return p.Type == elf.PT_INTERP }) {
		t.Error("got a program that needs a dynamic linker, want a static one")
	}

	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(3, "books"))
	if err != nil {
		t.Fatal(err)
	}
	defer cluster.Close()
	if got := mustRunScript(t, module, "./lag "+cluster.ListenAddrs()[0]); got != "3 <nil>" {
		t.Errorf("got %q, want the three partitions and no error", got)
	}
}
