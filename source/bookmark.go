package source

import (
	"time"
)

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
