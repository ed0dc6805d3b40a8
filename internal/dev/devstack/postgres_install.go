package devstack

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
)

// systemPostgresBinDir finds the server's programs: those of the newest version from Debian,
// else those on the PATH.
func systemPostgresBinDir() (string, error) {
	found, err := filepath.Glob("/usr/lib/postgresql/*/bin/postgres")
	if err != nil {
		return "", fmt.Errorf("looking for PostgreSQL: %w", err)
	}

	var newest string
	var version int
	for _, path := range found {
		dir := filepath.Dir(path)
		if v, err := strconv.Atoi(filepath.Base(filepath.Dir(dir))); err == nil && v > version {
			newest = dir
			version = v
		}
	}
	if newest != "" {
		return newest, nil
	}

	path, err := exec.LookPath("initdb")
	if err != nil {
		return "", errors.New("this machine has no PostgreSQL server: install Debian's package postgresql, or put its programs on the PATH")
	}
	return filepath.Dir(path), nil
}

func isPostgresInstalled() bool {
	_, err := systemPostgresBinDir()
	return err == nil
}

// installPostgres installs Debian's newest Postgres version. By default, the package starts an
// unneeded server on port 5432, so installPostgres writes a config file that disables that.
func installPostgres(ctx context.Context, log io.Writer) error {
	const dir = "/etc/postgresql-common/createcluster.d"
	const file = dir + "/kafkasync.conf"

	if err := aptInstall(ctx, log, "postgresql-common"); err != nil {
		return err
	}

	if os.Geteuid() != 0 {
		return aptInstall(ctx, log, "postgresql")
	}

	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("asking for no server of its own: %w", err)
	}
	if err := os.WriteFile(file, []byte("create_main_cluster = false\n"), 0o644); err != nil {
		return fmt.Errorf("asking for no server of its own: %w", err)
	}

	err := aptInstall(ctx, log, "postgresql")
	return errors.Join(err, os.Remove(file)) // later installations behave as usual
}

// postgresToolPackages returns Debian's packages of pg_partman and pg_repack for the system's server.
func postgresToolPackages() ([]string, error) {
	bin, err := systemPostgresBinDir()
	if err != nil {
		return nil, err
	}

	server := "postgresql-" + filepath.Base(filepath.Dir(bin))
	return []string{server + "-partman", server + "-repack"}, nil
}

func postgresToolsInstalled() bool {
	packages, err := postgresToolPackages()
	return err == nil && debianPackagesInstalled(packages)
}

func installPostgresTools(ctx context.Context, log io.Writer) error {
	packages, err := postgresToolPackages()
	if err != nil {
		return err
	}
	return aptInstall(ctx, log, packages...)
}

// postgresUserIfRoot returns the credentials of the user postgres if this process runs as root,
// because Postgres refuses to run as root. Otherwise it returns nil.
func postgresUserIfRoot() (*syscall.Credential, error) {
	if os.Geteuid() != 0 {
		return nil, nil //nolint:nilnil // nil: the user of this process
	}

	u, err := user.Lookup("postgres")
	if err != nil {
		return nil, fmt.Errorf("Postgres refuses to run as root: %w", err)
	}

	uid, err := strconv.ParseUint(u.Uid, 10, 32)
	if err != nil {
		return nil, fmt.Errorf("reading the id of user postgres: %w", err)
	}
	gid, err := strconv.ParseUint(u.Gid, 10, 32)
	if err != nil {
		return nil, fmt.Errorf("reading the group of user postgres: %w", err)
	}
	return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}, nil
}

// PostgresComponent returns the name to pass to Install for a Postgres version. The versions "14"
// to "19" are unpacked into the cache directory. "" selects the default, ComponentPostgres.
func PostgresComponent(version string) Component {
	if version == "" {
		return ComponentPostgres
	}
	return ComponentPostgres + "-" + Component(version)
}

// PostgresWithTimescale is the version of a server that has the extension timescaledb.
const PostgresWithTimescale = "timescaledb"

// postgresRelease says where a version of PostgreSQL comes from: from Debian or from conda-forge.
type postgresRelease struct {
	version string
	conda   []string // the packages of conda-forge

	debian debianPackages
	major  string // names the directory of Debian's programs
}

func postgresReleases() []postgresRelease {
	fromDebian := func(release, major string) postgresRelease {
		packages := debianPackages{release: release, withDeps: []string{"postgresql-" + major}}
		return postgresRelease{version: major, major: major, debian: packages}
	}

	newest := fromDebian("sid", "19")
	newest.debian.experimental = "postgresql-19"

	timescale := fromDebian("sid", "18")
	timescale.version = PostgresWithTimescale
	timescale.debian.withDeps = []string{"postgresql-18-timescaledb"}

	return []postgresRelease{
		{version: "14", conda: []string{"postgresql=14"}},
		fromDebian("bookworm", "15"),
		{version: "16", conda: []string{"postgresql=16"}},
		fromDebian("trixie", "17"),
		fromDebian("sid", "18"),
		newest,
		timescale,
		{version: PostgresWithVectors, conda: []string{"pgvector", "postgresql"}},
	}
}

// dir returns the directory of an installed release.
func (r postgresRelease) dir() (string, error) {
	cache, err := publicCacheDir()
	return filepath.Join(cache, "postgresql-"+r.version), err
}

// relativeBinDir returns the directory of the programs, relative to r.dir().
func (r postgresRelease) relativeBinDir() string {
	if r.conda != nil {
		return "bin"
	}
	return filepath.Join("usr/lib/postgresql", r.major, "bin")
}

func (r postgresRelease) isInstalled() bool {
	dir, err := r.dir()
	if err == nil {
		_, err = postgresUserIfRoot()
	}
	return err == nil && exists(dir)
}

// PostgresBinDir returns the bin directory of an installed Postgres version. An empty version
// selects the system's own Postgres installation.
func PostgresBinDir(version string) (string, error) {
	if version == "" {
		return systemPostgresBinDir()
	}

	all := postgresReleases()
	i := slices.IndexFunc(all, func(r postgresRelease) bool { return r.version == version })
	if i < 0 {
		return "", fmt.Errorf("PostgreSQL %s is not known here, want 14 to 19", version)
	}

	r := all[i]
	dir, err := r.dir()
	if err != nil {
		return "", err
	}
	if !exists(dir) {
		return "", fmt.Errorf("PostgreSQL %s is not on this machine: devstack.Install was not called", version)
	}
	return filepath.Join(dir, r.relativeBinDir()), nil
}

// install downloads a release.
func (r postgresRelease) install(ctx context.Context, log io.Writer) error {
	var unknown user.UnknownUserError
	if _, err := postgresUserIfRoot(); errors.As(err, &unknown) {
		if err := aptInstall(ctx, log, "postgresql-common"); err != nil { // creates user postgres
			return err
		}
	}

	dir, err := r.dir()
	if err != nil {
		return err
	}
	if exists(dir) {
		return nil // only the user was missing
	}

	logInstalling(log, "PostgreSQL %s into %s", r.version, dir)
	if _, err := createPublicCacheDir(); err != nil {
		return err
	}

	if r.conda != nil {
		return installFromConda(ctx, dir, r.conda[0], r.conda[1:]...)
	}

	return createDirAtomically(dir, func(work, staged string) error {
		if err := r.debian.unpack(ctx, work, staged); err != nil {
			return err
		}
		if err := (unpackedPackageDir{staged}).wrapPrograms(r.relativeBinDir(), dir); err != nil {
			return err
		}
		return makeWorldReadable(ctx, staged)
	})
}
