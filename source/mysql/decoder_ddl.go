package mysql

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/capture"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
	"github.com/kafkasync/kafkasync/source/mysql/ddl"
	"github.com/kafkasync/kafkasync/source/mysql/history"
	"github.com/kafkasync/kafkasync/source/mysql/shadow"
)

// statementHandler follows what the statements in the binlog do to the captured tables: DDL, and
// DML that was logged instead of its rows.
type statementHandler struct {
	lowerCaseNames bool // the server stores table names in lower case
	selector       source.Selector
	cursor         *cursor
	tx             *transaction // the cursor's
	tables         *tableCache
	catalog        *catalog.Client
	captured       *capture.State
	coverage       *capture.Tracker
	copies         *shadow.Watcher
	history        *history.Tables
	cascades       *cascades
	log            *slog.Logger

	// sideEffects caches the results of describeSideEffects for uncaptured tables.
	sideEffects map[uncapturedTable]catalog.SideEffects
}

// addAlteredTables adds the captured tables that a statement affects to the batch.
func (h *statementHandler) addAlteredTables(b *source.Batch, s *ddl.Statement) {
	commit := func() source.Commit { return source.Commit{Pos: h.tx.positionText(), At: h.tx.committed} }
	if s.Schema != "" {
		b.Altered = append(b.Altered, source.Alteration{DroppedSchema: h.normalizeName(s.Schema), Commit: commit()})
	}

	for _, table := range h.normalizeNames(s.AffectedTables()) {
		next := source.Alteration{
			Table:   table,
			Dropped: slices.Contains(h.normalizeNames(s.Dropped), table),
			Added:   s.Added,

			ClearedPartitions: s.ClearsPartitions && s.Change == nil,
		}

		noted := slicesx.Find(b.Altered, func(a source.Alteration) bool { return a.Table == table })
		if noted != nil {
			noted.Merge(&next)
		} else if h.selector.Captures(table) {
			next.Commit = commit()
			b.Altered = append(b.Altered, next)
		}
	}
}

// normalizeName lowercases a name if the server does (lower_case_table_names).
func (h *statementHandler) normalizeName(table string) string {
	if h.lowerCaseNames {
		return strings.ToLower(table)
	}
	return table
}

func (h *statementHandler) normalizeNames(names []string) []string {
	return slicesx.Map(names, h.normalizeName)
}

// applyDDL handles a statement that may have changed table definitions or names.
func (h *statementHandler) applyDDL(ctx context.Context, b *source.Batch, s ddl.Statement, temporary bool) error {
	online := h.copies.ObserveStatement(&s)
	h.coverage.Shadows.Mark(online.Shadows)

	switch s.Verb {
	case ddl.Rows:
		return nil
	case ddl.Other:
		clear(h.sideEffects) // the statement may have created or exposed a trigger or a view
		return h.followMigration(ctx, &s)

	case ddl.Truncate:
		switch table := h.normalizeName(s.Tables[0]); {
		case !h.selector.Captures(table):
			return nil
		case temporary:
			return h.handleAmbiguousTruncate(ctx, b, table)
		default:
			return h.addTruncate(ctx, b, table)
		}

	default:
	}

	changed := h.tablesAffectedBy(s)
	h.tables.invalidateIf(changed)
	clear(h.sideEffects)

	if err := h.followMigration(ctx, &s); err != nil {
		return err
	}
	if err := h.followDroppedViews(ctx, h.normalizeNames(s.DroppedViews)); err != nil {
		return err
	}

	// The statement may have fixed a skipped table, for example by adding a key. Ask the catalog
	// about that only if the stream has caught up, because otherwise the catalog may describe a
	// later version of the table. Until then, a skipped table is resumed only when the binlog has
	// rows of it that can be published.
	if err := h.trackCreateRenameOrDrop(ctx, s, online); err != nil || !h.coverage.CaughtUp {
		return err
	}
	return h.coverage.ResumeFixedTables(ctx, h.cursor.at, changed)
}

// tablesAffectedBy returns a predicate that selects the tables to check again after a DDL
// statement. Each check may cost a query. The predicate matches the tables that the statement
// names, and the tables that may gain or lose a Kafka topic because of it. If the statement's
// effect is unknown, the predicate matches all tables.
func (h *statementHandler) tablesAffectedBy(s ddl.Statement) func(table string) bool {
	gone := h.normalizeNames(slices.Concat(s.Old, s.Dropped))
	named := h.normalizeNames(s.NamedTables())
	if s.Schema != "" || len(named) == 0 {
		return capture.MatchEveryTable
	}

	frees := slices.ContainsFunc(gone, h.selector.Captures)
	return func(table string) bool {
		return slices.Contains(named, table) || h.coverage.DependsOnTopicOf(table, named, frees)
	}
}

// trackCreateRenameOrDrop updates the stored list of captured tables after a statement has created,
// renamed or dropped tables.
func (h *statementHandler) trackCreateRenameOrDrop(ctx context.Context, s ddl.Statement, online shadow.Effect) error {
	old := h.normalizeNames(s.Old)
	if err := h.coverage.ReportRenames(ctx, old, h.normalizeNames(s.Tables)); err != nil {
		return err
	}

	first := h.coverage.OriginalTableNames(old)
	known := slicesx.Map(old, h.coverage.Exists)

	if err := h.removeTables(ctx, h.findRemovedTables(ctx, s, online)); err != nil {
		return err
	}

	for i, table := range h.normalizeNames(s.Tables) {
		changes, swapped := online.Swapped[table]
		if !h.selector.Captures(table) {
			if s.Proven || s.Verb == ddl.Rename && old[i] != table { // it may be the parent of a cascade
				h.history.ObserveNewTable(ctx, table)
			}
			continue
		}

		err := h.coverage.TakeTopicFromRenamedTable(ctx, table)
		switch {
		case err != nil:
		case s.Verb == ddl.Create:
			if s.Proven || !h.coverage.IsStored(table) {
				h.history.ObserveNewTable(ctx, table)
			}
			err = h.coverage.OnTableCreated(ctx, table, s.Proven)
		case old[i] == table:
		case swapped && h.coverage.IsStored(table):
			err = h.followChange(ctx, history.Change{Table: table, Statements: changes, Copied: true})
		default:
			err = h.captureUnderNewName(ctx, table, first[i], known[i])
		}
		if err != nil {
			return err
		}
	}

	return nil
}

