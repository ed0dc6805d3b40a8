package devstack

import (
	"context"
	"io"
	"path/filepath"
	"strings"
)

// InstallDebianRoot installs a minimal system of a Debian release with some further packages, and
// returns its directory. Callers share the directory, so they must change only a copy. It needs
// root.
func InstallDebianRoot(ctx context.Context, log io.Writer, release string, packages ...string) (string, error) {
	if err := Install(ctx, log, ComponentDebootstrap); err != nil {
		return "", err
	}
	cache, err := cacheDir()
	if err != nil {
		return "", err
	}

	dir := filepath.Join(cache, strings.Join(append([]string{"debian", release}, packages...), "-"))
	return dir, installOnce(ctx, func() bool { return exists(dir) }, func() error {
		logInstalling(log, "Debian %s (debootstrap) into %s", release, dir)
		return createDirAtomically(dir, func(_, staged string) error { return debootstrap(ctx, staged, release, packages) })
	})
}

func debootstrap(ctx context.Context, dir, release string, packages []string) error {
	mirror, err := debianMirror(ctx)
	if err != nil {
		return err
	}

	line := []string{"debootstrap", "--variant=minbase"}
	if len(packages) > 0 {
		line = append(line, "--include="+strings.Join(packages, ","))
	}
	if err := runProgram(ctx, "", append(line, release, dir, mirror)...); err != nil {
		return err
	}

	return runProgram(ctx, "", "chroot", dir, "apt-get", "clean")
}
