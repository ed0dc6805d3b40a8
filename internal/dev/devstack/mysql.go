package devstack

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// MySQLConfig holds the settings of a MySQL or MariaDB.
type MySQLConfig struct {
	// Dir is a permanent directory whose data a new server reuses, or "" for a temporary one that
	// Close removes.
	Dir string
	// Settings are written to my.cnf; their names use underscores. They override the defaults: a
	// row-based binlog with GTIDs, FULL metadata and FULL images, UTC, and no fsync, so that
	// commits are lost only if the machine itself crashes. "skip_log_bin": "1" disables the binlog,
	// and "wsrep_on": "ON" makes MariaDB the only node of a Galera cluster.
	Settings map[string]string

	Password string   // root's password; "" for none
	TLS      []string // the names in the server's certificate; nil means no TLS
}

// MySQL is a MySQL or MariaDB server. Its methods are safe for concurrent use, so
// that a test can kill the server while other code uses it.
type MySQL struct {
	*serverInstance

	cfg     MySQLConfig
	flavour mysqlFlavour
	tree    unpackedPackageDir
	port    int
}

// StartMySQL starts a MySQL and returns once it accepts connections. ctx limits only
// the start; the server then runs until Close.
func StartMySQL(ctx context.Context, cfg MySQLConfig) (*MySQL, error) {
	return startMySQL(ctx, flavourMySQL(), cfg)
}

// StartMariaDB is like StartMySQL, but starts a MariaDB server.
func StartMariaDB(ctx context.Context, cfg MySQLConfig) (*MySQL, error) {
	return startMySQL(ctx, flavourMariaDB(), cfg)
}

func startMySQL(ctx context.Context, f mysqlFlavour, cfg MySQLConfig) (*MySQL, error) {
	m, err := newMySQL(ctx, f, cfg)
	if err != nil {
		return nil, err
	}

	if err := m.initDataDirAndStart(ctx); err != nil {
		return nil, errors.Join(err, m.Close())
	}
	return m, nil
}

func newMySQL(ctx context.Context, f mysqlFlavour, cfg MySQLConfig) (*MySQL, error) {
	if !f.installed() {
		return nil, fmt.Errorf("this machine has no %s: devstack.Install was not called", f.name)
	}
	dir, err := f.dir()
	if err != nil {
		return nil, err
	}

	inst, err := newServerInstance(ctx, f.name, cfg.Dir, "KILL") // the redo log makes SIGKILL safe
	if err != nil {
		return nil, err
	}
	return &MySQL{
		serverInstance: inst,
		cfg:            cfg,
		flavour:        f,
		tree:           unpackedPackageDir{filepath.Join(dir, mysqlTree)},
	}, nil
}

// initDataDirAndStart creates the data directory if it is missing, and starts the server on a free
// port.
func (m *MySQL) initDataDirAndStart(ctx context.Context) error {
	if exists(m.dataDir()) {
		return m.startOnFreePort(ctx)
	}

	if err := m.initDataDir(ctx); err != nil {
		return err
	}
	if m.cfg.TLS != nil {
		if err := m.configureTLS(); err != nil {
			return err
		}
	}

	if err := m.startOnFreePort(ctx); err != nil {
		return err
	}
	return m.setPassword(ctx)
}

func (m *MySQL) startOnFreePort(ctx context.Context) error {
	return startWithFreePort(ctx, func(port int) error {
		m.port = port
		return m.Start(ctx)
	})
}

// initDataDir copies the data directory that was prepared at installation. If the settings change
// the on-disk layout, it initializes a new one instead.
func (m *MySQL) initDataDir(ctx context.Context) error {
	var layout []string
	for _, name := range []string{"lower_case_table_names", "innodb_page_size", "innodb_data_file_path", "innodb_undo_tablespaces"} {
		if value, ok := m.cfg.Settings[name]; ok {
			layout = append(layout, "--"+name+"="+value)
		}
	}

	if layout != nil {
		if err := m.flavour.create(ctx, m.tree, m.dataDir(), layout); err != nil {
			return fmt.Errorf("creating the data folder of %s: %w", m.name, err)
		}
		return nil
	}

	ready := filepath.Join(filepath.Dir(m.tree.root), mysqlData)
	if err := runProgram(ctx, m.dir, "cp", "-a", "--sparse=always", ready, m.dataDir()); err != nil {
		return fmt.Errorf("creating the data folder of %s: %w", m.name, err)
	}
	return nil
}

