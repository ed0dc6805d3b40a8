package e2e_test

import (
	"bytes"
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

// runInRepo runs a program in the root of the repository, with further variables, and returns its
// output.
func runInRepo(t testing.TB, env []string, line ...string) string {
	t.Helper()
	var errs bytes.Buffer
	cmd := exec.CommandContext(t.Context(), line[0], line[1:]...)
	cmd.Dir = ".."
	cmd.Env = append(os.Environ(), env...)
	cmd.Stderr = &errs

	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", strings.Join(line, " "), err, out, errs.String())
	}
	return strings.TrimSpace(string(out))
}

// emptyRoot is a directory that dpkg installs into as if it were a machine with systemd.
type emptyRoot struct {
	dir string
	// PATH with a fake systemctl that records its calls. The area "deploy" runs the real one.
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
	err := os.WriteFile(r.file("tools/systemctl"), []byte("#!/bin/sh\necho \"$@\" >>\"$DPKG_ROOT/called\"\n"), 0o755)
	if err != nil {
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

// dpkg runs dpkg on this root, and checks that the package's scripts made the wanted calls of
// systemctl.
func (r *emptyRoot) dpkg(t testing.TB, wantCalls string, args ...string) string {
	t.Helper()
	output := runInRepo(t, []string{r.path}, append([]string{
		"dpkg", "--root=" + r.dir, "--force-not-root", "--force-script-chrootless", "--force-depends",
	}, args...)...)

	got, err := os.ReadFile(r.file("called"))
	if err != nil || strings.TrimSpace(string(got)) != wantCalls {
		t.Errorf("dpkg %s: got the calls %q of systemctl (%v), want %q", args[0], got, err, wantCalls)
	}

	if err := os.Remove(r.file("called")); err != nil {
		t.Fatal(err)
	}
	return output
}

// The calls of systemctl that the package's scripts make.
const (
	installCalls = "daemon-reload"
	upgradeCalls = "daemon-reload\ntry-restart kafkasync.service kafkasync-stores.service"
	removeCalls  = "disable --now kafkasync.service kafkasync-stores.service\ndaemon-reload"
	purgeCalls   = removeCalls + "\ndaemon-reload"
)

// The test follows a user from the installation to the purge. Each step needs the one before it.
func TestDebianPackage_InstallsAndRunsInEmptyRoot(t *testing.T) {
	tier.Set(t, tier.Delivery)
	t.Parallel()

	url := devtest.Database(t)
	brokers := devtest.Kafka(t).Brokers()
	devtest.InstallComponents(t, devstack.ComponentSystemd)
	deb := buildDebianPackage(t)
	root := newEmptyRoot(t)
	program := root.file("usr/bin/kafkasync")

	checkDebianVersion(t, deb)
	checkInstall(t, root, deb)
	checkGlibcDependency(t, program, runInRepo(t, nil, "dpkg-deb", "-f", deb, "Depends"))
	checkCompletions(t, root, program)
	checkDocumentation(t, root)
	checkUnitCanBeEnabled(t, root)

	checkInstalledProgramStreams(t, root, program, url, brokers)
	checkInitAndRun(t, program)

	checkUpgradeKeepsPasswords(t, root, deb)
	checkRemovalMentionsSlots(t, root)
	checkReinstallRestoresConfigFolder(t, root, deb)
	checkPurgeKeepsOnlyConfigFile(t, root)
}

// buildDebianPackage returns the path of a new package.
func buildDebianPackage(t *testing.T) string {
	program := binary(t, plainBuild)
	arch := runInRepo(t, nil, "go", "env", "GOARCH")
	return runInRepo(t, nil, "deploy/package/pack.sh", program, arch, t.TempDir(), "deb")
}

// checkDebianVersion checks that the package is an upgrade of the last one that had a date as its
// version.
func checkDebianVersion(t *testing.T, deb string) {
	version := runInRepo(t, nil, "dpkg-deb", "-f", deb, "Version")
	runInRepo(t, nil, "dpkg", "--compare-versions", version, "gt", "2026.12.29")
}

func checkInstall(t *testing.T, root *emptyRoot, deb string) {
	output := root.dpkg(t, installCalls, "-i", deb)
	if !strings.Contains(output, "kafkasync init -c /etc/kafkasync/kafkasync.yaml") {
		t.Errorf("installing the package: got %q, want the next command", output)
	}

	info, err := os.Stat(root.file("etc/kafkasync/environment"))
	if err != nil {
		t.Fatal(err)
	}
	if got := info.Mode().Perm(); got != 0o600 {
		t.Errorf("the password file: got mode %#o, want 0600", got)
	}

	// Every user edits this file. If the package owned it, dpkg would ask which version to keep,
	// and an unattended upgrade would fail.
	if status := root.read(t, "var/lib/dpkg/status"); strings.Contains(status, "/etc/kafkasync/environment") {
		t.Errorf("got dpkg's status %q, want it without the password file", status)
	}
}

func checkCompletions(t *testing.T, root *emptyRoot, program string) {
	for shell, file := range map[string]string{
		"bash": "usr/share/bash-completion/completions/kafkasync",
		"zsh":  "usr/share/zsh/vendor-completions/_kafkasync",
		"fish": "usr/share/fish/vendor_completions.d/kafkasync.fish",
	} {
		want := runInRepo(t, nil, program, "completion", shell)
		if got := strings.TrimSpace(root.read(t, file)); got != want {
			t.Errorf("%s: got %.200q, want the output of kafkasync completion %s", file, got, shell)
		}
	}
}

// checkDocumentation checks a man page, the JSON Schema and the example config file.
func checkDocumentation(t *testing.T, root *emptyRoot) {
	page := runInRepo(t, nil, "zcat", root.file("usr/share/man/man1/kafkasync-run.1.gz"))
	if !strings.Contains(page, "kafkasync run") {
		t.Errorf("got the man page %q, want that of kafkasync run", page)
	}

	runInRepo(t, nil, "cmp", "config/kafkasync.schema.json", root.file("usr/share/kafkasync/kafkasync.schema.json"))

	example := root.read(t, "usr/share/doc/kafkasync/examples/kafkasync.yaml")
	lookupEnv := func(string) (string, bool) { return "secret", true }
	if _, err := config.Parse("example", []byte(example), lookupEnv); err != nil {
		t.Error(err)
	}
}

func checkUnitCanBeEnabled(t *testing.T, root *emptyRoot) {
	runInRepo(t, nil, "systemctl", "--root="+root.dir, "enable", "kafkasync")

	if _, err := os.Lstat(root.file("etc/systemd/system/multi-user.target.wants/kafkasync.service")); err != nil {
		t.Errorf("got %v, want a link to the enabled unit", err)
	}
}

// checkInstalledProgramStreams runs init, check, run and consume with the package's paths.
func checkInstalledProgramStreams(t *testing.T, root *emptyRoot, program, url, brokers string) {
	execute(t, url, "CREATE TABLE lamps_of_the_package (id int PRIMARY KEY)")
	s := &sandbox{
		binary: program,
		dir:    root.dir,
		file:   root.file("etc/kafkasync/kafkasync.yaml"),
		http:   devtest.FreeAddress(t),
	}

	if _, errs, code := s.command(t, "run"); code != 1 || !strings.Contains(errs, "kafkasync init") {
		t.Errorf("run without a file: got exit status %d and %q, want 1 and kafkasync init", code, errs)
	}

	s.mustRun(t, "init", "--database", url, "--brokers", brokers, "--listen", s.http,
		"--data-dir", root.file("var/lib/kafkasync"))
	s.useOwnName(t)
	s.mustRun(t, "check")
	n := s.start(t)
	n.awaitState(t, "streaming")

	execute(t, url, "INSERT INTO lamps_of_the_package VALUES (7)")
	eventually(t, time.Minute, func() string { // the first message creates the topic
		got, errs, _ := s.command(t, "consume", "lamps_of_the_package", "--from-beginning", "--limit", "1")
		return missingText("what consume prints", got+errs, `{"id":7}`)
	})

	if code := n.terminate(t); code != 0 {
		t.Errorf("got exit status %d after SIGTERM, want 0", code)
	}
}

func checkUpgradeKeepsPasswords(t *testing.T, root *emptyRoot, deb string) {
	const want = "PGPASSWORD='x'\n"
	if err := os.WriteFile(root.file("etc/kafkasync/environment"), []byte(want), 0o600); err != nil {
		t.Fatal(err)
	}

	root.dpkg(t, upgradeCalls, "-i", deb)

	if got := root.read(t, "etc/kafkasync/environment"); got != want {
		t.Errorf("the password file after an upgrade: got %q, want %q", got, want)
	}
}

func checkRemovalMentionsSlots(t *testing.T, root *emptyRoot) {
	output := root.dpkg(t, removeCalls, "-r", "kafkasync")
	if !strings.Contains(output, "pg_replication_slots") || strings.Contains(output, "pg_drop") {
		t.Errorf("removing the package: got %q, want a note on the slots, and no statement that drops one", output)
	}
}

func checkReinstallRestoresConfigFolder(t *testing.T, root *emptyRoot, deb string) {
	if err := os.Rename(root.file("etc/kafkasync"), root.file("kept")); err != nil {
		t.Fatal(err)
	}

	// dpkg still knows the version that was removed, so it treats this as an upgrade.
	root.dpkg(t, upgradeCalls, "-i", deb)

	if err := os.Rename(root.file("kept/kafkasync.yaml"), root.file("etc/kafkasync/kafkasync.yaml")); err != nil {
		t.Errorf("moving the config file back: got %v, want its folder restored", err)
	}
}

func checkPurgeKeepsOnlyConfigFile(t *testing.T, root *emptyRoot) {
	root.dpkg(t, purgeCalls, "-P", "kafkasync")

	for file, want := range map[string]bool{
		"etc/kafkasync/kafkasync.yaml": true,
		"etc/kafkasync/environment":    false,
		"var/lib/kafkasync":            false,
		"usr/bin/kafkasync":            false,
	} {
		_, err := os.Lstat(root.file(file))
		if got := err == nil; got != want {
			t.Errorf("%s after a purge: got exists = %t (%v), want %t", file, got, err, want)
		}
	}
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
		t.Errorf("got the dependency %q, want %q, which the program needs", depends, want)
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
			executeMySQL(t, server, "", fmt.Sprintf("CREATE USER %s IDENTIFIED BY 'pass/word'; "+
				"GRANT REPLICATION SLAVE, REPLICATION CLIENT, SELECT ON *.* TO %[1]s", user))
			s := &sandbox{binary: binary(t, raceBuild), dir: t.TempDir()}
			s.file = filepath.Join(s.dir, "kafkasync.yaml")

			// A URL as applications write it: with password and database, and mysql:// even for
			// MariaDB.
			url := fmt.Sprintf("mysql://%s:pass%%2Fword@%s/%s", user, server.Addr(), name)
			output := s.mustRun(t, "init", "--database", url, "--brokers", brokers, "--listen", devtest.FreeAddress(t))

			text, err := os.ReadFile(s.file)
			if err != nil {
				t.Fatal(err)
			}
			checkContains(t, "the config file", string(text),
				flavour+":", "match: "+name+".*", "match: "+name+".notes", "${MYSQL_PASSWORD}")
			checkContains(t, "the output of init", output, "export MYSQL_PASSWORD", name+".notes")

			if regexp.MustCompile(`pass(/|%2F)word`).MatchString(string(text) + output) {
				t.Errorf("got the password in the config file or the output, want it in neither:\n%s%s", text, output)
			}

			s.env = []string{"MYSQL_PASSWORD=pass/word"}
			s.mustRun(t, "check")

			_, errs, code := s.command(t, "init", "--database", "mysql://x@"+server.Addr())
			if code != 1 || !strings.Contains(errs, "never overwrites a file") {
				t.Errorf("init over a file: got exit status %d and %q, want a refusal", code, errs)
			}
		})
	}
}

