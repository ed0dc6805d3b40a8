package deploy_test

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
)

// machine is a Debian that systemd-nspawn has booted. It shares this machine's network.
type machine struct {
	root string
	init string // the process ID of its systemd
}

func bootDebian(t *testing.T, release string) *machine {
	t.Helper()
	devtest.InstallComponents(t, devstack.ComponentNspawn)
	m := &machine{root: filepath.Join(t.TempDir(), "root")}
	run(t, "cp", "-a", debianRoot(t, release, "systemd", "systemd-sysv", "dbus", "curl"), m.root)
	write(t, m.file("etc/hosts"), "127.0.0.1 localhost\n", 0o644)

	// With --keep-unit, the container takes over the control groups of systemd-nspawn.
	name := strings.ReplaceAll(uniqueName(t), "_", "-")
	const script = `for group in $CGROUPS; do echo $$ >"$group/cgroup.procs"; done; exec "$@"`
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", script, "sh",
		"systemd-nspawn", "--directory", m.root, "--machine", name, "--boot",
		"--register=no", "--keep-unit", "--link-journal=no", "--console=passive", "--resolv-conf=off", "--timezone=off")
	cmd.Env = append(os.Environ(), "SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1",
		"CGROUPS="+strings.Join(createCgroups(t, name), " "))
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) } // powers off
	cmd.WaitDelay = patience

	nspawn := startProcess(t, "systemd-nspawn", cmd)
	awaitWhileRunning(t, nspawn, func() string {
		m.init = childOf(nspawn)
		state, _ := m.try(t, "systemctl is-active multi-user.target")
		if state != "active" {
			return "systemd has not booted: " + state
		}
		return ""
	})

	t.Cleanup(func() {
		if t.Failed() {
			//nolint:noctx // the test's context has ended
			cmd := exec.Command("journalctl", "--directory", m.file("var/log/journal"), "-n", "80", "-u", "kafkasync*")
			journal, _ := cmd.CombinedOutput()
			t.Logf("the journal:\n%s", journal)
		}
	})
	return m
}

// createCgroups creates a control group in each hierarchy that systemd may use.
func createCgroups(t *testing.T, name string) (groups []string) {
	t.Helper()
	for _, hierarchy := range []string{"/sys/fs/cgroup", "/sys/fs/cgroup/systemd", "/sys/fs/cgroup/unified"} {
		if _, err := os.Stat(filepath.Join(hierarchy, "cgroup.procs")); err != nil {
			continue
		}

		group := filepath.Join(hierarchy, name)
		if err := os.Mkdir(group, 0o755); err != nil {
			t.Fatalf("systemd-nspawn needs a control group: %v", err)
		}
		t.Cleanup(func() { devtest.Eventually(t, patience, func() string { return removeCgroup(group) }) })
		groups = append(groups, group)
	}
	return groups
}

// removeCgroup removes a control group and those below it, and returns the problem or "".
func removeCgroup(group string) string {
	var groups []string
	err := filepath.WalkDir(group, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() {
			groups = append(groups, path)
		}
		return err
	})

	for _, path := range slices.Backward(groups) {
		err = errors.Join(err, os.Remove(path))
	}
	if err != nil {
		return err.Error()
	}
	return ""
}

func (m *machine) file(path string) string { return filepath.Join(m.root, path) }

// shell returns the command line that runs a script as root, with the umask of a hardened server.
func (m *machine) shell(script string) []string {
	return []string{
		"nsenter", "--target", m.init, "--all", "env", "-i", "PATH=/usr/sbin:/usr/bin", "sh", "-ec",
		"umask 027\n" + script,
	}
}

func (m *machine) try(t *testing.T, script string) (string, error) {
	t.Helper()
	return try(t, m.shell(script)...)
}

func (m *machine) run(t *testing.T, script string) string {
	t.Helper()
	return run(t, m.shell(script)...)
}

// await repeats a script until its output contains a text.
func (m *machine) await(t *testing.T, script, want string) {
	t.Helper()
	devtest.Eventually(t, patience, func() string {
		out, _ := m.try(t, script)
		return lacks(out, want)
	})
}

// startProcess starts a command that ends with the test's context.
func startProcess(t *testing.T, name string, cmd *exec.Cmd) *devstack.Process {
	t.Helper()
	process, err := devstack.StartProcess(name, cmd, filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		<-process.Ended()
		if t.Failed() {
			t.Logf("the log of %s:\n%s", name, process.Tail(40))
		}
	})
	return process
}

// awaitWhileRunning is devtest.Eventually, but fails at once if a process ends.
func awaitWhileRunning(t *testing.T, process *devstack.Process, ask func() (problem string)) {
	t.Helper()
	devtest.Eventually(t, patience, func() string {
		select {
		case <-process.Ended():
			t.Fatalf("the process has ended with the status %d:\n%s", process.ExitCode(), process.Tail(40))
		default:
		}
		return ask()
	})
}

// childOf returns the ID of a process's first child, or "".
func childOf(process *devstack.Process) string {
	children, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", process.PID()))
	first, _, _ := strings.Cut(string(children), " ")
	return first
}
