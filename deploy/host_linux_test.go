package deploy_test

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
)

// This file holds what the tests of the area deploy share: this machine's programs and servers.

func TestMain(m *testing.M) { devtest.Main(m) }

// patience is how long a node may take to start and to write a document.
const patience = 2 * time.Minute

func requireRoot(t *testing.T) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Fatal("this test creates namespaces and mounts, so it needs root")
	}
}

// try runs a program on this machine, and returns all that it has written.
func try(t *testing.T, line ...string) (string, error) {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), line[0], line[1:]...).CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

// run is try for a program that must succeed.
func run(t *testing.T, line ...string) string {
	t.Helper()
	out, err := try(t, line...)
	if err != nil {
		t.Fatalf("%s: %v\n%s", strings.Join(line, " "), err, out)
	}
	return out
}

func write(t *testing.T, path, text string, mode os.FileMode) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), mode); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(path, mode); err != nil {
		t.Fatal(err)
	}
}

func debianRoot(t *testing.T, release string, packages ...string) string {
	t.Helper()
	dir, err := devstack.InstallDebianRoot(t.Context(), t.Output(), release, packages...)
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// lacks returns a problem for devtest.Eventually, unless got contains want.
func lacks(got, want string) string {
	if strings.Contains(got, want) {
		return ""
	}
	return fmt.Sprintf("got:\n%s\nwant %q in it", got, want)
}

func assertContains(t *testing.T, what, got, want string) {
	t.Helper()
	if problem := lacks(got, want); problem != "" {
		t.Errorf("%s: %s", what, problem)
	}
}

// codeUnder returns the first block of code below a heading of a page.
func codeUnder(t *testing.T, page, heading string) string {
	t.Helper()
	return onlyMatch(t, `^#+ `+regexp.QuoteMeta(heading)+"\n(?s:.*?)^```\\w+\n((?s:.*?))^```", read(t, page))
}

// cdcPassword has the characters that shells and environment files treat differently.
const cdcPassword = `p#ss $word\`

// startShop starts a Postgres as the compose files do, with the database shop. Only the role cdc
// needs a password.
func startShop(t *testing.T) *devstack.Postgres {
	t.Helper()
	devtest.InstallComponents(t, devstack.ComponentPostgres)
	server, err := devstack.StartPostgres(t.Context(), devstack.PostgresConfig{
		HBA: []string{"host all cdc 127.0.0.1/32 scram-sha-256"},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := server.Close(); err != nil {
			t.Error(err)
		}
	})

	if err := server.CreateDatabase(t.Context(), "shop"); err != nil {
		t.Fatal(err)
	}
	psql(t, server, read(t, "deploy/compose/postgres.sql")+read(t, searchCompose+"books.sql"))
	return server
}

func psql(t *testing.T, server *devstack.Postgres, script string) string {
	t.Helper()
	return run(t, "env", "CDC_PASSWORD="+cdcPassword, "sh", "-c",
		`printf '%s\n' "$2" | "$0" -qAtX -v ON_ERROR_STOP=1 "$1"`,
		filepath.Join(server.BinDir(), "psql"), server.URL("shop"), script)
}

// awaitDocument waits until the document 1 of an index contains a text.
func awaitDocument(t *testing.T, index, want string) {
	t.Helper()
	url := devtest.OpenSearch(t).URL() + "/" + index + "/_doc/1"
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}

	devtest.Eventually(t, patience, func() string {
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			return err.Error()
		}
		defer response.Body.Close()

		document, err := io.ReadAll(response.Body)
		if err != nil {
			return err.Error()
		}
		return lacks(string(document), want)
	})
}

// uniqueName returns a name for an installation or an index, on servers that tests share.
func uniqueName(t *testing.T) string {
	t.Helper()
	serial, _, _ := strings.Cut(devtest.Topic(t), "-")
	return fmt.Sprintf("deploy_%s_%d", serial, os.Getpid())
}
