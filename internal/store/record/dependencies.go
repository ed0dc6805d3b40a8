package record

import (
	"bytes"
	"cmp"
	"encoding/json"
	"slices"

	"github.com/kafkasync/kafkasync/source"
)

// HasStartedLoading reports whether the index may already hold documents that no upcoming backfill
// will rewrite. That is the case once its backfill has started, and while it resumes after a clean
// shutdown.
func (f *Generation) HasStartedLoading() bool {
	return f.Stage != Planned && f.Stage != Created || f.Resuming
}

// MarkDependenciesTracked records that the running pipeline now maps changes in the tables of the
// query (f.Trace) to the affected documents. whyContinuous is why the index must still be
// reconciled continuously, or "".
//
// Documents that were loaded before the dependencies changed may have missed updates. In that case
// the method requests a full comparison of the index with the query.
func (f *Generation) MarkDependenciesTracked(whyContinuous string) {
	fingerprint := cmp.Or(f.Trace.Fingerprint, "none")
	switch {
	case !f.HasStartedLoading():
	case f.Followed == "":
		f.RequestPass("kafkasync has started to track the tables that the query reads", source.Commit{})
	case f.Followed != fingerprint:
		f.RequestPass("a view, function, type or column that the query uses has changed", source.Commit{})
	case f.tablesAltered():
		f.RequestPass("a table that the query reads was altered or replaced", source.Commit{})
	case f.Passes.Regular != "" && whyContinuous == "":
		f.RequestPass("all tables that the query reads are now captured", source.Commit{})
	}
	f.Followed, f.Passes.Regular = fingerprint, whyContinuous
	f.Identity = cmp.Or(f.Trace.Identity, f.Identity) // an older process reports none
}

// tablesAltered reports whether DDL that can change documents has run on the query's tables since
// the last MarkDependenciesTracked. It compares fingerprints of the tables (Identity). The first
// fingerprint never counts as a change. Otherwise an upgrade from a release without fingerprints
// would make every store with an HTTP target resend all rows.
func (f *Generation) tablesAltered() bool {
	now := f.Trace.Identity
	return f.Identity != "" && now != "" && now != f.Identity && !slices.Contains(f.Trace.Earlier, f.Identity)
}

// HasUntrackedSchemaChange reports whether the latest analysis of the query (f.Trace) shows a
// schema change that has not been handled yet. MarkDependenciesTracked handles the change by
// requesting a reconciliation, but runs only after the pipeline has switched to that analysis.
func (f *Generation) HasUntrackedSchemaChange() bool {
	return f.Trace != nil && (f.Followed != cmp.Or(f.Trace.Fingerprint, "none") || f.tablesAltered())
}

// ReadsInheritingTables reports whether the query also returns the rows of Postgres child tables
// (INHERITS). The pipeline's initial snapshot omits those rows, so the index needs its own
// backfill.
func (f *Generation) ReadsInheritingTables() bool { return f.Trace != nil && f.Trace.Children }

// SameQueryDependencies reports whether two analyses of a query's dependencies are equal, ignoring
// what depends on the tables' rows: the estimates, and which partitions are empty.
func SameQueryDependencies(a, b *source.Trace) bool {
	if a == nil || b == nil {
		return a == b
	}
	stable := func(t source.Trace) []byte {
		t.Tables, t.Earlier = slices.Clone(t.Tables), nil
		for i := range t.Tables {
			t.Tables[i].Scanned = 0
		}
		text, _ := json.Marshal(t) // it holds only strings, numbers and lists
		return text
	}
	return bytes.Equal(stable(*a), stable(*b))
}
