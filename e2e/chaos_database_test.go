package e2e_test

import (
	"context"
	"math/rand/v2"
	"os"
	"testing"
)

// chaosDB is the database-specific part of a chaos run: a server and its load.
type chaosDB interface {
	writers() *writerPool
	addr() string
	// restart restarts the server, cleanly or as after a crash.
	restart(ctx context.Context, crash bool) error
	// loseUnread discards the WAL or binlog that the pipeline needs next. No node may run.
	loseUnread(t testing.TB)
	// deleteUnreadably deletes rows of the table "store" so that the WAL or binlog does not
	// identify them.
	deleteUnreadably(t testing.TB)
	// pipeline returns the config text of a pipeline that connects to address. Consecutive versions
	// give some tables different delays.
	pipeline(address string, version int) string
	// bulkUpdate updates every row of the table "big" in one transaction, and reports whether the
	// transaction is known to have committed.
	bulkUpdate(ctx context.Context, rng *rand.Rand, begins func(tx int64)) (bool, error)
	// committedAfter returns the IDs above after in the database's ledger table.
	committedAfter(t testing.TB, after int64) []int64
	// position converts a message's pos or a checkpoint to a number that orders them. A checkpoint
	// lies just past the last transaction that will not be read again.
	position(text string) (uint64, error)
	// endPosition returns the position that the checkpoint has once everything committed so far has
	// been read.
	endPosition(t testing.TB) uint64
	// confirmedPosition returns a function that reads up to which position the server may discard
	// its WAL. It returns nil for a server that gets no confirmations.
	confirmedPosition() func(context.Context) (uint64, error)
	// reader waits until a client reads the WAL or binlog, and returns a function that checks that
	// the same client still does.
	reader(t testing.TB) (stays func() (problem string))
	// access returns an application's access to the database.
	access() appAccess
}

// appAccess reads and writes a database that may be down.
type appAccess struct {
	schema string
	// runs a two-column query
	read func(ctx context.Context, sql string) (map[int64]string, error)
	// runs one or more statements
	write func(ctx context.Context, sql string) error
}

// chaosSource is the environment variable that selects the database of a run.
const chaosSource = "E2E_CHAOS_SOURCE"

// sourceOfChaos returns the selected database. The default is postgres.
func sourceOfChaos() string {
	if name := os.Getenv(chaosSource); name != "" {
		return name
	}
	return "postgres"
}

// startDatabase starts a server whose table "big" has the given number of rows.
func startDatabase(t testing.TB, source string, rows int) chaosDB {
	t.Helper()
	switch source {
	case "postgres":
		return startPostgresDatabase(t, rows)
	case "mysql", "mariadb":
		return startMySQLDatabase(t, source, rows)
	}
	t.Fatalf("%s: got %q, want postgres, mysql or mariadb", chaosSource, source)
	return nil
}

// chaosName is the name of both the database and the pipeline.
const chaosName = "chaos"
