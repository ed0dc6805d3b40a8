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

// PostgresConfig holds the settings of a Postgres.
type PostgresConfig struct {
	// Dir is a permanent directory whose data a new server reuses, or "" for a temporary one that
	// Close removes.
	Dir string
	// Settings are written to postgresql.conf. They override the defaults of this package: logical
	// WAL, 20 slots and walsenders, and UTC.
	Settings map[string]string

	HBA      []string // lines at the beginning of pg_hba.conf
	Password string   // the superuser's password; "" for none
	Version  string   // "14" to "19", if PostgresComponent is installed; "" means Debian's
	TLS      []string // the names in the server's certificate; nil means no TLS
}

// Postgres is a PostgreSQL server. Its methods are safe for concurrent use, so that a
// test can kill the server while other code uses it.
type Postgres struct {
	*serverInstance

	cfg  PostgresConfig
	bin  string              // the directory of the server's programs, and of the clients
	user *syscall.Credential // the user that the server runs as; nil for this process's
	port int
	slot string // the slot that a standby has on its primary
}

// StartPostgres starts a server and returns once it accepts connections. ctx limits
// only the start; the server then runs until Close.
func StartPostgres(ctx context.Context, cfg PostgresConfig) (*Postgres, error) {
	bin, err := PostgresBinDir(cfg.Version)
	if err != nil {
		return nil, err
	}
	user, err := postgresUserIfRoot()
	if err != nil {
		return nil, err
	}

	// On SIGQUIT, Postgres immediately stops its children and then itself.
	inst, err := newServerInstance(ctx, "Postgres", cfg.Dir, "QUIT")
	if err != nil {
		return nil, err
	}

	p := &Postgres{serverInstance: inst, cfg: cfg, bin: bin, user: user}
	if err := p.initDataDirAndStart(ctx); err != nil {
		return nil, errors.Join(err, p.Close())
	}
	return p, nil
}

// initDataDirAndStart creates the data directory if it is missing, and starts the server on a free
// port.
func (p *Postgres) initDataDirAndStart(ctx context.Context) error {
	if err := p.initDataDirIfMissing(ctx); err != nil {
		return err
	}
	return p.startOnFreePort(ctx)
}

func (p *Postgres) startOnFreePort(ctx context.Context) error {
	return startWithFreePort(ctx, func(port int) error {
		p.port = port
		return p.Start(ctx)
	})
}

func (p *Postgres) initDataDirIfMissing(ctx context.Context) error {
	if _, err := os.Stat(p.dataFile("PG_VERSION")); err == nil {
		return nil
	}

	if err := p.chown(p.dir); err != nil {
		return err
	}
	err := p.createDataDir(ctx)
	if errors.Is(err, os.ErrPermission) && p.user != nil {
		return fmt.Errorf("creating a database cluster as user postgres, who needs access to every folder above %s: %w", p.dir, err)
	}
	if err != nil {
		return fmt.Errorf("creating a database cluster: %w", err)
	}

	if p.cfg.TLS != nil {
		if err := p.configureTLS(); err != nil {
			return err
		}
	}
	return p.configure()
}

