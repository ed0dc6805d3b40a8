package devstack

import (
	"context"
	"fmt"
	"io"
	"path/filepath"
)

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

// MySQLDaemon is a MySQL or MariaDB that the caller configures and starts, such as a member of a
// cluster.
type MySQLDaemon struct {
	Line   []string // its command line
	BinDir string   // has the scripts of Galera's state transfer, which must be on the PATH
	Galera string   // the value for wsrep_provider
}

// PrepareMySQL creates the data directory dir/data for ComponentMySQL or ComponentMariaDB, which
// must be installed. The server will read dir/my.cnf.
func PrepareMySQL(ctx context.Context, c Component, dir string) (MySQLDaemon, error) {
	f := flavourMySQL()
	if c == ComponentMariaDB {
		f = flavourMariaDB()
	}
	installed, err := f.dir()
	if err != nil {
		return MySQLDaemon{}, err
	}
	m := &MySQL{serverInstance: &serverInstance{name: f.name, dir: dir}, flavour: f, tree: unpackedPackageDir{filepath.Join(installed, mysqlTree)}}
	if err := m.initDataDir(ctx); err != nil {
		return MySQLDaemon{}, err
	}
	line, err := m.commandLine()
	return MySQLDaemon{Line: line, BinDir: m.tree.filePath("usr/bin"), Galera: m.galeraSettings()["wsrep_provider"]}, err
}
