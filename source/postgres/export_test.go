package postgres

import (
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source"
)

// TypeTables is typeTables for the tests that import the stores, which import this package.
func TypeTables(t *testing.T, selector source.Selector) (*Source, *pgx.Conn, []string) {
	r, _, tables := typeTables(t)
	return r.source(t, selector), r.conn, tables
}
