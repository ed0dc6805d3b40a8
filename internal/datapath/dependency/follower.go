package dependency

import (
	"cmp"
	"context"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/source"
)

// HandleDDL implements pipeline.Dependents. For each store that uses an altered table, view or
// function, it requests a pass: a full comparison of the generation with the query.
//
// Each request names a commit, normally the DDL's, and the pass waits until that commit is visible.
// A batch's DDL is handled before its row changes, so an older row change may put its own commit in
// the request instead. The pass may then start early, but still cannot read the table's old state:
// the table stays locked until the DDL is visible.
func (t *Tracker) HandleDDL(tables []source.Alteration) {
	followed := t.tracked.Load()
	for _, gen := range t.cfg.Records.Generations() { // not followed.generations, whose Started may be stale
		to := followed.byGroup[gen.Group]
		if to == nil || !gen.Started {
			continue
		}

		for _, a := range tables {
			if dropped := gen.droppedTenant(&a); dropped != "" {
				t.addDrop(to, a.Commit, dropped)
			} else if gen.usesRedefined(&a) {
				t.addPass(to, a.Commit, source.CauseUnknown, cmp.Or(a.View, a.Function), "was redefined")
			} else if gen.readsTable(a.Table) && !gen.ignores(&a) {
				cause, what := describeAlteration(&a)
				t.addPass(to, a.Commit, cause, a.Table, what)
			}
		}
	}
}

func describeAlteration(a *source.Alteration) (_ source.PassCause, whatHappened string) {
	switch {
	case a.Cascaded:
		return source.CauseRoutineGap, "may have been changed by a cascade that was not followed"
	case a.ClearedPartitions:
		return source.CauseRoutineGap, "has lost the rows of a partition"
	}
	return source.CauseUnknown, "was altered or replaced"
}

// usesRedefined reports whether the query uses the view or function of some DDL. The trace's
// fingerprint would miss a definition that is withdrawn before the next analysis.
func (gen *Generation) usesRedefined(a *source.Alteration) bool {
	if gen.Trace == nil {
		return false
	}
	return slices.Contains(gen.Trace.Views, a.View) || a.Function != "" && gen.Trace.MayCall(a.Function)
}

// ignores reports whether DDL has only added columns that the query cannot use, or whether a missed
// cascade concerns no document but its parent's.
//
// The trace may be older or newer than the DDL. But what changes the used columns starts a pass of
// its own, because that is other DDL.
func (gen *Generation) ignores(a *source.Alteration) bool {
	if a.Cascaded && gen.Trace != nil {
		return slices.ContainsFunc(gen.Trace.Tables, func(d source.Dependency) bool {
			return d.Table == gen.nameOf(a.Table) && d.IgnoresCascades
		})
	}
	if len(a.Added) == 0 || gen.Trace == nil {
		return false
	}

	mayUse := func(column string) bool { return gen.Trace.MayUse(gen.nameOf(a.Table), column) }
	return !slices.ContainsFunc(a.Added, mayUse)
}

// ReconcileStores implements pipeline.Dependents.
func (t *Tracker) ReconcileStores(ctx context.Context, why string) error {
	for _, gen := range t.cfg.Records.Generations() {
		if !gen.Started {
			continue
		}
		if err := t.cfg.Records.RequestPass(ctx, &gen, why, source.CauseUnknown, source.Commit{}, source.TenantScope{}); err != nil {
			return err
		}
	}
	return nil
}

// readsTable reports whether the query of this generation is known to read a table.
func (gen *Generation) readsTable(table string) bool {
	table = gen.nameOf(table)
	named := func(d source.Dependency) bool { return d.Table == table }
	return table == gen.Table || gen.Trace != nil && slices.ContainsFunc(gen.Trace.Tables, named)
}

