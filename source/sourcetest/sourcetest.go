// Package sourcetest defines the behaviour of a source.Source by a test suite that every source
// must pass. Memory is an in-memory database that also passes the suite.
//
// If a source passes Run, internal/datapath/pipeline loses none of its changes. The suite never
// parses a position, and does not depend on how a source divides its changes into batches.
package sourcetest

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

// Database is one database that the suite writes to and reads from.
type Database interface {
	// Source returns a new source of the database, with Selector as its selector. All sources of
	// one Database share the objects that PrepareFirstStart creates on the server.
	Source(t *testing.T) source.Source
	// Exec runs the transaction and commits it. Real databases run Step.SQL.
	Exec(t *testing.T, tx Tx)
	// Rollback runs the transaction and rolls it back.
	Rollback(t *testing.T, tx Tx)
}

// Harness provides databases to the suite, and describes the source.
type Harness struct {
	// New returns a database with the suite's tables, all empty. No source has set the database up
	// yet, and it exists until the test ends.
	New func(t *testing.T) Database
	// Prefix is the prefix of table names in the source, such as "public.".
	Prefix string
	// MaxChanges is the maximum number of changes in a batch.
	MaxChanges int
	// Prepares is set if Source.PrepareFirstStart creates a persistent object on the server, such
	// as a replication slot. It is false for a source that reads a binlog.
	Prepares bool
	// IdleWithin is the time within which the stream's position must advance after a commit that
	// changes no captured table. If it is 0, the position need not advance.
	IdleWithin time.Duration
	// Ahead reports whether a change's Place lies after the position of its batch, because its
	// transaction is not complete. It is nil if the source returns no such batch.
	Ahead func(t *testing.T, place string, pos source.Position) bool
}

// Run runs the suite. Its subtests do not run in parallel.
func Run(t *testing.T, h Harness) {
	t.Run("HeadIsNow", func(t *testing.T) { testFirstStartSkipsOlderChanges(t, h) })
	t.Run("HeadResumedAdoptsAndFreshRefuses", func(t *testing.T) { testInterruptedFirstStartReusesSlot(t, h) })

	// These begin after the first start.
	for _, test := range []struct {
		name string
		run  func(*testing.T, fixture)
	}{
		{"HeadRegistersWhatItCovers", testFirstStartRegistersTables},
		{"ChangesArriveInCommitOrder", testChangesInCommitOrder},
		{"RolledBackDoesNotArrive", testRollbackIsNotDelivered},
		{"KeyChangeHasTheOldKey", testKeyUpdateIncludesOldKey},
		{"TruncateArrives", testTruncateIsDelivered},
		{"AddedColumnArrives", testOldChangeKeepsOldSchema},
		{"LargeTransactionComesInBoundedBatches", testLargeTransaction},
		{"BatchGrowsWhileCallerIsBusy", testBusyCaller},
		{"BatchIsResetAndReusable", testNextClearsReusedBatch},
		{"ReopeningReplaysExactlyWhatFollowed", testReopenAtEveryPosition},
		{"UnconfirmedIsSentAgain", testResendsUnconfirmedChanges},
		{"ConfirmedIsNotNeededAgain", testResumeAfterConfirm},
		{"ConfirmRunsBesideNext", testConfirmDuringNext},
		{"ForeignPositionIsRefused", testInvalidPositionRejected},
		{"NextReturnsWhenItsContextEnds", testNextHonorsCancel},
		{"StreamOutlivesTheContextOfOpen", testStreamOutlivesContext},
		{"CloseTwiceIsHarmless", testStreamCanBeClosedTwice},
		{"IdleLogMovesThePosition", testPositionAdvancesWhenIdle},
	} {
		t.Run(test.name, func(t *testing.T) { test.run(t, newFixture(t, h)) })
	}
}

// Selector captures the suite's tables with all their columns.
type Selector struct {
	Columns

	Prefix string // as Harness.Prefix
}

// Captures implements source.Selector.
func (s Selector) Captures(table string) bool {
	return table == s.Prefix+Items || table == s.Prefix+Lines
}

// WantedColumns implements source.Selector.
func (s Selector) WantedColumns(_ string, all, _ []string) ([]string, error) { return all, nil }
