package devstack

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// debianPackages lists the Debian packages to unpack into one directory.
type debianPackages struct {
	release  string   // the code name of a Debian release
	withDeps []string // packages to unpack with their dependencies
	// packages to unpack without their dependencies, because only a few of their files are used
	withoutDeps []string
	// a source package whose binary packages may come from Debian's experimental; release is sid then
	experimental string
}

// unpack downloads the packages and unpacks them into root. apt keeps its files in work, so the
// system's apt state does not change.
func (p debianPackages) unpack(ctx context.Context, work, root string) error {
	apt, err := newPrivateApt(ctx, work, p)
	if err != nil {
		return err
	}
	if err := apt.run(ctx, "update"); err != nil {
		return err
	}

	if len(p.withDeps) > 0 {
		install := []string{"-y", "--download-only", "--no-install-recommends", "install"}
		if err := apt.run(ctx, append(install, p.withDeps...)...); err != nil {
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

// aptSources returns the content of sources.list.
func (p debianPackages) aptSources(mirror string) string {
	start := "deb "
	// This keyring also has the signing keys of older Debian releases.
	if keys := "/usr/share/keyrings/debian-archive-keyring.gpg"; exists(keys) {
		start += "[signed-by=" + keys + "] "
	}

	sources := start + mirror + " " + p.release + " main\n"
	if p.experimental != "" {
		sources += start + mirror + " experimental main\n"
	}
	return sources
}

// aptPreferences returns the content of apt's preferences file. Without it, apt takes a dependency
// from the release even if that version is too old for the experimental package.
func (p debianPackages) aptPreferences() string {
	if p.experimental == "" {
		return ""
	}
	return "Package: src:" + p.experimental + "\nPin: version *\nPin-Priority: 990\n"
}

// privateApt runs apt with its own lists, cache and state.
type privateApt struct {
	archives string
	options  []string
}

func newPrivateApt(ctx context.Context, dir string, packages debianPackages) (*privateApt, error) {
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

	sources := filepath.Join(dir, "sources.list")
	preferences := filepath.Join(dir, "preferences")
	status := filepath.Join(dir, "status")
	err = errors.Join(
		os.WriteFile(sources, []byte(packages.aptSources(mirror)), 0o644),
		os.WriteFile(preferences, []byte(packages.aptPreferences()), 0o644),
		os.WriteFile(status, nil, 0o644),
	)
	if err != nil {
		return nil, fmt.Errorf("configuring apt: %w", err)
	}

	for _, option := range []string{
		"Dir::Etc::SourceList=" + sources,
		"Dir::Etc::SourceParts=/dev/null",
		"Dir::Etc::Preferences=" + preferences,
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
	return runProgram(ctx, a.archives, slices.Concat([]string{"apt-get", "-q"}, a.options, args)...)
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