// AppendDocumentMessages implements pipeline.Dependents. If the changed row contains the keys of
// the affected documents, it appends a message for each. Otherwise it queues a query for those
// documents or, if they cannot be found that way, a reconciliation of the whole generation.
func (t *Tracker) AppendDocumentMessages(dst []kafkasync.Message, buf *route.Buffer, c *source.Change) []kafkasync.Message {
	tracked := t.tracked.Load()
	table := tracked.tableNamed(c.Table.Name)
	if table == nil {
		return dst
	}

	table.commit = c.Commit()
	for _, u := range table.rootOf {
		u.updates.Add(1)
	}

	remembered := tracked.memory.exchange(table, c)
	for _, e := range table.edges {
		if e.layout.table != c.Table {
			e.layout = newColumnLayout(c.Table, e)
		}
		if e.isFilteredOut(c, remembered) {
			continue
		}

		changed := true
		e.column = ""
		if c.Op == kafkasync.Updated {
			e.column, changed = e.layout.watchedColumnChanged(c, remembered)
		}

		switch {
		case !changed && remembered != nil && e.lookup != nil && !e.lookup.Direct:
			e.readJoinColumns(c, remembered)
			t.addSkippedRow(e, e.now, e.layout.checksum(c))
		case !changed:
		case c.Op == kafkasync.Truncated:
			t.addPass(e.gen, c.Commit(), source.CauseUnknown, e.table, "was truncated")
		case e.lookup == nil || e.streamBuilder == nil:
			t.addPass(e.gen, c.Commit(), source.CauseLoggedRows, e.table, "has changed")
		default:
			before := len(dst)
			dst = t.updateDocumentsForRow(dst, buf, e, c, remembered)
			e.usage.updates.Add(uint64(len(dst) - before))
		}
	}
	return dst
}

// updateDocumentsForRow updates the documents that depend on a changed row, using both the row's
// old and new values. It appends messages for those documents, or queues a lookup or a
// reconciliation.
func (t *Tracker) updateDocumentsForRow(
	dst []kafkasync.Message, buf *route.Buffer, e *tableDependency, c *source.Change, remembered []source.Value,
) []kafkasync.Message {
	e.readJoinColumns(c, remembered)
	if c.Op != kafkasync.Deleted {
		dst = t.appendOrQueueAffectedDocuments(dst, buf, e, c, e.now)
	}
	if c.Op == kafkasync.Deleted || c.Op == kafkasync.Updated && !slices.EqualFunc(e.now, e.old, areCertainlyEqual) {
		dst = t.appendOrQueueAffectedDocuments(dst, buf, e, c, e.old)
	}
	return dst
}

func (t *Tracker) appendOrQueueAffectedDocuments(
	dst []kafkasync.Message, buf *route.Buffer, e *tableDependency, c *source.Change, inputs []source.Value,
) []kafkasync.Message {
	isMissing := func(v source.Value) bool { return v.Kind == source.Absent || v.Kind == source.Undecoded }

	switch {
	case e.layout.lossy, slices.ContainsFunc(inputs, isMissing):
		t.addPass(e.gen, c.Commit(), source.CauseLoggedRows, e.table,
			"has changed, and the WAL or binlog lacks a value that is needed to find the affected documents")
	case !e.lookup.Direct:
		var d doubt
		if c.Op == kafkasync.Updated && e.column == "" {
			d.checksum = e.layout.checksum(c)
			d.cascaded = e.table != e.gen.Table && e.gen.root.commit == c.Commit()
		}
		t.addChangedRow(e, c.Commit(), inputs, d)
	case slices.ContainsFunc(inputs, func(v source.Value) bool { return v.Kind == source.Null }):
		// A NULL refers to no document, because keys are never NULL.
	default:
		var err error
		if dst, err = e.streamBuilder.AppendUpdateForKey(dst, buf, c, inputs); err != nil {
			t.addPass(e.gen, c.Commit(), source.CauseLoggedRows, e.table,
				"has changed, and a changed row refers to a key that cannot be encoded as a message key")
		}
	}
	return dst
}
