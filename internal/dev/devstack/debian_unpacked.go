package devstack

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// unpackedPackageDir is a directory with the unpacked packages of a server, from any Debian
// release. Unpacking installs nothing into the system, so it needs no root and conflicts with no
// installed package. The directory contains its own C library, and therefore its own dynamic
// loader.
type unpackedPackageDir struct {
	root string
}

// command returns the command line for one of the unpacked programs.
func (d unpackedPackageDir) command(program string, args ...string) ([]string, error) {
	path, err := d.firstGlobMatch(filepath.Join("usr/sbin", program), filepath.Join("usr/bin", program))
	if err != nil {
		return nil, err
	}

	if d.isConda() {
		return append([]string{path}, args...), nil
	}
	loader, libs, err := d.dynamicLoader()
	if err != nil {
		return nil, err
	}
	return append([]string{loader, "--library-path", libs, path}, args...), nil
}

// isConda reports whether usr is a conda environment, whose programs use the system's loader.
func (d unpackedPackageDir) isConda() bool { return exists(d.filePath("usr/conda-meta")) }

// dynamicLoader returns the path of the unpacked dynamic loader, and its library search path.
func (d unpackedPackageDir) dynamicLoader() (path, libs string, err error) {
	if path, err = d.firstGlobMatch("usr/lib/*/ld-linux*.so.*", "lib/*/ld-linux*.so.*"); err != nil {
		return "", "", err
	}

	triplet := filepath.Base(filepath.Dir(path))
	return path, d.filePath(filepath.Join("usr/lib", triplet)) + ":" + d.filePath(filepath.Join("lib", triplet)), nil
}

// wrapPrograms replaces each program in the subdirectory bin with a script that runs it with the
// unpacked dynamic loader and libraries. The scripts refer to dir, where the tree will be moved.
// They are needed where programs start each other, or find their files by argv[0].
func (d unpackedPackageDir) wrapPrograms(bin, dir string) error {
	loader, libs, err := d.dynamicLoader()
	if err != nil {
		return err
	}

	programs := filepath.Join(filepath.Dir(bin), "programs")
	if err := errors.Join(os.Rename(d.filePath(bin), d.filePath(programs)), os.Mkdir(d.filePath(bin), 0o755)); err != nil {
		return fmt.Errorf("making room for the scripts that start the programs: %w", err)
	}

	found, err := os.ReadDir(d.filePath(programs))
	if err != nil {
		return fmt.Errorf("listing the programs: %w", err)
	}

	for _, f := range found {
		program := d.filePath(filepath.Join(programs, f.Name()))
		script := fmt.Sprintf("#!/bin/sh\nexec '%s' --library-path '%s' --argv0 \"$0\" '%s' \"$@\"\n", loader, libs, program)
		script = strings.ReplaceAll(script, d.root, dir)

		//nolint:gosec // another user runs it
		if err := os.WriteFile(d.filePath(filepath.Join(bin, f.Name())), []byte(script), 0o755); err != nil {
			return fmt.Errorf("writing the script that starts %s: %w", f.Name(), err)
		}
	}
	return nil
}

// redirectLinks makes absolute symlinks, such as those into /etc, lead to the unpacked files. dir
// is where the tree will be moved.
func (d unpackedPackageDir) redirectLinks(dir string) error {
	return filepath.WalkDir(d.root, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.Type() != fs.ModeSymlink {
			return err
		}

		target, err := os.Readlink(path)
		if err != nil || !filepath.IsAbs(target) || !exists(d.filePath(target)) {
			return err
		}
		return errors.Join(os.Remove(path), os.Symlink(filepath.Join(dir, target), path))
	})
}

// filePath returns the path of an unpacked file.
func (d unpackedPackageDir) filePath(name string) string { return filepath.Join(d.root, name) }

func (d unpackedPackageDir) firstGlobMatch(patterns ...string) (string, error) {
	for _, pattern := range patterns {
		found, err := filepath.Glob(d.filePath(pattern))
		if err != nil {
			return "", fmt.Errorf("looking for %s: %w", pattern, err)
		}
		if len(found) > 0 {
			return found[0], nil
		}
	}
	return "", fmt.Errorf("looking for %s in %s: it is not there", patterns[len(patterns)-1], d.root)
}
