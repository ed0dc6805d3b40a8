package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

// database is a server that the benchmark has started, with the table "products". In the method
// names, "log" means the WAL or the binlog.
type database interface {
	session
	largeDatabase

	labelsAndSampleHeaders() databaseLabels
	// versionAndRowSize returns the server's version together with its non-default settings, and
	// the average size of a row in bytes.
	versionAndRowSize(ctx context.Context) (version string, width float64, err error)
	sourceConfig() string   // the source's text in kafkasync's config file
	debeziumConfig() string // the source's properties in Debezium's config
	createProductsTable(ctx context.Context, rows int) error
	connect(ctx context.Context) (session, error)

	vacuumOrRotateLog(ctx context.Context) error
	// commitDummyUpdate updates one row and commits. On Postgres, this commit also flushes earlier
	// asynchronous commits to disk, so that replication clients can read them.
	commitDummyUpdate(ctx context.Context) error
	logEndPosition(ctx context.Context) (logPosition, error)
	parsePosition(position string) (logPosition, error) // "" is the beginning of the log

	// replicationSenderThreadID returns the ID of the server process or thread that streams the log
	// to a pipeline, or 0 if there is none yet.
	replicationSenderThreadID(ctx context.Context, pipeline string) (tid int, err error)
	// endReplicationConns closes the replication connections that stopped kafkasync processes have
	// left on the server, and waits until they are gone.
	endReplicationConns(ctx context.Context) error
	// tryAdvanceRestartPosition tries to ensure that a restart of kafkasync rereads no WAL or
	// binlog before target, and reports whether it succeeded. Call it once kafkasync's checkpoint
	// has reached target. Postgres needs this step, because it may start decoding before the
	// checkpoint.
	tryAdvanceRestartPosition(ctx context.Context, target logPosition) (bool, error)
	// discardOldLog discards the existing WAL or binlog: a baseline reader such as pg_recvlogical
	// will not get it, and the server may remove it.
	discardOldLog(ctx context.Context) error
	// scanAndDiscardRowIDs reads the IDs of all products in one statement.
	scanAndDiscardRowIDs(ctx context.Context) error
	// removePipeline removes a pipeline's objects from the server.
	removePipeline(ctx context.Context, pipeline string) error
}

// session is a connection to a database.
type session interface {
	exec(ctx context.Context, sql string) error
	close(ctx context.Context) error
}

// databaseLabels holds the strings that differ between database systems: the name in the report,
// and sample values of message headers.
type databaseLabels struct {
	server     string // in the report
	table, pos string // sample values of the message headers "table" and "pos"
}

// logPosition is a position as a number: the LSN on Postgres, and the sequence number of the last
// GTID on MySQL and MariaDB.
type logPosition uint64

// databaseKind says how to install and start a database system.
type databaseKind struct {
	component devstack.Component
	start     func(ctx context.Context, tls bool) (database, error)
}

func databaseKinds() map[string]databaseKind {
	return map[string]databaseKind{
		"postgres": {devstack.ComponentPostgres, startPostgres},
		"mysql":    {devstack.ComponentMySQL, startMySQL},
		"mariadb":  {devstack.ComponentMariaDB, startMariaDB},
	}
}

// certifiedHosts returns the names in a server's certificate, or nil for a server without TLS. Every
// client in the benchmark uses TLS if the server offers it.
func certifiedHosts(tls bool) []string {
	if tls {
		return []string{"127.0.0.1"}
	}
	return nil
}

const sources = "postgres, mysql or mariadb"

// updateProductsSQL returns a statement that updates all rows, or those that match a WHERE clause.
func updateProductsSQL(where string) string {
	return strings.TrimSpace("UPDATE products SET featured = NOT featured, updated_at = now() " + where)
}

func updateOneProductSQL(id int64) string { return updateProductsSQL(fmt.Sprintf("WHERE id = %d", id)) }
