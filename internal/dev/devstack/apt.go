package devstack

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// aptInstall installs Debian packages, as root or through passwordless sudo.
func aptInstall(ctx context.Context, log io.Writer, packages ...string) error {
	if !isOnPath("apt-get") {
		return fmt.Errorf("this machine has no apt-get: install %s yourself", strings.Join(packages, ", "))
	}
	logInstalling(log, "%s (apt-get)", strings.Join(packages, ", "))
	install := append([]string{"install", "-y", "--no-install-recommends"}, packages...)
	if err := aptGet(ctx, install...); err == nil {
		return nil
	}
	// The package list may be missing or outdated, so update it and retry.
	if err := aptGet(ctx, "update"); err != nil {
		return err
	}
	return aptGet(ctx, install...)
}

// aptInstaller returns the installer of a package that puts program on the PATH.
func aptInstaller(program, name string) installer {
	return installer{func() bool { return isOnPath(program) }, func(ctx context.Context, log io.Writer) error { return aptInstall(ctx, log, name) }}
}

// aptServerInstaller returns the installer of a server package. Under systemd, the package starts a
// service on the default port. The installer disables that service, because it is not needed.
func aptServerInstaller(installed func() bool, name string) installer {
	return installer{installed, func(ctx context.Context, log io.Writer) error {
		if err := aptInstall(ctx, log, name); err != nil {
			return err
		}
		if !exists("/run/systemd/system") {
			return nil // no systemd, no service
		}
		return runAsRoot(ctx, "systemctl", "disable", "--now", name)
	}}
}

func aptGet(ctx context.Context, args ...string) error {
	return runAsRoot(ctx, append([]string{
		"env", "DEBIAN_FRONTEND=noninteractive",
		"apt-get", "-q", "-o", "DPkg::Lock::Timeout=300", "-o", "Dpkg::Options::=--force-confold",
	}, args...)...)
}

func runAsRoot(ctx context.Context, commandLine ...string) error {
	if os.Geteuid() != 0 {
		if !isOnPath("sudo") {
			return fmt.Errorf("not root, and no sudo: run as root: %s", strings.Join(commandLine, " "))
		}
		commandLine = append([]string{"sudo", "-n"}, commandLine...)
	}
	return runProgram(ctx, "", commandLine...)
}

// runProgram runs a program to completion. If it fails, the error includes the tail of its output.
func runProgram(ctx context.Context, dir string, commandLine ...string) error {
	cmd := exec.CommandContext(ctx, commandLine[0], commandLine[1:]...)
	cmd.Dir = dir
	return runCommand(cmd)
}

func runCommand(cmd *exec.Cmd) error {
	out, err := cmd.CombinedOutput()
	if err != nil {
		return fmt.Errorf("running %s: %w\n%s", strings.Join(cmd.Args, " "), err, lastLines(string(out), 20))
	}
	return nil
}

func isOnPath(program string) bool {
	_, err := exec.LookPath(program)
	return err == nil
}

func lastLines(text string, n int) string {
	lines := strings.Split(strings.TrimRight(text, "\n"), "\n")
	return strings.Join(lines[max(0, len(lines)-n):], "\n")
}

// rubyPackages returns the Debian packages of ComponentRuby. Nothing comes from RubyGems.
func rubyPackages() []string {
	return []string{"ruby", "ruby-activerecord", "ruby-railties", "puma", "ruby-pg", "ruby-sqlite3", "ruby-ffi", "librdkafka1"}
}

func rubyInstalled() bool {
	for _, name := range rubyPackages() {
		// dpkg adds the architecture to the names of some packages.
		found, err := filepath.Glob("/var/lib/dpkg/info/" + name + "[.:]*list")
		if err != nil || len(found) == 0 {
			return false
		}
	}
	return isOnPath("ruby")
}

func installRuby(ctx context.Context, log io.Writer) error {
	return aptInstall(ctx, log, rubyPackages()...)
}
