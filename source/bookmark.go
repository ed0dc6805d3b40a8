package source

import (
	"context"
	"time"
)

// CatchUpChecker is a Source that can tell when a pipeline has read everything that is committed
// now.
type CatchUpChecker interface {
	// NewCaughtUpCheck reads the current end of the WAL or binlog, on the server that the
	// checkpoint came from. The returned function reports whether a position is past every
	// transaction that was committed before this call. NewCaughtUpCheck may be called while a
	// stream is open.
	NewCaughtUpCheck(ctx context.Context, checkpoint Position) (passed func(Position) bool, err error)
}

// CatalogPoller is a Source that polls the database catalog to notice when a table is replaced by
// another of the same name, as by DROP and CREATE. The WAL does not report this. Until the next
// poll, the stored list of captured tables is outdated, and the new table's changes are not
// published.
type CatalogPoller interface {
	// LastCatalogPollTime returns when the stored list of captured tables was last compared with
	// the database catalog.
	LastCatalogPollTime() time.Time
}

// EarlyLoader is a Source whose Documents.AwaitVisible can return just before a commit is visible,
// so that a document may be loaded too early.
type EarlyLoader interface {
	// MayLoadBeforeVisible reports whether a query can miss a commit even after AwaitVisible has
	// returned. The answer applies to the server that the checkpoint came from. It is true, for
	// example, for MySQL without GTIDs, which does not show whether a transaction is visible.
	MayLoadBeforeVisible(checkpoint Position) bool
}
