package devstack

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// A cached installation of MySQL or MariaDB has two directories. mysqlTree holds the unpacked
// packages, and mysqlData is a data directory that each new server copies. Creating a data
// directory takes seconds, whereas a copy takes a few hundredths of a second.
const (
	mysqlTree = "root"
	mysqlData = "data"
)

// dir returns the directory of an installation.
func (f mysqlFlavour) dir() (string, error) {
	cache, err := cacheDir()
	return filepath.Join(cache, f.dirName), err
}

func (f mysqlFlavour) installed() bool {
	dir, err := f.dir()
	return err == nil && exists(dir)
}

// install downloads the server.
func (f mysqlFlavour) install(ctx context.Context, log io.Writer) error {
	dir, err := f.dir()
	if err != nil {
		return err
	}

	logInstalling(log, "%s into %s", f.label, dir)
	return createDirAtomically(dir, func(work, staged string) error {
		tree := unpackedPackageDir{filepath.Join(staged, mysqlTree)}
		if err := f.download(ctx, work, tree, dir+"-programs"); err != nil {
			return err
		}
		if err := f.create(ctx, tree, filepath.Join(staged, mysqlData), nil); err != nil {
			return fmt.Errorf("creating a data folder: %w", err)
		}
		return nil
	})
}

// download fills tree. Packages from conda-forge cannot be moved, so they go to prefix, and tree
// links to them.
func (f mysqlFlavour) download(ctx context.Context, work string, tree unpackedPackageDir, prefix string) error {
	switch {
	case f.packages.release == "":
		return fmt.Errorf("%s: got %q, want 10.11 or 11.8", mariadbVersionVariable, os.Getenv(mariadbVersionVariable))
	case f.conda == "":
		return f.packages.unpack(ctx, work, tree.root)
	case !exists(prefix):
		if err := installFromConda(ctx, prefix, "mysql-server="+f.conda, "mysql-client="+f.conda); err != nil {
			return err
		}
	}

	if err := errors.Join(os.MkdirAll(tree.root, 0o755), os.Symlink(prefix, tree.filePath("usr"))); err != nil {
		return fmt.Errorf("linking to the programs: %w", err)
	}
	return nil
}

// createMySQLDataDir initializes a MySQL data directory. That takes two seconds, mostly to create
// the mysql and sys schemas.
func createMySQLDataDir(ctx context.Context, tree unpackedPackageDir, data string, settings []string) error {
	// A small redo log keeps the directory cheap to copy for every server.
	args := append(mysqldDirectoryArgs(tree, data, "--no-defaults"),
		"--initialize-insecure", "--innodb-redo-log-capacity=8M", "--auto-generate-certs=OFF", "--mysqlx=OFF")
	line, err := tree.command("mysqld", append(args, settings...)...)
	if err != nil {
		return err
	}
	if err := runProgram(ctx, filepath.Dir(data), line...); err != nil {
		return err
	}

	// Remove auto.cnf, which holds the server's UUID. Every server that starts from a copy of this
	// directory then generates a UUID of its own.
	if err := os.Remove(filepath.Join(data, "auto.cnf")); err != nil {
		return fmt.Errorf("removing the server's identity: %w", err)
	}
	return nil
}

// createMariaDBDataDir creates a MariaDB data directory, without a test database or anonymous
// users. It replaces mariadb-install-db, which does not find its programs in unpacked, uninstalled
// packages.
func createMariaDBDataDir(ctx context.Context, tree unpackedPackageDir, data string, settings []string) error {
	if err := os.Mkdir(data, 0o700); err != nil {
		return fmt.Errorf("creating the data folder: %w", err)
	}

	sql := []io.Reader{strings.NewReader("CREATE DATABASE mysql;\nUSE mysql;\nSET @auth_root_socket = NULL;\n")}
	for _, name := range []string{
		"system_tables", "performance_tables", "system_tables_data", "add_gis_sp_bootstrap", "sys_schema",
	} {
		path, err := tree.firstGlobMatch("usr/share/m*/m*_" + name + ".sql") // mysql before version 11, then mariadb
		if err != nil {
			return err
		}

		text, err := os.Open(path)
		if err != nil {
			return fmt.Errorf("opening the system tables' definition: %w", err)
		}
		defer text.Close() //nolint:errcheck // only read from
		sql = append(sql, text)
	}

	sql = append(sql, strings.NewReader("\nDELETE FROM mysql.global_priv WHERE User = 'root' AND Host <> 'localhost';\n"))
	args := append(mysqldDirectoryArgs(tree, data, "--no-defaults"), "--bootstrap", "--innodb-log-file-size=4M", "--max-allowed-packet=8M")
	line, err := tree.command("mariadbd", append(args, settings...)...)
	if err != nil {
		return err
	}

	cmd := exec.CommandContext(ctx, line[0], line[1:]...)
	cmd.Dir = filepath.Dir(data)
	cmd.Stdin = io.MultiReader(sql...)
	return runCommand(cmd)
}
