package e2e_test

import (
	"bytes"
	"cmp"
	"debug/elf"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// output runs a program in the root of the repository, with further variables, and returns its
// output.
func output(t testing.TB, env []string, line ...string) string {
	t.Helper()
	var errs bytes.Buffer
	cmd := exec.CommandContext(t.Context(), line[0], line[1:]...)
	cmd.Dir, cmd.Env, cmd.Stderr = "..", append(os.Environ(), env...), &errs
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", strings.Join(line, " "), err, out, errs.String())
	}
	return strings.TrimSpace(string(out))
}

// emptyRoot is a directory that dpkg installs into as if it were a machine with systemd.
type emptyRoot struct {
	dir string
	// PATH with a fake systemctl that records its calls; the area deploy runs the real one
	path string
}

func newEmptyRoot(t testing.TB) *emptyRoot {
	t.Helper()
	r := &emptyRoot{dir: t.TempDir()}
	for _, dir := range []string{"var/lib/dpkg/info", "var/lib/dpkg/updates", "run/systemd/system", "tools"} {
		if err := os.MkdirAll(r.file(dir), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(r.file("var/lib/dpkg/status"), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(r.file("tools/systemctl"), []byte("#!/bin/sh\necho \"$@\" >>\"$DPKG_ROOT/called\"\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	r.path = "PATH=" + r.file("tools") + ":" + os.Getenv("PATH") + ":/usr/sbin:/sbin"
	return r
}

func (r *emptyRoot) file(name string) string { return filepath.Join(r.dir, name) }

func (r *emptyRoot) read(t testing.TB, name string) string {
	t.Helper()
	text, err := os.ReadFile(r.file(name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// dpkg runs dpkg on this root, and checks how the package's scripts called systemctl.
func (r *emptyRoot) dpkg(t testing.TB, called string, args ...string) string {
	t.Helper()
	said := output(t, []string{r.path}, append([]string{
		"dpkg", "--root=" + r.dir, "--force-not-root", "--force-script-chrootless", "--force-depends",
	}, args...)...)
	got, err := os.ReadFile(r.file("called"))
	if err != nil || strings.TrimSpace(string(got)) != called {
		t.Errorf("dpkg %s: got the calls %q of systemctl (%v), want %q", args[0], got, err, called)
	}
	if err := os.Remove(r.file("called")); err != nil {
		t.Fatal(err)
	}
	return said
}

// The test follows a new user: install, init, check, run.
func TestDebianPackage_InstallsAndRunsInEmptyRoot(t *testing.T) {
	tier.Set(t, tier.Delivery)
	t.Parallel()
	url, brokers := devtest.Database(t), devtest.Kafka(t).Brokers()
	devtest.InstallComponents(t, devstack.ComponentSystemd)
	built, arch := binary(t, plain), output(t, nil, "go", "env", "GOARCH")
	packed := output(t, nil, "deploy/package/pack.sh", built, arch, t.TempDir(), "deb")
	// dpkg fails unless the package is an upgrade of the last one that had a date as its version.
	output(t, nil, "dpkg", "--compare-versions", output(t, nil, "dpkg-deb", "-f", packed, "Version"), "gt", "2026.12.29")
	root := newEmptyRoot(t)
	if said := root.dpkg(t, "daemon-reload", "-i", packed); !strings.Contains(said, "kafkasync init -c /etc/kafkasync/kafkasync.yaml") {
		t.Errorf("installing the package: got %q, want the next command", said)
	}
	// Every user edits this file. If the package owned it, dpkg would ask which version to keep,
	// and an unattended upgrade would fail.
	passwords := root.file("etc/kafkasync/environment")
	if info, err := os.Stat(passwords); err != nil || info.Mode().Perm() != 0o600 || strings.Contains(root.read(t, "var/lib/dpkg/status"), "/etc/kafkasync/environment") {
		t.Errorf("the file of the passwords: got %v, %v, want one for root alone that dpkg does not know of", info, err)
	}
	if err := os.WriteFile(passwords, []byte("PGPASSWORD='x'\n"), 0o600); err != nil {
		t.Fatal(err)
	}

	program := root.file("usr/bin/kafkasync")
	checkGlibcDependency(t, program, output(t, nil, "dpkg-deb", "-f", packed, "Depends"))
	for shell, file := range map[string]string{
		"bash": "usr/share/bash-completion/completions/kafkasync", "zsh": "usr/share/zsh/vendor-completions/_kafkasync",
		"fish": "usr/share/fish/vendor_completions.d/kafkasync.fish",
	} {
		if want := output(t, nil, program, "completion", shell); strings.TrimSpace(root.read(t, file)) != want {
			t.Errorf("%s is not what kafkasync completion %s prints", file, shell)
		}
	}
	if page := output(t, nil, "zcat", root.file("usr/share/man/man1/kafkasync-run.1.gz")); !strings.Contains(page, "kafkasync run") {
		t.Errorf("got the manual page %q, want that of run", page)
	}
	output(t, nil, "cmp", "config/kafkasync.schema.json", root.file("usr/share/kafkasync/kafkasync.schema.json"))
	example := root.read(t, "usr/share/doc/kafkasync/examples/kafkasync.yaml")
	if _, err := config.Parse("example", []byte(example), func(string) (string, bool) { return "secret", true }); err != nil {
		t.Error(err)
	}
	output(t, nil, "systemctl", "--root="+root.dir, "enable", "kafkasync")
	if _, err := os.Lstat(root.file("etc/systemd/system/multi-user.target.wants/kafkasync.service")); err != nil {
		t.Errorf("the unit cannot be enabled: %v", err)
	}

	execute(t, url, "CREATE TABLE lamps_of_the_package (id int PRIMARY KEY)")
	s := &site{binary: program, dir: root.dir, file: root.file("etc/kafkasync/kafkasync.yaml"), http: devtest.FreeAddress(t)}
	if _, errs, code := s.command(t, "run"); code != 1 || !strings.Contains(errs, "kafkasync init") {
		t.Errorf("run without a file: got exit status %d and %q, want 1 and kafkasync init", code, errs)
	}
	s.mustRun(t, "init", "--database", url, "--brokers", brokers, "--listen", s.http, "--data-dir", root.file("var/lib/kafkasync"))
	s.mustRun(t, "check")
	n := s.start(t)
	n.awaitState(t, "streaming")
	execute(t, url, "INSERT INTO lamps_of_the_package VALUES (7)")
	eventually(t, time.Minute, func() string { // the first message creates the topic
		got, errs, _ := s.command(t, "consume", "lamps_of_the_package", "--from-beginning", "--limit", "1")
		return contains("what consume prints", got+errs, `{"id":7}`)
	})
	if code := n.terminate(t); code != 0 {
		t.Errorf("got exit status %d after SIGTERM, want 0", code)
	}
	checkInitAndRun(t, program)

	root.dpkg(t, "daemon-reload\ntry-restart kafkasync.service kafkasync-stores.service", "-i", packed)
	if got := root.read(t, "etc/kafkasync/environment"); got != "PGPASSWORD='x'\n" {
		t.Errorf("the file of the passwords after an upgrade: got %q, want what was written into it", got)
	}
	if said := root.dpkg(t, "disable --now kafkasync.service kafkasync-stores.service\ndaemon-reload", "-r", "kafkasync"); !strings.Contains(said, "pg_replication_slots") || strings.Contains(said, "pg_drop") {
		t.Errorf("removing the package: got %q, want to hear of the slots, and no statement that drops one", said)
	}
	if err := os.Rename(root.file("etc/kafkasync"), root.file("kept")); err != nil {
		t.Fatal(err)
	}
	// dpkg still knows the version that was removed
	root.dpkg(t, "daemon-reload\ntry-restart kafkasync.service kafkasync-stores.service", "-i", packed)
	if err := os.Rename(root.file("kept/kafkasync.yaml"), root.file("etc/kafkasync/kafkasync.yaml")); err != nil {
		t.Errorf("installing the package again without its folder: %v", err)
	}
	root.dpkg(t, "disable --now kafkasync.service kafkasync-stores.service\ndaemon-reload\ndaemon-reload", "-P", "kafkasync")
	for file, stays := range map[string]bool{"etc/kafkasync/kafkasync.yaml": true, "etc/kafkasync/environment": false, "var/lib/kafkasync": false, "usr/bin/kafkasync": false} {
		if _, err := os.Lstat(root.file(file)); (err == nil) != stays {
			t.Errorf("%s after a purge: got %v, want it there: %t", file, err, stays)
		}
	}
}

// mustRun runs a command that must succeed, and returns what it prints.
func (s *site) mustRun(t testing.TB, args ...string) string {
	t.Helper()
	out, errs, code := s.command(t, args...)
	if code != 0 {
		t.Fatalf("kafkasync %s: got exit status %d, want 0:\n%s%s", strings.Join(args, " "), code, out, errs)
	}
	return out
}

// checkGlibcDependency checks that the package requires the oldest glibc that its binary runs on.
func checkGlibcDependency(t testing.TB, program, depends string) {
	t.Helper()
	file, err := elf.Open(program)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	symbols, err := file.ImportedSymbols()
	if err != nil {
		t.Fatal(err)
	}
	newest := 0
	for _, s := range symbols {
		var minor int
		if n, _ := fmt.Sscanf(s.Version, "GLIBC_2.%d", &minor); n == 1 {
			newest = max(newest, minor)
		}
	}
	if want := fmt.Sprintf("libc6 (>= 2.%d)", newest); depends != want {
		t.Errorf("the package depends on %q, and its program on %q", depends, want)
	}
}

func TestInit_WritesMySQLConfigThatCheckAccepts(t *testing.T) {
	tier.Set(t, tier.Delivery)
	t.Parallel()
	brokers := devtest.Kafka(t).Brokers()
	for flavour, server := range map[string]*devstack.MySQL{"mysql": devtest.MySQL(t), "mariadb": devtest.MariaDB(t)} {
		t.Run(flavour, func(t *testing.T) {
			name := devtest.DatabaseOnMySQL(t, server)
			executeMySQL(t, server, name, "CREATE TABLE lamps (id INT PRIMARY KEY); CREATE TABLE notes (text TEXT)")
			user := strings.ReplaceAll(flavour, "-", "") + "_init"
			executeMySQL(t, server, "", fmt.Sprintf("CREATE USER %s IDENTIFIED BY 'pass/word'; GRANT REPLICATION SLAVE, REPLICATION CLIENT, SELECT ON *.* TO %[1]s", user))
			s := &site{binary: binary(t, raced), dir: t.TempDir()}
			s.file = filepath.Join(s.dir, "kafkasync.yaml")
			// A URL as applications write it: with password and database, and mysql:// even for
			// MariaDB.
			said := s.mustRun(t, "init", "--database", fmt.Sprintf("mysql://%s:pass%%2Fword@%s/%s", user, server.Addr(), name), "--brokers", brokers, "--listen", devtest.FreeAddress(t))
			text, err := os.ReadFile(s.file)
			if err != nil {
				t.Fatal(err)
			}
			if problem := cmp.Or(contains("the file", string(text), flavour+":", "match: "+name+".*", "match: "+name+".notes", "${MYSQL_PASSWORD}"),
				contains("what init says", said, "export MYSQL_PASSWORD", name+".notes")); problem != "" {
				t.Error(problem)
			}
			if regexp.MustCompile(`pass(/|%2F)word`).MatchString(string(text) + said) {
				t.Errorf("the password is shown:\n%s%s", text, said)
			}
			s.env = []string{"MYSQL_PASSWORD=pass/word"}
			s.mustRun(t, "check")
			if _, errs, code := s.command(t, "init", "--database", "mysql://x@"+server.Addr()); code != 1 || !strings.Contains(errs, "never overwrites a file") {
				t.Errorf("init over a file: got exit status %d and %q, want a refusal", code, errs)
			}
		})
	}
}

// The test runs the README's command against a local repository of the working tree.
func TestGoInstall_WorksFromModulePath(t *testing.T) {
	tier.Set(t, tier.Delivery)
	t.Parallel()
	const module = "github.com/kafkasync/kafkasync"
	repository, modules, bin := t.TempDir(), t.TempDir(), t.TempDir()
	git := []string{"git", "--git-dir=" + repository, "--work-tree=.", "-c", "user.name=test", "-c", "user.email=test@localhost", "-c", "commit.gpgsign=false"}
	output(t, nil, "git", "init", "--quiet", "--bare", repository)
	output(t, nil, append(git, "add", "--all")...)
	// The timestamp gives each run of this test a unique version.
	output(t, nil, append(git, "commit", "--quiet", "-m", time.Now().String())...)

	// The module cache shares its git clones between processes, so download into a private cache.
	var found struct{ Version string }
	listed := output(t, []string{
		"GOMODCACHE=" + modules, "GOPROXY=direct", "GONOSUMDB=" + module, "GOFLAGS=-modcacherw", "GIT_ALLOW_PROTOCOL=file",
		"GIT_CONFIG_COUNT=1", "GIT_CONFIG_KEY_0=url.file://" + repository + ".insteadOf", "GIT_CONFIG_VALUE_0=https://" + module,
	}, "go", "mod", "download", "-json", module+"@latest")
	if err := json.Unmarshal([]byte(listed), &found); err != nil {
		t.Fatal(err)
	}
	tier.Claim(t, "binary from go install")
	cache := output(t, nil, "go", "env", "GOMODCACHE")
	t.Cleanup(func() {
		left, err := filepath.Glob(filepath.Join(cache, "cache/download", module, "@v", found.Version+".*"))
		if err != nil {
			t.Error(err)
		}
		for _, path := range append(left, filepath.Join(cache, module+"@"+found.Version)) {
			if err := os.RemoveAll(path); err != nil {
				t.Error(err)
			}
		}
	})
	output(t, []string{
		"GOPROXY=file://" + filepath.Join(modules, "cache/download") + "," + output(t, nil, "go", "env", "GOPROXY"),
		"GONOSUMDB=" + module, "GOFLAGS=" + strings.TrimSpace(os.Getenv("GOFLAGS")+" -modcacherw"), "GOBIN=" + bin,
	}, "go", "install", module+"/cmd/kafkasync@"+found.Version)
	if got := output(t, nil, filepath.Join(bin, "kafkasync"), "--version"); !strings.Contains(got, found.Version) {
		t.Errorf("got %q, want version %s", got, found.Version)
	}
	checkInitAndRun(t, filepath.Join(bin, "kafkasync"))
}