// The test runs `go install MODULE/cmd/kafkasync@VERSION`, with a local repository of the working
// tree in place of GitHub. Unlike the README's install from a clone, that fails if go.mod has a
// replace directive, or if the build needs a file that the module lacks.
func TestGoInstall_WorksFromModulePath(t *testing.T) {
	tier.Set(t, tier.Delivery)
	t.Parallel()

	const module = "github.com/kafkasync/kafkasync"
	repository, modules, bin := t.TempDir(), t.TempDir(), t.TempDir()
	git := []string{
		"git", "--git-dir=" + repository, "--work-tree=.",
		"-c", "user.name=test", "-c", "user.email=test@localhost", "-c", "commit.gpgsign=false",
	}
	runInRepo(t, nil, "git", "init", "--quiet", "--bare", repository)
	runInRepo(t, nil, append(git, "add", "--all")...)
	// The timestamp gives each run of this test a unique version.
	runInRepo(t, nil, append(git, "commit", "--quiet", "-m", time.Now().String())...)

	// The module cache shares its git clones between processes, so download into a private cache.
	var found struct{ Version string }
	listed := runInRepo(t, []string{
		"GOMODCACHE=" + modules,
		"GOPROXY=direct",
		"GONOSUMDB=" + module,
		"GOFLAGS=-modcacherw",
		"GIT_ALLOW_PROTOCOL=file",
		"GIT_CONFIG_COUNT=1",
		"GIT_CONFIG_KEY_0=url.file://" + repository + ".insteadOf",
		"GIT_CONFIG_VALUE_0=https://" + module,
	}, "go", "mod", "download", "-json", module+"@latest")
	if err := json.Unmarshal([]byte(listed), &found); err != nil {
		t.Fatal(err)
	}

	tier.Claim(t, "binary from go install")
	cache := runInRepo(t, nil, "go", "env", "GOMODCACHE")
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

	runInRepo(t, []string{
		"GOPROXY=file://" + filepath.Join(modules, "cache/download") + "," + runInRepo(t, nil, "go", "env", "GOPROXY"),
		"GONOSUMDB=" + module,
		"GOFLAGS=" + strings.TrimSpace(os.Getenv("GOFLAGS")+" -modcacherw"),
		"GOBIN=" + bin,
	}, "go", "install", module+"/cmd/kafkasync@"+found.Version)

	if got := runInRepo(t, nil, filepath.Join(bin, "kafkasync"), "--version"); !strings.Contains(got, found.Version) {
		t.Errorf("got %q, want version %s", got, found.Version)
	}
	checkInitAndRun(t, filepath.Join(bin, "kafkasync"))
}
