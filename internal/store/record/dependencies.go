package record

import (
	"bytes"
	"cmp"
	"encoding/json"
	"slices"

	"github.com/kafkasync/kafkasync/source"
)

// HasStartedLoading reports whether processes may have loaded documents that the generation will
// not load again.
func (f *Generation) HasStartedLoading() bool {
	return f.Stage != Planned && f.Stage != Created || f.Resuming
}

// MarkDependenciesTracked records that the running pipeline tracks the dependencies in f.Trace.
// regular is the new value of Passes.Regular. Documents that were loaded under other dependencies
// may have missed changes, so it requests a reconciliation pass for them.
func (f *Generation) MarkDependenciesTracked(regular string) {
	fingerprint := cmp.Or(f.Trace.Fingerprint, "none")
	switch {
	case !f.HasStartedLoading():
	case f.Followed == "":
		f.RequestPass("kafkasync has started to track the tables that the query reads", source.Commit{})
	case f.Followed != fingerprint:
		f.RequestPass("a view, function, type or column that the query uses has changed", source.Commit{})
	case f.tablesAltered():
		f.RequestPass("a table that the query reads was altered or replaced", source.Commit{})
	case f.Passes.Regular != "" && regular == "":
		f.RequestPass("all tables that the query reads are now captured", source.Commit{})
	}
	f.Followed, f.Passes.Regular = fingerprint, regular
	f.Identity = cmp.Or(f.Trace.Identity, f.Identity) // an older process reports none
}

// tablesAltered reports whether the trace shows DDL that can change documents since the last
// MarkDependenciesTracked. The first recorded fingerprint of the tables (Identity) never counts as
// a change; otherwise an upgrade would resend every HTTP store.
func (f *Generation) tablesAltered() bool {
	now := f.Trace.Identity
	return f.Identity != "" && now != "" && now != f.Identity && !slices.Contains(f.Trace.Earlier, f.Identity)
}

// HasUntrackedSchemaChange reports whether the query's stored dependencies (trace) show a schema
// change for which MarkDependenciesTracked has not requested a pass yet. That method runs only
// after the pipeline has applied the trace.
func (f *Generation) HasUntrackedSchemaChange() bool {
	return f.Trace != nil && (f.Followed != cmp.Or(f.Trace.Fingerprint, "none") || f.tablesAltered())
}

// ReadsInheritingTables reports whether the rows of inheriting tables have documents. Only the
// generation's own backfills send these rows.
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
