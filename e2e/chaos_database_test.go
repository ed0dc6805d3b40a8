package e2e_test

import (
	"context"
	"math/rand/v2"
	"os"
	"testing"
)

// chaosDB is a server with a load that a chaos run writes to, reads and breaks. All else of the chaos is the same for each.
type chaosDB interface {
	writers() *writerPool
	addr() string
	// restart stops the server, in order or as in a crash, and starts it again.
	restart(ctx context.Context, crash bool) error
	// loseUnread takes away the log that the pipeline needs next, while no node runs.
	loseUnread(t testing.TB)
	// deleteUnreadably deletes rows of the table store so that the log does not tell which.
	deleteUnreadably(t testing.TB)
	// pipeline is the text of the pipeline that reads it at an address. From one version of it to the next, some
	// tables have another delay.
	pipeline(address string, version int) string
	// bulkUpdate updates every row of the table big in one transaction, and reports whether that is known to have committed.
	bulkUpdate(ctx context.Context, rng *rand.Rand, begins func(tx int64)) (bool, error)
	// committedAfter are the transactions after one that the ledger in the database has.
	committedAfter(t testing.TB, after int64) []int64
	// position is where the pos of a message stands in the log, or up to where a position has come: behind the last
	// transaction of which nothing will be read again.
	position(text string) (uint64, error)
	// endPosition is the place that a position has once everything is read that has committed by now.
	endPosition(t testing.TB) uint64
	// confirmedPosition looks up to where the server has been told to give up its log; nil: it is told nothing.
	confirmedPosition() func(context.Context) (uint64, error)
	// reader waits until somebody reads the log, and returns how to ask whether he still does.
	reader(t testing.TB) (stays func() (problem string))
	// access is how an application reaches it.
	access() appAccess
}

// appAccess reads and writes a database that may be away.
type appAccess struct {
	schema string
	read   func(ctx context.Context, sql string) (map[int64]string, error) // of two columns
	write  func(ctx context.Context, sql string) error                     // one statement or several
}

// chaosSource names the variable of the environment that says which database a run has.
const chaosSource = "E2E_CHAOS_SOURCE"

// sourceOfChaos is postgres unless another one is wanted.
func sourceOfChaos() string {
	if name := os.Getenv(chaosSource); name != "" {
		return name
	}
	return "postgres"
}

// startDatabase starts a server whose table big has so many rows.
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

// chaosName is that of the database and of the pipeline.
const chaosName = "chaos"
