package devstack

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
)

// packagesDir returns the cache directory for a package list. The name includes a hash of the list,
// so a changed list gets a new directory.
func packagesDir(name string, list []byte) (string, error) {
	cache, err := cacheDir()
	if err != nil {
		return "", err
	}
	return filepath.Join(cache, fmt.Sprintf("%s-%x", name, sha256.Sum256(list))[:len(name)+9]), nil
}

// InstallPythonPackages installs the packages of a requirements.txt, which must also list all of
// their dependencies, into a virtual environment. It returns the path of that environment's Python.
// name is the prefix of the environment's directory in the cache.
func InstallPythonPackages(ctx context.Context, log io.Writer, name string, requirements []byte) (python string, err error) {
	dir, err := packagesDir(name, requirements)
	if err != nil {
		return "", err
	}

	err = installOnce(ctx, func() bool { return pythonPackagesInstalled(dir) }, func() error {
		return pipInstallInVirtualEnv(ctx, log, dir, requirements)
	})
	return filepath.Join(dir, "bin", "python"), err
}

// InstallNodePackages installs the packages of a package-lock.json, and returns the directory that
// contains node_modules.
func InstallNodePackages(ctx context.Context, log io.Writer, name string, manifest, lock []byte) (dir string, err error) {
	if dir, err = packagesDir(name, slices.Concat(manifest, lock)); err != nil {
		return "", err
	}

	return dir, installOnce(ctx, func() bool { return exists(dir) }, func() error {
		return npmInstall(ctx, log, dir, manifest, lock)
	})
}

// installedRequirementsFile is the file with the list of installed packages. It is written last, so
// it marks a complete installation.
const installedRequirementsFile = "requirements.txt"

func pythonPackagesInstalled(dir string) bool {
	// bin/python is a symlink to the system's Python, which may have been replaced since.
	return exists(filepath.Join(dir, installedRequirementsFile)) && exists(filepath.Join(dir, "bin", "python"))
}

// pipInstallInVirtualEnv installs packages directly into dir. The installed files embed that path,
// so the directory cannot be built elsewhere and then renamed.
func pipInstallInVirtualEnv(ctx context.Context, log io.Writer, dir string, requirements []byte) error {
	logInstalling(log, "packages of Python into %s", dir)
	if err := createVirtualEnv(ctx, dir); err != nil {
		return err
	}

	wanted := filepath.Join(dir, "wanted.txt")
	if err := os.WriteFile(wanted, requirements, 0o644); err != nil {
		return fmt.Errorf("writing the list of packages: %w", err)
	}

	if err := runProgram(ctx, "", filepath.Join(dir, "bin", "python"), "-m", "pip", "install",
		"-q", "--disable-pip-version-check", "--no-deps", "--only-binary", ":all:", "-r", wanted); err != nil {
		return err
	}

	if err := os.Rename(wanted, filepath.Join(dir, installedRequirementsFile)); err != nil {
		return fmt.Errorf("marking the packages as complete: %w", err)
	}
	return nil
}

// createVirtualEnv replaces dir with a new Python virtual environment, without system packages.
func createVirtualEnv(ctx context.Context, dir string) error {
	if err := os.RemoveAll(dir); err != nil {
		return fmt.Errorf("removing what was left of another attempt: %w", err)
	}
	return runProgram(ctx, "", "python3", "-m", "venv", dir)
}

func npmInstall(ctx context.Context, log io.Writer, dir string, manifest, lock []byte) error {
	logInstalling(log, "packages of Node into %s", dir)
	return createDirAtomically(dir, func(_, staged string) error {
		if err := os.Mkdir(staged, 0o755); err != nil {
			return fmt.Errorf("creating a folder for the packages: %w", err)
		}

		for name, text := range map[string][]byte{"package.json": manifest, "package-lock.json": lock} {
			if err := os.WriteFile(filepath.Join(staged, name), text, 0o644); err != nil {
				return fmt.Errorf("writing the list of packages: %w", err)
			}
		}

		return runProgram(ctx, staged, "npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund")
	})
}
