package devstack

import (
	"context"
	"io"
	"path/filepath"
)

// InstallCondaProgram installs a conda-forge package, and returns the path of its program with the
// same name.
func InstallCondaProgram(ctx context.Context, log io.Writer, name, version string) (string, error) {
	cache, err := cacheDir()
	if err != nil {
		return "", err
	}
	dir := filepath.Join(cache, name+"-"+version)
	program := filepath.Join(dir, "bin", name)
	return program, installOnce(ctx, func() bool { return exists(program) }, func() error {
		logInstalling(log, "%s %s (conda-forge)", name, version)
		return installFromConda(ctx, dir, name+"="+version)
	})
}
