package devstack

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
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
func (t unpackedPackageDir) command(program string, args ...string) ([]string, error) {
	path, err := t.firstGlobMatch(filepath.Join("usr/sbin", program), filepath.Join("usr/bin", program))
	if err != nil {
		return nil, err
	}

	if t.isConda() {
		return append([]string{path}, args...), nil
	}
	loader, libs, err := t.dynamicLoader()
	if err != nil {
		return nil, err
	}
	return append([]string{loader, "--library-path", libs, path}, args...), nil
}

// isConda reports whether usr is a conda environment, whose programs use the system's loader.
func (t unpackedPackageDir) isConda() bool { return exists(t.filePath("usr/conda-meta")) }

// dynamicLoader returns the path of the unpacked dynamic loader, and its library search path.
func (t unpackedPackageDir) dynamicLoader() (path, libs string, err error) {
	if path, err = t.firstGlobMatch("usr/lib/*/ld-linux*.so.*", "lib/*/ld-linux*.so.*"); err != nil {
		return "", "", err
	}

	triplet := filepath.Base(filepath.Dir(path))
	return path, t.filePath(filepath.Join("usr/lib", triplet)) + ":" + t.filePath(filepath.Join("lib", triplet)), nil
}

// wrapPrograms replaces each program in the subdirectory bin with a script that runs it with the
// unpacked dynamic loader and libraries. The scripts refer to dir, where the tree will be moved.
// They are needed where programs start each other, or find their files by argv[0].
func (t unpackedPackageDir) wrapPrograms(bin, dir string) error {
	loader, libs, err := t.dynamicLoader()
	if err != nil {
		return err
	}

	programs := filepath.Join(filepath.Dir(bin), "programs")
	if err := errors.Join(os.Rename(t.filePath(bin), t.filePath(programs)), os.Mkdir(t.filePath(bin), 0o755)); err != nil {
		return fmt.Errorf("making room for the scripts that start the programs: %w", err)
	}

	found, err := os.ReadDir(t.filePath(programs))
	if err != nil {
		return fmt.Errorf("listing the programs: %w", err)
	}

	for _, f := range found {
		program := t.filePath(filepath.Join(programs, f.Name()))
		script := fmt.Sprintf("#!/bin/sh\nexec '%s' --library-path '%s' --argv0 \"$0\" '%s' \"$@\"\n", loader, libs, program)
		script = strings.ReplaceAll(script, t.root, dir)

		//nolint:gosec // another user runs it
		if err := os.WriteFile(t.filePath(filepath.Join(bin, f.Name())), []byte(script), 0o755); err != nil {
			return fmt.Errorf("writing the script that starts %s: %w", f.Name(), err)
		}
	}
	return nil
}

// filePath returns the path of an unpacked file.
func (t unpackedPackageDir) filePath(name string) string { return filepath.Join(t.root, name) }

func (t unpackedPackageDir) firstGlobMatch(patterns ...string) (string, error) {
	for _, pattern := range patterns {
		found, err := filepath.Glob(t.filePath(pattern))
		if err != nil {
			return "", fmt.Errorf("looking for %s: %w", pattern, err)
		}
		if len(found) > 0 {
			return found[0], nil
		}
	}
	return "", fmt.Errorf("looking for %s in %s: it is not there", patterns[len(patterns)-1], t.root)
}

// debianPackages lists the Debian packages to unpack into one directory.
type debianPackages struct {
	release  string   // the code name of a Debian release
	withDeps []string // packages to unpack with their dependencies
	// packages to unpack without their dependencies, because only a few of their files are used
	withoutDeps []string
}

// unpack downloads the packages and unpacks them into root. apt keeps its files in work, so the
// system's apt state does not change.
func (p debianPackages) unpack(ctx context.Context, work, root string) error {
	apt, err := newPrivateApt(ctx, work, p.release)
	if err != nil {
		return err
	}
	if err := apt.run(ctx, "update"); err != nil {
		return err
	}

	if len(p.withDeps) > 0 {
		if err := apt.run(ctx, append([]string{"-y", "--download-only", "--no-install-recommends", "install"}, p.withDeps...)...); err != nil {
			return err
		}
	}
	if len(p.withoutDeps) > 0 {
		if err := apt.run(ctx, append([]string{"download"}, p.withoutDeps...)...); err != nil {
			return err
		}
	}

	archives, err := filepath.Glob(filepath.Join(apt.archives, "*.deb"))
	if err != nil {
		return fmt.Errorf("looking for what was downloaded: %w", err)
	}
	if err := os.MkdirAll(root, 0o755); err != nil {
		return fmt.Errorf("creating a folder for the packages: %w", err)
	}

	for _, deb := range archives {
		if strings.Contains(filepath.Base(deb), "perl") {
			continue // 65 MB, only for scripts that are not used here
		}
		if err := runProgram(ctx, work, "dpkg", "-x", deb, root); err != nil {
			return err
		}
	}
	return nil
}

// privateApt runs apt with its own lists, cache and state.
type privateApt struct {
	archives string
	options  []string
}

