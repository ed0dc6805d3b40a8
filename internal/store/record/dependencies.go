package record

import (
	"bytes"
	"cmp"
	"encoding/json"
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// HasStartedLoading reports whether the generation's backfill has started, or the generation is
// resuming after a clean shutdown. In both cases, the generation may hold documents that no future
// backfill will rewrite.
func (gen *Generation) HasStartedLoading() bool {
	return gen.Stage != Planned && gen.Stage != Created || gen.Resuming
}

// setTrace stores a new analysis of the query. It requests a pass if a definition was replaced and
// is back, because documents may have been loaded in between. Any other new definition has a new
// fingerprint, and gets its pass in MarkDependenciesTracked.
//
// An absent revision is unknown, and requests nothing.
func (gen *Generation) setTrace(now *source.Trace) {
	before := gen.Trace
	wasSettled := before != nil && gen.HasStartedLoading() && !gen.HasUnhandledSchemaChange()
	gen.Trace = now

	// Only the two traces can tell this routine gap from other DDL.
	if wasSettled && now.HasOnlyLostPartitions(before) {
		gen.request(Request{Why: "a partition has left a table that the query reads", Cause: source.CauseRoutineGap})
		gen.Identity = now.Identity
		gen.UsedIdentity = now.UsedIdentity
	}

	revised := before != nil && before.Revision != "" && now.Revision != "" && before.Revision != now.Revision
	if revised && now.Fingerprint == gen.Followed && gen.HasStartedLoading() {
		gen.RequestFullPass("a view, function or enum label that the query uses was redefined", source.Commit{})
	}
}

// MarkDependenciesTracked records that the running pipeline now maps changes in the tables of
// the query (gen.Trace) to the affected documents. whyContinuous is why the generation must still
// be reconciled continuously, or "". only limits that to some tenants.
//
// Documents that were loaded before the dependencies changed may have missed updates. In that case
// the method requests a full comparison of the generation with the query.
func (gen *Generation) MarkDependenciesTracked(whyContinuous string, only ...string) {
	fingerprint := cmp.Or(gen.Trace.Fingerprint, "none")
	switch {
	case !gen.HasStartedLoading():
	case gen.Followed == "":
		gen.RequestFullPass("kafkasync has started to track the tables that the query reads", source.Commit{})
	case gen.Followed != fingerprint:
		gen.RequestFullPass("a view, function, type or column that the query uses has changed", source.Commit{})
	case gen.hasAlteredTables():
		gen.RequestFullPass("a table that the query reads was altered or replaced", source.Commit{})
	case gen.Passes.isNarrowedBy(whyContinuous, only):
		gen.RequestPass("changes that needed regular passes are now captured", source.Commit{}, source.TenantScope{Only: gen.Passes.RegularOnly})
	}

	gen.Followed = fingerprint
	gen.Passes.Regular = whyContinuous
	gen.Passes.RegularOnly = only
	gen.Identity = cmp.Or(gen.Trace.Identity, gen.Identity) // a stored trace may have none
	gen.UsedIdentity = gen.Trace.UsedIdentity
}

// isNarrowedBy reports whether some documents lose their regular passes, and so need a last one.
func (p *Passes) isNarrowedBy(regular string, only []string) bool {
	switch {
	case p.Regular == "":
		return false
	case regular == "":
		return true
	case only == nil:
		return false
	}
	return p.RegularOnly == nil || !slicesx.All(p.RegularOnly, source.TenantScope{Only: only}.Includes)
}

// hasAlteredTables reports whether DDL that can change documents has run on the query's
// tables. It compares the current fingerprint of the table definitions with the one saved in
// gen.Identity.
//
// If none was saved, it returns false. Otherwise the store would be reconciled without a cause,
// which for an HTTP target means resending all rows.
func (gen *Generation) hasAlteredTables() bool {
	if gen.UsedIdentity != "" && gen.UsedIdentity == gen.Trace.UsedIdentity {
		return false
	}

	now := gen.Trace.Identity
	return gen.Identity != "" && now != "" && now != gen.Identity && !slices.Contains(gen.Trace.Earlier, gen.Identity)
}

// HasUnhandledSchemaChange reports whether a table, view or function that the query uses has
// changed, and MarkDependenciesTracked has not yet requested a pass for the change.
func (gen *Generation) HasUnhandledSchemaChange() bool {
	return gen.Trace != nil && (gen.Followed != cmp.Or(gen.Trace.Fingerprint, "none") || gen.hasAlteredTables())
}

// QueryReadsChildTables reports whether the query also returns the rows of Postgres child tables
// (INHERITS). The pipeline's initial snapshot omits those rows, so the generation needs its own
// backfill.
func (gen *Generation) QueryReadsChildTables() bool { return gen.Trace != nil && gen.Trace.Children }

// SameQueryDependencies reports whether two analyses of a query's dependencies are equal, ignoring
// what depends on the tables' rows: the estimates, and which partitions are empty.
func SameQueryDependencies(a, b *source.Trace) bool {
	if a == nil || b == nil {
		return a == b
	}

	stable := func(t source.Trace) []byte {
		t.Tables = slices.Clone(t.Tables)
		t.Earlier = nil
		for i := range t.Tables {
			t.Tables[i].Scanned = 0
		}

		text, _ := json.Marshal(t) // it holds only strings, numbers and lists
		return text
	}
	return bytes.Equal(stable(*a), stable(*b))
}