// configure writes my.cnf.
func (m *MySQL) configure() error {
	settings := map[string]string{
		"bind_address": "127.0.0.1",
		"port":         strconv.Itoa(m.port),
		"server_id":    strconv.Itoa(m.port), // unique on this machine
		// relative to the data directory, because the path of a socket must be short
		"socket":   "mysqld.sock",
		"pid_file": "mysqld.pid",
		// Do not share a tmpdir: at startup, MariaDB deletes other servers' temporary tables in it.
		"tmpdir": m.dir,

		"log_bin":             "binlog",
		"binlog_format":       "ROW",
		"binlog_row_image":    "FULL",
		"binlog_row_metadata": "FULL",
		"sync_binlog":         "0",
		// with 0, killing the server would lose InnoDB commits that are already in the binlog
		"innodb_flush_log_at_trx_commit": "2",

		"character_set_server": "utf8mb4",
		"default_time_zone":    "+00:00",
		"secure_file_priv":     "",
		"relay_log":            "relay",
		// If a replica is killed, its relay log may end in the middle of an event.
		"relay_log_recovery": "ON",
		// All tests of a package share the server, and tests that kill their clients leave
		// connections behind.
		"max_connections": "400",
	}

	maps.Copy(settings, m.flavour.settings)
	maps.Copy(settings, m.tlsSettings())
	dropOptionalMySQLSettings(settings)

	m.mu.Lock()
	if m.cfg.Settings["wsrep_on"] != "" {
		maps.Copy(settings, m.galeraSettings())
	}
	maps.Copy(settings, m.cfg.Settings)
	m.mu.Unlock()

	var conf strings.Builder
	conf.WriteString("[mysqld]\n")
	quote := strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`)
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		fmt.Fprintf(&conf, "%s = \"%s\"\n", name, quote.Replace(settings[name]))
	}
	return m.writePrivateFile("my.cnf", conf.String())
}

// galeraSettings returns the settings for a cluster with this server as its only node. Its port is
// random, so no other node can join.
func (m *MySQL) galeraSettings() map[string]string {
	return map[string]string{
		"wsrep_provider":         m.tree.filePath("usr/lib/galera/libgalera_smm.so"),
		"wsrep_provider_options": "gmcast.listen_addr=tcp://127.0.0.1:0",
		"wsrep_cluster_address":  "gcomm://",
		"wsrep_node_address":     "127.0.0.1",
	}
}

// writePrivateFile writes a file that only the server may read.
func (m *MySQL) writePrivateFile(name, text string) error {
	if err := os.WriteFile(m.filePath(name), []byte(text), 0o600); err != nil {
		return fmt.Errorf("configuring %s: %w", m.name, err)
	}
	return nil
}

func (m *MySQL) filePath(name string) string { return filepath.Join(m.dir, name) }

func (m *MySQL) dataDir() string { return m.filePath("data") }

// Flavour returns "mysql" or "mariadb", as go-mysql names them.
func (m *MySQL) Flavour() string { return m.flavour.key }

// Addr returns the server's address, 127.0.0.1:port; it stays the same after a restart.
func (m *MySQL) Addr() string { return loopbackHostPort(m.port) }

// URL returns the URL for connecting to a database ("" for none) as root. It includes the password,
// if there is one.
func (m *MySQL) URL(database string) string {
	return databaseURL("mysql", "root", m.cfg.Password, m.Addr(), database)
}

// Start starts the server again after Stop or Kill, on the same port and directory.
func (m *MySQL) Start(ctx context.Context) error {
	if err := m.configure(); err != nil {
		return err
	}

	line, err := m.commandLine()
	if err != nil {
		return err
	}

	proc, err := m.startProcess(command{line: line})
	if err != nil {
		return err
	}
	return proc.awaitReady(ctx, func(context.Context) bool { return m.isReady() })
}

func (m *MySQL) commandLine() ([]string, error) {
	return m.tree.command(m.flavour.daemon, mysqldDirectoryArgs(m.tree, m.dataDir(), "--defaults-file="+m.filePath("my.cnf"))...)
}

// isReady reports whether the server executes statements. It reads the server's log, because a test
// connection could reach another process that has taken the port. A Galera node must also have
// logged that it joined the cluster; until then, it answers with error 1047.
func (m *MySQL) isReady() bool {
	m.mu.Lock()
	galera := m.cfg.Settings["wsrep_on"] == "ON"
	m.mu.Unlock()

	log := m.Log()
	return strings.Contains(log, ": ready for connections") && (!galera || strings.Contains(log, "Synchronized with group"))
}

// Stop shuts the server down cleanly and keeps its directory.
func (m *MySQL) Stop() error { return m.stopProcess(syscall.SIGTERM) }

// Restart stops the server cleanly and starts it on the same port.
func (m *MySQL) Restart(ctx context.Context) error {
	if err := m.Stop(); err != nil {
		return err
	}
	return m.Start(ctx)
}

// Kill ends the server with SIGKILL. Committed transactions survive.
func (m *MySQL) Kill() error { return m.stopProcess(syscall.SIGKILL) }

// Close kills the server and removes its directory, if that is temporary.
func (m *MySQL) Close() error { return m.close(syscall.SIGKILL) }
