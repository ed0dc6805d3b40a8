package devstack

import (
	"context"
	"path/filepath"
)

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

	m := &MySQL{
		serverInstance: &serverInstance{name: f.name, dir: dir},
		flavour:        f,
		tree:           unpackedPackageDir{filepath.Join(installed, mysqlTree)},
	}
	if err := m.initDataDir(ctx); err != nil {
		return MySQLDaemon{}, err
	}

	line, err := m.commandLine()
	return MySQLDaemon{Line: line, BinDir: m.tree.filePath("usr/bin"), Galera: m.galeraSettings()["wsrep_provider"]}, err
}