func newPrivateApt(ctx context.Context, dir, release string) (*privateApt, error) {
	for _, program := range []string{"apt-get", "dpkg"} {
		if !isOnPath(program) {
			return nil, fmt.Errorf("this machine has no %s, and is no Debian", program)
		}
	}

	mirror, err := debianMirror(ctx)
	if err != nil {
		return nil, err
	}

	a := &privateApt{archives: filepath.Join(dir, "cache/archives")}
	for _, path := range []string{filepath.Join(a.archives, "partial"), filepath.Join(dir, "lists/partial")} {
		if err := os.MkdirAll(path, 0o755); err != nil {
			return nil, fmt.Errorf("creating apt's folders: %w", err)
		}
	}

	source := "deb "
	// This keyring also has the signing keys of older Debian releases.
	if keys := "/usr/share/keyrings/debian-archive-keyring.gpg"; exists(keys) {
		source += "[signed-by=" + keys + "] "
	}
	source += mirror + " " + release + " main\n"

	sources := filepath.Join(dir, "sources.list")
	status := filepath.Join(dir, "status")
	err = errors.Join(os.WriteFile(sources, []byte(source), 0o644), os.WriteFile(status, nil, 0o644))
	if err != nil {
		return nil, fmt.Errorf("configuring apt: %w", err)
	}

	for _, option := range []string{
		"Dir::Etc::SourceList=" + sources,
		"Dir::Etc::SourceParts=/dev/null",
		"Dir::State=" + dir,
		"Dir::State::Lists=" + filepath.Join(dir, "lists"),
		"Dir::State::Status=" + status,
		"Dir::Cache=" + filepath.Join(dir, "cache"),
		"Dir::Cache::Archives=" + a.archives,
		"APT::Sandbox::User=root",
		"Acquire::Languages=none",
	} {
		a.options = append(a.options, "-o", option)
	}
	return a, nil
}

func (a *privateApt) run(ctx context.Context, args ...string) error {
	return runProgram(ctx, a.archives, append(append([]string{"apt-get", "-q"}, a.options...), args...)...)
}

// debianMirror returns the Debian mirror that this machine's apt uses. No other mirror is known to
// be reachable.
func debianMirror(ctx context.Context) (string, error) {
	cmd := exec.CommandContext(ctx, "apt-get", "indextargets", "--format", "$(REPO_URI) $(RELEASE) $(COMPONENT)", "Created-By: Packages")
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("asking apt for its mirror: %w", err)
	}

	ours, err := debianCodename()
	if err != nil {
		return "", err
	}

	releases := []string{ours, "stable", "oldstable", "testing", "unstable", "sid"}
	for line := range strings.Lines(string(out)) {
		fields := strings.Fields(line)
		if len(fields) == 3 && fields[2] == "main" && slices.Contains(releases, fields[1]) {
			return fields[0], nil
		}
	}
	return "", fmt.Errorf("apt's sources name no mirror of Debian %s", ours)
}

// debianCodename returns the code name of the machine's Debian release.
func debianCodename() (string, error) {
	const file = "/etc/os-release"
	text, err := os.ReadFile(file)
	if err != nil {
		return "", fmt.Errorf("finding out which system this is: %w", err)
	}

	var id, name string
	for line := range strings.Lines(string(text)) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		value = strings.Trim(value, `"`)
		switch key {
		case "ID":
			id = value
		case "VERSION_CODENAME":
			name = value
		}
	}

	if id != "debian" {
		return "", fmt.Errorf("this machine is no Debian: %s says ID=%s", file, id)
	}
	return name, nil
}

// InstallDebianProgram unpacks a package of this machine's Debian release into the cache directory,
// so that no service is set up. It returns the command line of one of the package's programs.
func InstallDebianProgram(ctx context.Context, log io.Writer, name, program string) ([]string, error) {
	cache, err := cacheDir()
	if err != nil {
		return nil, err
	}
	release, err := debianCodename()
	if err != nil {
		return nil, err
	}

	tree := unpackedPackageDir{filepath.Join(cache, name+"-"+release)}
	err = installOnce(ctx, func() bool { return exists(tree.root) }, func() error {
		logInstalling(log, "%s (apt-get) into %s", name, tree.root)
		return createDirAtomically(tree.root, func(work, staged string) error {
			return debianPackages{release: release, withDeps: []string{name}}.unpack(ctx, work, staged)
		})
	})
	if err != nil {
		return nil, fmt.Errorf("installing %s: %w", name, err)
	}

	return tree.command(program)
}

// redirectLinks makes absolute symlinks, such as those into /etc, lead to the unpacked files. dir
// is where the tree will be moved.
func (t unpackedPackageDir) redirectLinks(dir string) error {
	return filepath.WalkDir(t.root, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.Type() != fs.ModeSymlink {
			return err
		}

		target, err := os.Readlink(path)
		if err != nil || !filepath.IsAbs(target) || !exists(t.filePath(target)) {
			return err
		}
		return errors.Join(os.Remove(path), os.Symlink(filepath.Join(dir, target), path))
	})
}
