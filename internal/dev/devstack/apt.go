package devstack

import (
	"context"
	"fmt"
	"io"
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
	install := func(ctx context.Context, log io.Writer) error { return aptInstall(ctx, log, name) }
	return installer{func() bool { return isOnPath(program) }, install}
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

// rubyPackages returns the Debian packages of ComponentRuby. Nothing comes from RubyGems.
func rubyPackages() []string {
	return []string{"ruby", "ruby-activerecord", "ruby-railties", "puma", "ruby-pg", "ruby-mysql2", "ruby-sqlite3", "ruby-ffi", "librdkafka1"}
}

func rubyInstalled() bool { return debianPackagesInstalled(rubyPackages()) && isOnPath("ruby") }

func debianPackagesInstalled(names []string) bool {
	for _, name := range names {
		// dpkg adds the architecture to the names of some packages.
		found, err := filepath.Glob("/var/lib/dpkg/info/" + name + "[.:]*list")
		if err != nil || len(found) == 0 {
			return false
		}
	}
	return true
}

func installRuby(ctx context.Context, log io.Writer) error {
	return aptInstall(ctx, log, rubyPackages()...)
}