// findRemovedTables returns the tables that a statement drops or renames, except for those whose
// copy is about to take their name.
func (h *statementHandler) findRemovedTables(ctx context.Context, s ddl.Statement, online shadow.Effect) capture.RemovedTables {
	tables := h.normalizeNames(s.Tables)
	gone := capture.RemovedTables{Tables: h.normalizeNames(s.Dropped), Schema: h.normalizeName(s.Schema), Renamed: map[string]string{}}
	if s.Altered == "" { // a table that is converted to a partition keeps its rows
		gone.Dropped = h.primaryKeysOf(gone)
	}

	for i, table := range h.normalizeNames(s.Old) {
		if slices.Contains(tables, table) {
			continue
		}

		gone.Tables = append(gone.Tables, table)
		if !slices.Contains(online.Vacated, table) {
			gone.Renamed[table] = tables[i]
		}
		if h.coverage.IsStored(table) && !h.coverage.Shadows.Has(table) && !slices.Contains(online.Vacated, table) {
			h.log.WarnContext(ctx, "a captured table was renamed; its messages go to the topic of its new name, unless its rule names a topic", "table", table, "now", tables[i])
		}
	}

	for _, table := range slicesx.Filter(online.Vacated, h.coverage.IsStored) {
		gone.Tables = slicesx.Without(gone.Tables, table)
		h.coverage.Vacancies.Open(table)
	}
	for _, table := range tables {
		if _, swapped := online.Swapped[table]; h.coverage.Vacancies.Fill(table) && !swapped {
			gone.Tables = append(gone.Tables, table)
		}
	}

	return gone
}

// primaryKeysOf returns the primary key of each captured table among those that a statement drops.
// The key is nil if the table's definition is not known.
func (h *statementHandler) primaryKeysOf(dropped capture.RemovedTables) map[string][]string {
	tables := dropped.Tables
	if dropped.Schema != "" {
		tables = slicesx.Filter(h.coverage.CapturedTables(), dropped.Has)
	}

	keys := map[string][]string{}
	for _, table := range tables {
		keys[table] = nil
		if info := h.history.InTransaction(table); info != nil {
			keys[table] = info.Definition().PrimaryKey
		}
	}
	return keys
}

func (h *statementHandler) removeTables(ctx context.Context, gone capture.RemovedTables) error {
	if gone.Schema == "" && len(gone.Tables) == 0 {
		return nil
	}

	maps.DeleteFunc(h.tables.published, func(table string, _ *source.Table) bool { return gone.Has(table) })
	h.history.ObserveRemoval(ctx, gone.Has)
	return h.coverage.MarkTablesAsDropped(ctx, gone)
}

// captureUnderNewName handles a name that a statement has given to a table or a view. known means
// that the old name was that of a captured table.
func (h *statementHandler) captureUnderNewName(ctx context.Context, table, originalName string, known bool) error {
	isTable, err := h.isRenamedTable(ctx, table, known)
	if err != nil {
		return err
	}
	if !isTable {
		return h.removeTables(ctx, capture.RemovedTables{Tables: []string{table}})
	}

	delete(h.tables.published, table) // the entry describes the replaced table
	h.history.ObserveNewTable(ctx, table)
	h.history.ReadNewTables(ctx) // before the gap starts a backfill
	return h.coverage.CaptureTableUnderNewName(ctx, table, originalName)
}

// handleAmbiguousTruncate handles a TRUNCATE that may refer to a temporary table with the
// name of a captured table. If the captured table is empty now, publishing a truncate is correct
// either way. Otherwise the table needs a backfill.
func (h *statementHandler) handleAmbiguousTruncate(ctx context.Context, b *source.Batch, table string) error {
	if !h.coverage.Exists(table) {
		return nil
	}

	empty, err := h.catalog.FindEmptyTables(ctx, []string{table})
	switch {
	case err != nil:
		return err
	case len(empty) > 0:
		return h.addTruncate(ctx, b, table)
	}

	h.coverage.QueueGap(ctx, capture.CauseTemporary, table)
	return nil
}

func (h *statementHandler) addTruncate(ctx context.Context, b *source.Batch, name string) error {
	table := h.tables.published[name]
	if table == nil {
		info, err := h.catalog.Describe(ctx, name)
		if err != nil {
			return err
		}
		if info == nil {
			// The table was dropped after this TRUNCATE, so its columns are unknown. Skipping the
			// TRUNCATE is acceptable, because the DROP TABLE brings a truncate of its own.
			h.log.WarnContext(ctx, "a table was truncated and later dropped: the truncate is not published", "table", name)
			return nil
		}

		d, err := h.tables.buildDefinitionFromCatalog(info, name)
		if h.tables.shouldSkipTable(name, err) {
			return h.coverage.StopPublishingTable(ctx, name, err)
		}
		if err != nil {
			return err
		}
		table = d.table
	}

	b.Changes = append(b.Changes, source.Change{Table: table, Op: kafkasync.Truncated, Committed: h.tx.committed, Place: h.tx.positionText()})
	return nil
}
