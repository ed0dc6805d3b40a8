package postgres_test

import (
	"maps"
	"os"
	"path/filepath"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
)

func TestMain(m *testing.M) { devtest.Main(m) }

// slotLimit is the max_slot_wal_keep_size of test servers. With the default, Check would report a
// warning.
const slotLimit = "20GB"

// sharedDatabase returns the URL of a new database on the shared server, and
// configures the server so that Check reports no problem.
func sharedDatabase(t *testing.T) string {
	t.Helper()
	url := devtest.Database(t)
	query(t, url, "ALTER SYSTEM SET max_slot_wal_keep_size = '"+slotLimit+"'")
	query(t, url, "SELECT pg_reload_conf()")
	eventually(t, func() bool { return query(t, url, "SHOW max_slot_wal_keep_size") == slotLimit })
	return url
}

// server is a server that a test can stop, restart and configure.
type server struct{ *devstack.Postgres }

// startServer starts a server. hba are the first lines of its pg_hba.conf.
func startServer(t *testing.T, settings map[string]string, hba ...string) server {
	t.Helper()
	return startServerOfVersion(t, devtest.DefaultPostgresVersion(), settings, hba...)
}

func startServerOfVersion(t *testing.T, version string, settings map[string]string, hba ...string) server {
	t.Helper()
	devtest.InstallComponents(t, devstack.PostgresComponent(version))

	all := map[string]string{"max_slot_wal_keep_size": slotLimit, "fsync": "off"}
	maps.Copy(all, settings)
	s, err := devstack.StartPostgres(t.Context(), devstack.PostgresConfig{Version: version, Settings: all, HBA: hba})
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return server{s}
}

func (s server) url(database string) string { return s.URL(database) }

func (s server) stop(t *testing.T) {
	t.Helper()
	if err := s.Stop(); err != nil {
		t.Fatal(err)
	}
}

func (s server) start(t *testing.T) {
	t.Helper()
	if err := s.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
}

func (s server) restart(t *testing.T) {
	t.Helper()
	if err := s.Restart(t.Context(), devstack.Fast); err != nil {
		t.Fatal(err)
	}
}

// becomeStandby restarts the server as a standby without a primary.
func (s server) becomeStandby(t *testing.T) {
	t.Helper()
	path := filepath.Join(query(t, s.url("postgres"), "SHOW data_directory"), "standby.signal")
	s.stop(t)

	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	// If root runs the test, the server runs as another user.
	if err := os.Chmod(path, 0o666); err != nil {
		t.Fatal(err)
	}
	s.start(t)
}

// query runs a statement and returns the first column of the last row; "" if there is none.
func query(t *testing.T, url, sql string) string {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close(t.Context()) }()

	var answer string
	rows, err := conn.Query(t.Context(), sql, pgx.QueryExecModeSimpleProtocol)
	if err != nil {
		t.Fatal(err)
	}
	for rows.Next() {
		answer = string(rows.RawValues()[0])
	}
	if err := rows.Err(); err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
	return answer
}
