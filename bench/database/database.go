// Package database runs the Postgres, MySQL or MariaDB server of a benchmark, and writes to it. In
// its names, "log" means the WAL or the binlog.
package database

import (
	"context"
	"fmt"
	"strings"

	"github.com/kafkasync/kafkasync/bench/program"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

// Name is the database that every server starts with, and the pipeline that captures its products.
const Name = "bench"

// Server is a server that the benchmark has started, with a session in the database Name.
type Server interface {
	Session

	Labels() Labels
	// Describe returns the server's version together with its non-default settings, and the average
	// size of a product in bytes.
	Describe(ctx context.Context) (version string, rowBytes float64, err error)
	// Source returns the key "source" of a pipeline that captures a database.
	Source(database string) program.Keys
	// DebeziumConfig returns the source's properties in Debezium's config.
	DebeziumConfig() string
	Connect(ctx context.Context, database string) (Session, error)

	// CreateProducts creates a typical shop table: 11 columns, about 490 bytes per row.
	CreateProducts(ctx context.Context, rows int) error
	// ScanIDs reads the IDs of all products in one statement, and discards them.
	ScanIDs(ctx context.Context) error
	// WriteBacklog updates the products, as fast as the server can.
	WriteBacklog(ctx context.Context, b Backlog) error
	// CommitDummyUpdate updates one row and commits. On Postgres, this commit also flushes earlier
	// asynchronous commits to disk, so that replication clients can read them.
	CommitDummyUpdate(ctx context.Context) error

	VacuumOrRotateLog(ctx context.Context) error
	LogEnd(ctx context.Context) (Position, error)
	// ParsePosition parses a checkpoint of kafkasync. "" is the beginning of the log.
	ParsePosition(position string) (Position, error)
	// DiscardOldLog discards the existing log: a baseline reader such as pg_recvlogical will not
	// get it, and the server may remove it.
	DiscardOldLog(ctx context.Context) error

	// Sender returns the ID of the server process or thread that streams the log to a pipeline, or
	// 0 if there is none yet.
	Sender(ctx context.Context, pipeline string) (tid int, err error)
	// EndSenders closes the replication connections that stopped programs have left on the server,
	// and waits until they are gone.
	EndSenders(ctx context.Context) error
	// AdvanceRestartPosition tries to ensure that a restart of a pipeline rereads no log
	// before target, and reports whether it succeeded. Call it once the checkpoint has reached
	// target. Postgres needs this step, because it may start decoding before the checkpoint.
	AdvanceRestartPosition(ctx context.Context, pipeline string, target Position) (bool, error)
	// RemovePipeline removes a pipeline's objects from the server.
	RemovePipeline(ctx context.Context, pipeline string) error
}

// Session is a connection to a database.
type Session interface {
	// Exec sends one text of SQL after the other, and stops at the first error.
	Exec(ctx context.Context, texts ...string) error
	Close(ctx context.Context) error
}

// Labels holds the strings that differ between database systems.
type Labels struct {
	Server string // in the report
	Schema string // the prefix of a table's name, such as "public."
	Pos    string // a sample of the message header "pos"
}

// Position is a place in the log: the LSN on Postgres, and the sequence number of the last GTID on
// MySQL and MariaDB.
type Position uint64

// Kind says how to install and start a database system.
type Kind struct {
	Component devstack.Component
	Start     func(ctx context.Context, tls bool) (Server, error)
}

// Kinds returns the database systems, by their names in the flag -source.
func Kinds() map[string]Kind {
	return map[string]Kind{
		"postgres": {devstack.ComponentPostgres, startPostgres},
		"mysql":    {devstack.ComponentMySQL, startMySQL},
		"mariadb":  {devstack.ComponentMariaDB, startMariaDB},
	}
}

// certifiedHosts returns the names in a server's certificate, or nil for a server without TLS.
// Every client in the benchmark uses TLS if the server offers it.
func certifiedHosts(tls bool) []string {
	if tls {
		return []string{"127.0.0.1"}
	}
	return nil
}

// UpdateProducts is a statement that updates all products, unless a WHERE clause is appended.
const UpdateProducts = "UPDATE products SET featured = NOT featured, updated_at = now()"

// UpdateProduct returns a statement that updates one product.
func UpdateProduct(id int) string { return fmt.Sprint(UpdateProducts, " WHERE id = ", id) }

// Doubling returns statements that grow a table from one row to the given number, on any database.
// Each statement doubles the rows: format gets how many exist, and how many are still missing.
func Doubling(format string, rows int) (statements []string) {
	for n := 1; n < rows; n *= 2 {
		statements = append(statements, fmt.Sprintf(format, n, rows-n))
	}
	return statements
}

func execError(sql string, err error) error {
	return fmt.Errorf("running %.60q: %w", strings.TrimSpace(sql), err)
}
