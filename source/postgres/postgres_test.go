package postgres_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// database is a database that only one test uses.
type database struct {
	url  string
	conn *pgx.Conn
}

func newDatabase(t *testing.T, schema ...string) *database {
	t.Helper()
	return connectTo(t, devtest.Database(t), schema...)
}

// connectTo connects to a test's database and runs the statements of its schema.
func connectTo(t *testing.T, url string, schema ...string) *database {
	t.Helper()
	db := &database{url: url}
	var err error
	if db.conn, err = pgx.Connect(t.Context(), db.url); err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = db.conn.Close(context.WithoutCancel(t.Context())) })
	db.run(t, schema...)
	return db
}

func (db *database) run(t *testing.T, statements ...string) {
	t.Helper()
	for _, statement := range statements {
		if _, err := db.conn.Exec(t.Context(), statement); err != nil {
			t.Fatalf("%s: %v", statement, err)
		}
	}
}

// runAtEnd runs statements in a cleanup function, after the test's context has ended.
func (db *database) runAtEnd(t *testing.T, statements ...string) {
	t.Helper()
	for _, statement := range statements {
		if _, err := db.conn.Exec(context.WithoutCancel(t.Context()), statement); err != nil {
			t.Errorf("%s: %v", statement, err)
		}
	}
}

// withLimitedRole creates a replication role that owns nothing, and a publication owned by another
// role, both named after the database. It returns the database as seen by that role, and the quoted
// name.
func (db *database) withLimitedRole(t *testing.T, publishes string) (_ *database, role string) {
	t.Helper()
	name := db.conn.Config().Database
	role = pgx.Identifier{name}.Sanitize()
	db.run(t,
		"CREATE ROLE "+role+" LOGIN REPLICATION",
		"CREATE PUBLICATION "+role+" "+publishes+" WITH (publish_via_partition_root = true)")
	t.Cleanup(func() { db.runAtEnd(t, "DROP OWNED BY "+role, "DROP ROLE "+role) })
	return &database{url: strings.Replace(db.url, "postgres@", name+"@", 1), conn: db.conn}, role
}

func (db *database) newSource(t *testing.T, selector source.Selector) *postgres.Source {
	t.Helper()
	return db.newSourceIn(t, selector, t.TempDir())
}

// newSourceIn is like newSource, with a directory for spool files.
func (db *database) newSourceIn(t *testing.T, selector source.Selector, dir string) *postgres.Source {
	t.Helper()
	// All databases of a server share the names of slots, so the slot is named after the database.
	name := db.conn.Config().Database
	s, err := postgres.New(postgres.Config{URL: db.url, Slot: name, Publication: name}, postgres.Options{
		Pipeline: "shop", Application: "kafkasync test", Selector: selector,
		Logger: slog.New(slog.DiscardHandler), TempDir: dir,
	})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func (db *database) Source(t *testing.T) source.Source {
	return db.newSource(t, sourcetest.Selector{Prefix: "public."})
}

func (db *database) Exec(t *testing.T, tx sourcetest.Tx)     { db.transact(t, tx, "COMMIT") }
func (db *database) Rollback(t *testing.T, tx sourcetest.Tx) { db.transact(t, tx, "ROLLBACK") }

func (db *database) transact(t *testing.T, tx sourcetest.Tx, end string) {
	t.Helper()
	db.run(t, "BEGIN")
	for _, step := range tx {
		db.run(t, step.SQL())
	}
	db.run(t, end)
}

func TestSource_Conformance(t *testing.T) {
	tier.Set(t, tier.Smoke)
	runConformance(t, devtest.Postgres(t), "")
}

// runConformance runs the suite of sourcetest on a server, with parameters for each connection.
func runConformance(t *testing.T, server *devstack.Postgres, parameters string) {
	t.Helper()
	sourcetest.Run(t, conformanceHarness(server, parameters))
}

func TestStream_FillsBatchOverTLS(t *testing.T) {
	tier.Set(t, tier.Postgres)
	devtest.Postgres(t) // installs it

	server, err := devstack.StartPostgres(t.Context(), devstack.PostgresConfig{
		Version: devtest.DefaultPostgresVersion(), TLS: []string{"localhost"},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = server.Close() })

	sourcetest.RunBusyCaller(t, conformanceHarness(server, "?sslmode=require"))
}

func conformanceHarness(server *devstack.Postgres, parameters string) sourcetest.Harness {
	return sourcetest.Harness{
		New: func(t *testing.T) sourcetest.Database {
			return connectTo(t, devtest.DatabaseOnPostgres(t, server)+parameters, sourcetest.CreateTableStatements()...)
		},
		Prefix:     "public.",
		MaxChanges: source.MaxBatchChanges,
		Prepares:   true,
		IdleWithin: 30 * time.Second,
		Ahead:      isAhead,
	}
}
