package devstack

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
)

// InstallCondaProgram installs a conda-forge package, and returns the path of its program with the
// same name.
func InstallCondaProgram(ctx context.Context, log io.Writer, name, version string) (string, error) {
	return InstallProgramOfCondaPackage(ctx, log, name, name, version)
}

// InstallProgramOfCondaPackage installs a conda-forge package, and returns the path of one of its
// programs.
func InstallProgramOfCondaPackage(ctx context.Context, log io.Writer, programName, name, version string) (string, error) {
	cache, err := cacheDir()
	if err != nil {
		return "", err
	}

	dir := filepath.Join(cache, name+"-"+version)
	program := filepath.Join(dir, "bin", programName)
	return program, installOnce(ctx, func() bool { return exists(program) }, func() error {
		logInstalling(log, "%s %s (conda-forge)", name, version)
		return installFromConda(ctx, dir, name+"="+version)
	})
}

// installFromConda installs conda-forge packages into dir+".conda", and then makes dir a symlink to
// that directory. A rename would not work, because the installed files embed their path.
func installFromConda(ctx context.Context, dir, name string, others ...string) error {
	if !isOnPath("micromamba") {
		return fmt.Errorf("%s comes from conda-forge, and this machine has no micromamba: see https://mamba.readthedocs.io", name)
	}

	prefix := dir + ".conda"
	if err := os.RemoveAll(prefix); err != nil {
		return fmt.Errorf("removing what was left of another attempt: %w", err)
	}

	line := []string{
		"micromamba", "create", "--yes", "--quiet", "--no-rc", "--prefix", prefix, "--override-channels", "--channel", "conda-forge", name,
	}
	if err := runProgram(ctx, "", append(line, others...)...); err != nil {
		return err
	}

	if err := makeWorldReadable(ctx, prefix); err != nil {
		return err
	}
	if err := os.Symlink(prefix, dir); err != nil {
		return fmt.Errorf("marking %s as complete: %w", name, err)
	}
	return nil
}
