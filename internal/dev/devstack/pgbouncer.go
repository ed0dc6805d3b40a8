package devstack

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// PgBouncerConfig holds the settings of a PgBouncer.
type PgBouncerConfig struct {
	Mode     string            // session, transaction or statement; "" means session
	Settings map[string]string // written to pgbouncer.ini; they override our defaults
}

// PgBouncer is a connection pooler for a Postgres whose roles need no password. It
// accepts every role of that server.
type PgBouncer struct {
	*serverInstance

	cfg      PgBouncerConfig
	upstream *Postgres
	program  string
	port     int
}

// StartPgBouncer starts a pooler for a running server and returns once it listens.
// ctx limits only the start; the pooler then runs until Close.
func StartPgBouncer(ctx context.Context, upstream *Postgres, cfg PgBouncerConfig) (*PgBouncer, error) {
	program, err := pgBouncerProgram()
	if err != nil {
		return nil, err
	}

	inst, err := newServerInstance(ctx, "PgBouncer", "", "KILL") // stateless, so SIGKILL is safe
	if err != nil {
		return nil, err
	}
	b := &PgBouncer{serverInstance: inst, cfg: cfg, upstream: upstream, program: program}

	err = chown(b.dir, upstream.user) // like Postgres, PgBouncer refuses to run as root
	if err == nil {
		err = startWithFreePort(ctx, func(port int) error {
			b.port = port
			if err := b.configure(); err != nil {
				return err
			}
			return b.start(ctx)
		})
	}
	if err != nil {
		return nil, errors.Join(err, b.Close())
	}
	return b, nil
}

func (b *PgBouncer) configure() error {
	settings := map[string]string{
		"listen_addr":     "127.0.0.1",
		"listen_port":     fmt.Sprint(b.port),
		"unix_socket_dir": "",
		"auth_type":       "trust",
		"auth_user":       "postgres",
		"auth_query":      "SELECT rolname, '' FROM pg_roles WHERE rolname = $1",
		"auth_file":       b.filePath("users.txt"),
		"pool_mode":       cmp.Or(b.cfg.Mode, "session"),
	}
	maps.Copy(settings, b.cfg.Settings)

	var ini strings.Builder
	fmt.Fprintf(&ini, "[databases]\n* = host=127.0.0.1 port=%d\n\n[pgbouncer]\n", b.upstream.port)
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		fmt.Fprintf(&ini, "%s = %s\n", name, settings[name])
	}

	return errors.Join(
		b.upstream.writePrivateFile(b.filePath("users.txt"), "\"postgres\" \"\"\n"),
		b.upstream.writePrivateFile(b.filePath("pgbouncer.ini"), ini.String()),
	)
}

func (b *PgBouncer) filePath(name string) string { return filepath.Join(b.dir, name) }

func (b *PgBouncer) start(ctx context.Context) error {
	proc, err := b.startProcess(command{line: []string{b.program, b.filePath("pgbouncer.ini")}, user: b.upstream.user})
	if err != nil {
		return err
	}
	return proc.awaitReady(ctx, func(context.Context) bool { return strings.Contains(b.Log(), "process up") })
}

// Addr returns the pooler's address, 127.0.0.1:port.
func (b *PgBouncer) Addr() string { return loopbackHostPort(b.port) }

// URL returns the connection string for connecting to a database through PgBouncer, as the
// superuser.
func (b *PgBouncer) URL(database string) string {
	return databaseURL("postgres", "postgres", "", b.Addr(), database)
}

// Close ends the pooler and removes its directory.
func (b *PgBouncer) Close() error { return b.close(syscall.SIGKILL) }

// pgBouncerProgram finds the program. Debian installs it into a directory that only root has on its
// PATH.
func pgBouncerProgram() (string, error) {
	const debian = "/usr/sbin/pgbouncer"
	if _, err := os.Stat(debian); err == nil {
		return debian, nil
	}

	path, err := exec.LookPath("pgbouncer")
	if err != nil {
		return "", errors.New("this machine has no PgBouncer: devstack.Install was not called")
	}
	return path, nil
}

func pgBouncerInstalled() bool {
	_, err := pgBouncerProgram()
	return err == nil
}