func (p *Postgres) configure() error {
	settings := map[string]string{
		"wal_level":               "logical",
		"max_replication_slots":   "20",
		"max_wal_senders":         "20",
		"timezone":                "UTC",
		"log_timezone":            "UTC",
		"listen_addresses":        "127.0.0.1",
		"unix_socket_directories": "",
	}
	if p.cfg.TLS != nil {
		settings["ssl"] = "on"
		settings["ssl_ca_file"] = caCertFile
	}
	dropOptionalPostgresSettings(settings, p.cfg.Version)
	maps.Copy(settings, p.cfg.Settings)

	var conf strings.Builder
	quote := strings.NewReplacer(`'`, `''`, `\`, `\\`)
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		fmt.Fprintf(&conf, "%s = '%s'\n", name, quote.Replace(settings[name]))
	}
	if err := p.writePrivateFile(p.dataFile("postgresql.conf"), conf.String()); err != nil {
		return err
	}

	if len(p.cfg.HBA) == 0 {
		return nil
	}

	path := p.dataFile("pg_hba.conf")
	hba, err := os.ReadFile(path)
	if err != nil {
		return fmt.Errorf("reading pg_hba.conf: %w", err)
	}
	return p.writePrivateFile(path, strings.Join(p.cfg.HBA, "\n")+"\n"+string(hba))
}

// writePrivateFile writes a file that only the server may read.
func (p *Postgres) writePrivateFile(path, text string) error {
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		return fmt.Errorf("configuring Postgres: %w", err)
	}
	return p.chown(path)
}

// chown makes the server's user the owner of a file or directory.
func (p *Postgres) chown(path string) error { return chown(path, p.user) }

func chown(path string, user *syscall.Credential) error {
	if user == nil {
		return nil
	}
	if err := os.Chown(path, int(user.Uid), int(user.Gid)); err != nil {
		return fmt.Errorf("giving %s to user postgres: %w", filepath.Base(path), err)
	}
	return nil
}

func (p *Postgres) dataDir() string { return filepath.Join(p.dir, "data") }

func (p *Postgres) dataFile(name string) string { return filepath.Join(p.dataDir(), name) }

// Addr returns the server's address, 127.0.0.1:port; it stays the same after a restart.
func (p *Postgres) Addr() string { return loopbackHostPort(p.port) }

// BinDir returns the directory of psql, pg_recvlogical and the other clients.
func (p *Postgres) BinDir() string { return p.bin }

// URL returns the connection string of a database for the superuser, with the
// password if there is one.
func (p *Postgres) URL(database string) string {
	return databaseURL("postgres", "postgres", p.cfg.Password, p.Addr(), database)
}

// Start starts the server again after Stop or Kill, on the same port and directory.
func (p *Postgres) Start(ctx context.Context) error {
	proc, err := p.startProcess(command{
		line: []string{filepath.Join(p.bin, "postgres"), "-D", p.dataDir(), "-p", strconv.Itoa(p.port)},
		user: p.user,
	})
	if err != nil {
		return err
	}
	return proc.awaitReady(ctx, func(context.Context) bool { return p.isReady(proc.PID()) })
}

// isReady reports whether the server accepts connections. Like pg_ctl, it reads postmaster.pid,
// whose first line is the PID and whose last line is the state. It does not try to connect, because
// another process may have taken the port.
func (p *Postgres) isReady(pid int) bool {
	text, err := os.ReadFile(p.dataFile("postmaster.pid"))
	if err != nil {
		return false
	}

	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	return lines[0] == strconv.Itoa(pid) && strings.TrimSpace(lines[len(lines)-1]) == "ready"
}

// Shutdown is a Postgres shutdown mode, represented by its signal.
type Shutdown syscall.Signal

// The shutdown modes of Postgres.
const (
	Fast      = Shutdown(syscall.SIGINT)  // disconnects everyone, then writes a checkpoint
	Immediate = Shutdown(syscall.SIGQUIT) // as in a crash: the next start recovers from the WAL
)

// Stop shuts the server down cleanly and keeps its directory. A replication client that does not
// confirm its WAL can delay the shutdown; after a minute, Stop kills the server and returns an
// error.
func (p *Postgres) Stop() error { return p.stopProcess(syscall.Signal(Fast)) }

// Restart stops the server in the given way and starts it on the same port.
func (p *Postgres) Restart(ctx context.Context, how Shutdown) error {
	if err := p.stopProcess(syscall.Signal(how)); err != nil {
		return err
	}
	return p.Start(ctx)
}

// Kill ends all processes of the server with SIGKILL, as in a crash.
func (p *Postgres) Kill() error { return p.kill() }

// Close stops the server at once and removes its directory, if that is temporary.
func (p *Postgres) Close() error { return p.close(syscall.Signal(Immediate)) }
