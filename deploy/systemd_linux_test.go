package deploy_test

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/systemd"
)

// buildPackage builds the .deb with the flags of a release, instead of those of the tests.
func buildPackage(t *testing.T) string {
	t.Helper()
	tier.Claim(t, "binary of a release")
	program, dist := filepath.Join(t.TempDir(), "kafkasync"), t.TempDir()

	run(t, "env", "GOFLAGS=-buildvcs=false", "go", "build", "-C", root, "-trimpath",
		"-ldflags", "-w -X main.release=v9.9.9", "-o", program, "./cmd/kafkasync")
	run(t, filepath.Join(root, "deploy/package/pack.sh"), program, runtime.GOARCH, dist, "deb")
	return filepath.Join(dist, "kafkasync_9.9.9_linux_"+runtime.GOARCH+".deb")
}

// installation is the package on a machine, with a store of the table books.
type installation struct {
	*machine

	database *devstack.Postgres
	name     string // also that of the index
	listen   string
}

func TestPackage_WorksUnderSystemdFromInitToPurge(t *testing.T) {
	tier.Set(t, tier.Deploy)
	requireRoot(t)
	deb := buildPackage(t)

	for _, release := range []string{"bookworm", "trixie"} {
		t.Run(release, func(t *testing.T) {
			in := &installation{database: startShop(t), name: uniqueName(t), listen: devtest.FreeAddress(t)}
			in.machine = bootDebian(t, release)
			run(t, "cp", deb, in.file("srv/kafkasync.deb"))

			// Each step continues where the previous one has ended.
			for _, step := range []struct {
				name string
				run  func(*testing.T)
			}{
				{"install", in.install},
				{"environment file", in.compareEnvironmentFile},
				{"check", in.checkFindsWhatServiceLacks},
				{"status", in.statusWithoutRoot},
				{"reload", in.reload},
				{"invalid reload", in.reloadInvalidFile},
				{"kill", in.kill},
				{"upgrade", in.upgrade},
				{"remove", in.remove},
				{"purge", in.purge},
			} {
				if !t.Run(step.name, step.run) {
					return
				}
			}
		})
	}
}

const installedFile = "/etc/kafkasync/kafkasync.yaml"

func (in *installation) install(t *testing.T) {
	in.run(t, "apt-get install -y /srv/kafkasync.deb")
	write(t, in.file("etc/kafkasync/environment"), "PGPASSWORD='"+cdcPassword+"'\n", 0o600)
	write(t, in.file("root/books.sql"), "SELECT id, title, 'edit 0' AS edit FROM books", 0o600)

	said := in.run(t, fmt.Sprintf("kafkasync init -c %s --database postgres://cdc@%s/shop --brokers %s --listen %s "+
		"--store opensearch=%s --table books --query /root/books.sql --index %s",
		installedFile, in.database.Addr(), devtest.Kafka(t).Brokers(), in.listen, devtest.OpenSearch(t).URL(), in.name))
	assertContains(t, "init", said, "the index mapping")
	in.run(t, "echo 'name: "+in.name+"' >>"+installedFile)

	checked := in.run(t, "kafkasync check")
	assertContains(t, "check", checked, "kafkasync.service has access to the files")
	assertContains(t, "check", checked, "kafkasync.service has the environment variables")

	in.run(t, "systemctl enable --now kafkasync")
	awaitDocument(t, in.name, "Jane Eyre")
}

// The commands read the environment file themselves, and must get the values that the service gets.
func (in *installation) compareEnvironmentFile(t *testing.T) {
	const text = "T_A=a b \n T_B = 'b\\$#' # c\nexport T_C=c\nT_D=\"d\\\"\\$\\n\\\nd\"\n;T_E=e\n" +
		"T_F=f\\\nf\\ \nT_G='g\ng'\"g\"g'\nT_H=$T_A\r\nT_I=\n"
	write(t, in.file("etc/sample"), text, 0o600)

	environment := in.run(t, "systemd-run --quiet --pipe -p EnvironmentFile=/etc/sample env -0")
	got := map[string]string{}
	for variable := range strings.SplitSeq(environment, "\x00") {
		if name, value, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "T_") {
			got[name] = value
		}
	}

	if got, want := fmt.Sprintf("%q", got), fmt.Sprintf("%q", systemd.ParseEnvironment(text).Variables); got != want {
		t.Errorf("got %s from systemd, want %s", got, want)
	}
}

