package source

import (
	"context"
	"slices"
)

// A renamed table leaves its old name in the list of captured tables, as a dropped table with
// RenamedTo. That is all that a source knows of it. Package naming decides whether the table is
// still published under that name. To backfills, topics and consumers, such a former name is a
// captured table like any other.

// RenameObserver is implemented by the PipelineState of a running pipeline. It keeps a rename from
// publishing a table whose rows must not be published.
type RenameObserver interface {
	// ObserveRename must precede the first look at a table under its new name, because it can
	// change what the Selector says of that name. It may be repeated.
	ObserveRename(ctx context.Context, from, to string) error

	// ObserveIDs serves a source whose log has no renames. It takes the id of each existing table,
	// by name, and finds the renames of the skipped tables.
	ObserveIDs(ctx context.Context, ids map[string]string) error
	// ObserveID is ObserveIDs for a name under which the log has rows, and which may be outdated.
	ObserveID(ctx context.Context, table, id string) error
}

// ViewFinder is a source that can tell what stands in for a renamed table.
type ViewFinder interface {
	// ViewsOf takes a table for each name, and returns the names that now belong to a view of that
	// table. A view whose definition is hidden counts as one.
	ViewsOf(ctx context.Context, tables map[string]string) ([]string, error)
}

// IsFormerName reports whether the entry is a name under which a renamed table is still published.
func (c Coverage) IsFormerName() bool { return c.DropState == DropRenamed }

// HasMoved reports whether the entry is the old name of a renamed table, whose consumers get nothing
// more, and have had no decision by an operator.
func (c Coverage) HasMoved() bool { return c.RenamedTo != "" && c.DropState == DropSettled }

// IsGone reports whether nothing is published under the entry's name any more.
func (c Coverage) IsGone() bool { return c.IsDropped() && !c.IsFormerName() }

// PublishedTables returns the entries that are not gone. The former names among them look like
// captured tables, but keep RenamedTo.
func PublishedTables(covered []Coverage) []Coverage {
	published := slices.DeleteFunc(slices.Clone(covered), Coverage.IsGone)
	for i, c := range published {
		if c.IsFormerName() {
			published[i] = Coverage{Table: c.Table, ListedAt: c.ListedAt, RenamedTo: c.RenamedTo}
		}
	}
	return published
}

// Renames holds the entries that have RenamedTo, by their names.
type Renames map[string]Coverage

// RenamesOf returns the renames in a list of captured tables.
func RenamesOf(covered []Coverage) Renames {
	renames := Renames{}
	for _, c := range covered {
		if c.RenamedTo != "" {
			renames[c.Table] = c
		}
	}
	return renames
}

// Last returns the newest rename of the table that had a name. Its RenamedTo is the current name.
//
// Renames are followed by name. So a table that takes the place of a renamed one, as the copy of an
// online schema change does, also takes over its former names.
func (r Renames) Last(name string) Coverage {
	last := r[name]
	for range r { // bounds a cycle
		next, isRenamed := r[last.RenamedTo]
		if !isRenamed {
			break
		}
		last = next
	}
	return last
}
