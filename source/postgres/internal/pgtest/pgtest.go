// Package pgtest holds the fixtures that the tests of the Postgres source's packages share.
package pgtest

import (
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/server"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// Connect connects to a new database, with the same settings as a source, and creates a schema.
func Connect(t *testing.T, schema ...string) *pgx.Conn {
	t.Helper()
	return ConnectTo(t, devtest.Database(t), schema...)
}

// ConnectTo is Connect for an existing database.
func ConnectTo(t *testing.T, url string, statements ...string) *pgx.Conn {
	t.Helper()
	settings, err := server.Settings(server.Config{URL: url}, "kafkasync test")
	if err != nil {
		t.Fatal(err)
	}
	// Tests also use the connection for an application's open transaction.
	settings.RuntimeParams["idle_in_transaction_session_timeout"] = "0"

	conn, err := server.Connect(t.Context(), settings)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { server.Close(t.Context(), conn) })

	Exec(t, conn, statements...)
	return conn
}

// Exec runs statements.
func Exec(t *testing.T, conn *pgx.Conn, statements ...string) {
	t.Helper()
	for _, s := range statements {
		if _, err := conn.Exec(t.Context(), s); err != nil {
			t.Fatalf("%s: %v", s, err)
		}
	}
}

// Columns holds the wanted columns by table.
type Columns = sourcetest.Columns

// Select returns a selector of these columns, whose messages have the primary key as their key.
func Select(wanted Columns) source.Selector { return keyedByPrimaryKey{wanted} }

type keyedByPrimaryKey struct{ Columns }

func (k keyedByPrimaryKey) WantedColumns(table string, _, _ []string) ([]string, error) {
	return k.Columns[table], nil
}

func (keyedByPrimaryKey) Key(_ string, primaryKey []string) []string { return primaryKey }

// PrimaryKeys is a selector that captures every table with its primary key.
type PrimaryKeys struct{ Columns }

// Captures implements source.Selector.
func (PrimaryKeys) Captures(string) bool { return true }

// WantedColumns implements source.Selector.
func (PrimaryKeys) WantedColumns(_ string, _, primaryKey []string) ([]string, error) {
	return primaryKey, nil
}
