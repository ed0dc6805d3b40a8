package mysql

import (
	"context"
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/capture"
	"github.com/kafkasync/kafkasync/source/mysql/ddl"
	"github.com/kafkasync/kafkasync/source/mysql/history"
)

// followMigration finds what a statement does to the rows of tables that keep their names.
func (h *statementHandler) followMigration(ctx context.Context, s *ddl.Statement) error {
	discarded := slicesx.Filter(h.normalizeNames(s.Discard), h.selector.Captures)
	if s.ClearsPartitions {
		h.coverage.QueueGapOfKind(ctx, source.GapPartition, capture.CausePartitionCleared, discarded...)
	} else {
		h.coverage.QueueGapOfKind(ctx, source.GapMigration, capture.CauseDiscarded, discarded...)
	}

	for _, table := range h.normalizeNames(s.Repaired) {
		if err := h.followRepair(ctx, table); err != nil {
			return err
		}
	}

	if s.Change == nil {
		return nil
	}
	return h.followChange(ctx, history.Change{Table: h.normalizeName(s.Change.Table), Statements: []*ddl.TableChange{s.Change}})
}

func (h *statementHandler) followChange(ctx context.Context, c history.Change) error {
	c.Published = h.tables.published[c.Table]
	return h.history.ObserveChange(ctx, c)
}

// followRepair handles REPAIR TABLE, which drops the rows that it cannot recover. InnoDB repairs
// nothing, but the server logs the statement all the same.
func (h *statementHandler) followRepair(ctx context.Context, table string) error {
	if !h.coverage.IsStored(table) {
		return nil
	}

	t, err := h.catalog.Find(ctx, table)
	if err == nil && (t == nil || t.Engine != "InnoDB") {
		h.coverage.QueueGapOfKind(ctx, source.GapMigration, capture.CauseRepaired, table)
	}
	return err
}

// isRenamedTable reports whether a table has got a name in RENAME TABLE, which also renames views,
// and with IF EXISTS perhaps nothing. known means that the old name was that of a captured table.
//
// If the catalog no longer has the name, a later statement has dropped or renamed it. A table that
// is merely hidden from the user gets its gap with its next rows, or when it becomes visible.
func (h *statementHandler) isRenamedTable(ctx context.Context, name string, known bool) (bool, error) {
	if known {
		return true, nil
	}
	if isShown, err := h.catalog.AwaitDDL(ctx, name); err != nil || !isShown {
		return true, err
	}

	t, err := h.catalog.Find(ctx, name)
	if t == nil {
		return h.coverage.IsStored(name), err
	}
	return t.IsBaseTable(), err
}

// followDroppedViews takes the names in DROP VIEW out of the list of captured tables. With IF
// EXISTS, the statement may also name a table, which stays.
func (h *statementHandler) followDroppedViews(ctx context.Context, names []string) error {
	if others := slicesx.WithoutFunc(names, h.coverage.Exists); len(others) > 0 { // a sequence logs rows
		h.history.ObserveRemoval(ctx, func(table string) bool { return slices.Contains(others, table) })
	}

	var gone capture.RemovedTables
	for _, name := range slicesx.Filter(names, h.coverage.Exists) {
		t, err := h.catalog.Find(ctx, name)
		if err != nil {
			return err
		}
		if t == nil || !t.IsBaseTable() {
			gone.Tables = append(gone.Tables, name)
		}
	}

	return h.coverage.MarkTablesAsDropped(ctx, gone)
}

// addRedefinitions adds the views and the function that a statement may have replaced to the batch.
// RENAME TABLE also renames views, and the statement does not say which of its names are views.
func (h *statementHandler) addRedefinitions(b *source.Batch, s *ddl.Statement) {
	add := func(a source.Alteration) {
		a.Commit = source.Commit{Pos: h.tx.positionText(), At: h.tx.committed}
		b.Altered = append(b.Altered, a)
	}

	switch {
	case s.View != "":
		add(source.Alteration{View: h.normalizeName(s.View)})
	case s.Function != "":
		add(source.Alteration{Function: h.normalizeName(s.Function)})
	case s.Verb == ddl.Rename:
		for _, name := range h.normalizeNames(s.Tables) {
			add(source.Alteration{View: name})
		}
	}
}