func (in *installation) checkFindsWhatServiceLacks(t *testing.T) {
	in.run(t, "cp -a /etc/kafkasync /root/kept")
	const (
		restore   = "cp -a /root/kept/. /etc/kafkasync/\n"
		useFile   = `printf %s '` + cdcPassword + `' >$F; sed -i "s|\${PGPASSWORD}|\${file:$F}|" ` + installedFile
		useGroup  = "groupadd -r keys; chgrp keys $F; install -d /run/systemd/system/kafkasync.service.d\n"
		joinGroup = `printf '[Service]\nSupplementaryGroups=keys\n' ` +
			`>/run/systemd/system/kafkasync.service.d/keys.conf; systemctl daemon-reload`
		exportLine  = "sed -i 's/^/export /' /etc/kafkasync/environment"
		relativeRef = "cd /etc/kafkasync; sed -i 's|settings: /etc/kafkasync/|settings: |' kafkasync.yaml"
	)
	defer in.run(t, restore)

	for _, tt := range []struct{ mistake, want string }{
		{"chmod 640 /etc/kafkasync/*.json", "its user has no access to /etc/kafkasync/books.json"},
		{"chmod 750 /etc/kafkasync", "its user has no access to /etc/kafkasync\n"},
		{relativeRef, "its relative paths start at /var/lib/kafkasync"},
		{"F=/root/password; " + useFile, "the unit hides /root"},
		{exportLine, "set the variable in /etc/kafkasync/environment"},
		{exportLine + "; . /etc/kafkasync/environment", "the service lacks the environment variable PGPASSWORD"},
		{"F=/etc/password; " + useFile + "\n" + useGroup, "its user has no access to /etc/password"},
		{"F=/etc/password; " + useFile + "\n" + joinGroup, "kafkasync.service has access to the files"},
	} {
		said, _ := in.try(t, restore+tt.mistake+"\nkafkasync check")
		assertContains(t, tt.mistake, said, tt.want)
	}

	// The last config file is the manual's way to a secret in a file.
	in.run(t, "systemctl restart kafkasync")
	in.awaitChange(t, "with a password file")
}

func (in *installation) statusWithoutRoot(t *testing.T) {
	in.run(t, "systemctl restart kafkasync")
	const status = "cd /; setpriv --reuid nobody --regid nogroup --clear-groups kafkasync status"

	said, _ := in.try(t, status)
	assertContains(t, "status", said, "--address 127.0.0.1:7480")

	in.await(t, status+" --address "+in.listen, "All is well")
}

func (in *installation) reload(t *testing.T) {
	in.run(t, "sed -i 's/edit 0/edit 1/' "+installedFile+"; systemctl reload kafkasync")
	awaitDocument(t, in.name, "edit 1")
	assertContains(t, "reload", in.run(t, "kafkasync reload"), "The config file was accepted")

	// A new query takes effect only once every store process has it.
	in.run(t, "systemctl enable --now kafkasync-stores")
	in.await(t, "kafkasync status --json | tr -d ' \n'", `"processes":2`)
	in.run(t, "sed -i 's/edit 1/edit 2/' "+installedFile+"; systemctl reload kafkasync kafkasync-stores")
	awaitDocument(t, in.name, "edit 2")
	in.await(t, "journalctl -u kafkasync-stores", "stores_changed=true")
}

func (in *installation) reloadInvalidFile(t *testing.T) {
	in.run(t, "echo 'unknown_key: x' >>"+installedFile+"; systemctl reload kafkasync")
	in.await(t, "journalctl -u kafkasync -p err -o cat", `stays in effect" err="`+installedFile+":")

	if warnings := in.run(t, "journalctl -u kafkasync -p warning -o cat"); strings.Contains(warnings, "level=INFO") {
		t.Errorf("got the warnings:\n%s\nwant no line of the level INFO", warnings)
	}
	in.run(t, "sed -i /unknown_key/d "+installedFile+"; systemctl reload kafkasync")
}

func (in *installation) kill(t *testing.T) {
	in.expectRestart(t, "kill -9 $(systemctl show -P MainPID kafkasync) $(systemctl show -P MainPID kafkasync-stores)")
	in.awaitChange(t, "after a kill")
}

func (in *installation) upgrade(t *testing.T) {
	in.expectRestart(t, "apt-get install -y --reinstall /srv/kafkasync.deb")
	in.awaitChange(t, "after an upgrade")
}

func (in *installation) remove(t *testing.T) {
	said := in.run(t, "apt-get remove -y kafkasync")
	if got, _ := in.try(t, "systemctl is-active kafkasync kafkasync-stores"); got != "inactive\ninactive" {
		t.Errorf("got the units %q, want both inactive", got)
	}

	advice := onlyMatch(t, `(SELECT .*;)`, said)
	for range 2 { // the statement drops nothing
		assertContains(t, advice, psql(t, in.database, advice), "kafkasync_shop|f")
	}

	in.run(t, "apt-get install -y /srv/kafkasync.deb; systemctl enable --now kafkasync")
	in.awaitChange(t, "after a new install")
}

func (in *installation) purge(t *testing.T) {
	in.run(t, "apt-get purge -y kafkasync")

	for path, stays := range map[string]bool{
		installedFile:                true,
		"/etc/kafkasync/environment": false,
		"/var/lib/private/kafkasync": false,
		"/var/lib/kafkasync":         false,
	} {
		if _, err := os.Lstat(in.file(path)); (err == nil) != stays {
			t.Errorf("%s: got %v, want it there: %t", path, err, stays)
		}
	}
}

// expectRestart runs a script, and waits until both units run other processes.
func (in *installation) expectRestart(t *testing.T, script string) {
	t.Helper()
	processOf := func(unit string) string { return in.run(t, "systemctl show -P MainPID "+unit) }
	before := map[string]string{"kafkasync": processOf("kafkasync"), "kafkasync-stores": processOf("kafkasync-stores")}

	in.run(t, script)

	for unit, old := range before {
		devtest.Until(t, patience, "a restart of "+unit, func() bool {
			now := processOf(unit)
			return now != old && now != "0"
		})
	}
}

// awaitChange changes a row, and waits for its document.
func (in *installation) awaitChange(t *testing.T, title string) {
	t.Helper()
	psql(t, in.database, "UPDATE books SET title = '"+title+"' WHERE id = 1")
	awaitDocument(t, in.name, title)
}
