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
	migrations     *shadow.Watcher
	log            *slog.Logger

	guesses map[string]catalogGuess // by table
	// sideEffects caches the results of describeSideEffects for uncaptured tables.
	sideEffects map[uncapturedTable]string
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
	migration := h.migrations.ObserveStatement(&s)
	h.coverage.Shadows.Mark(migration.Shadows)

	switch s.Verb {
	case ddl.Rows:
		return nil
	case ddl.Other:
		clear(h.sideEffects) // the statement may have created or exposed a trigger or a view
		return nil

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

	h.checkForMisdecodedRows(ctx, s)
	for _, table := range s.Discard {
		if table = h.normalizeName(table); h.selector.Captures(table) {
			h.coverage.QueueGap(ctx, capture.CauseDiscarded, table)
		}
	}

	if err := h.trackPrimaryKeyChange(ctx, s); err != nil {
		return err
	}

	// The statement may have fixed a skipped table, for example by adding a key. Ask the catalog
	// about that only if the stream has caught up, because otherwise the catalog may describe a
	// later version of the table. Until then, a skipped table is resumed only when the binlog has
	// rows of it that can be published.
	if err := h.trackCreateRenameOrDrop(ctx, s, migration); err != nil || !h.coverage.CaughtUp {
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
	named := slices.Concat(gone, h.normalizeNames(slices.Concat(s.Tables, s.Discard, []string{s.Altered, s.Reindexed})))
	named = slices.DeleteFunc(named, func(table string) bool { return table == "" })
	if s.Schema != "" || len(named) == 0 {
		return capture.MatchEveryTable
	}

	frees := slices.ContainsFunc(gone, h.selector.Captures)
	return func(table string) bool {
		return slices.Contains(named, table) || h.coverage.DependsOnTopicOf(table, named, frees)
	}
}

// trackPrimaryKeyChange requests a backfill if a statement changes which columns identify a table's
// rows, by replacing the primary key or dropping one of its columns. A switch from the primary key
// to a unique index is detected later, when the table's next rows are decoded.
func (h *statementHandler) trackPrimaryKeyChange(ctx context.Context, s ddl.Statement) error {
	if table := h.normalizeName(s.Rekeyed); table != "" && h.selector.Captures(table) {
		former := h.lastKnownPrimaryKey(table)
		if former == nil {
			former = sentinelForUnknownPrimaryKey()
		}
		return h.requestBackfillIfKeyChanged(ctx, table, former, s.Named)
	}

	table := h.normalizeName(s.Reduced)
	if table == "" || !h.selector.Captures(table) {
		return nil
	}
	if former := h.lastKnownPrimaryKey(table); containsAny(former, s.Lost) {
		// The statement dropped a primary key column. If the key still has a column of that name,
		// that column is a new one, and the rows may have different key values.
		return h.requestBackfillIfKeyChanged(ctx, table, former, s.Lost)
	}

	return nil
}

func (h *statementHandler) lastKnownPrimaryKey(table string) []string {
	if known := h.tables.published[table]; known != nil {
		return known.PrimaryKey
	}
	return nil
}

// requestBackfillIfKeyChanged requests a backfill if a new primary key changes which columns
// identify a table's rows in Kafka messages. Consumers would otherwise keep the rows under their
// obsolete keys. It does nothing if the former key is unknown. reusedNames lists the column names
// that now refer to a different column.
func (h *statementHandler) requestBackfillIfKeyChanged(ctx context.Context, table string, formerKey, reusedNames []string) error {
	if formerKey == nil {
		return nil
	}

	if changed, err := h.tables.adoptPrimaryKey(ctx, table, formerKey, reusedNames); err != nil || !changed {
		return err
	}

	return h.coverage.RequestBackfillForNewPrimaryKey(ctx, table)
}

// markTablePublishable starts or resumes capturing a table at the decoder's position, and requests
// a backfill if the table's key changed. Together with StopPublishingTable, it implements
// tableObserver.
func (h *statementHandler) markTablePublishable(ctx context.Context, table string, keyChanged bool) error {
	if err := h.coverage.StartOrResumeCapturingTable(ctx, table); err != nil || !keyChanged {
		return err
	}
	return h.coverage.RequestBackfillForNewPrimaryKey(ctx, table)
}

func (h *statementHandler) stopPublishingTable(ctx context.Context, table string, why error) error {
	// Stop tracking whether earlier rows were decoded with the wrong table definition. If the table
	// is ever published again, it is backfilled, which corrects such rows anyway.
	delete(h.guesses, table)
	return h.coverage.StopPublishingTable(ctx, table, why)
}

// trackCreateRenameOrDrop updates the stored list of captured tables after a statement has created,
// renamed or dropped tables.
func (h *statementHandler) trackCreateRenameOrDrop(ctx context.Context, s ddl.Statement, migration shadow.Effect) error {
	tables := h.normalizeNames(s.Tables)
	old := h.normalizeNames(s.Old)
	gone := capture.RemovedTables{Tables: h.normalizeNames(s.Dropped), Schema: h.normalizeName(s.Schema)}

	for i, table := range old {
		if slices.Contains(tables, table) {
			continue
		}

		gone.Tables = append(gone.Tables, table)
		if h.coverage.IsStored(table) && !h.coverage.Shadows.Has(table) && !slices.Contains(migration.Vacated, table) {
			h.log.WarnContext(ctx, "a captured table was renamed; its messages go to the topic of its new name, unless its rule names a topic", "table", table, "now", tables[i])
		}
	}

	for _, table := range slicesx.Filter(migration.Vacated, h.coverage.IsStored) {
		gone.Tables = slicesx.Without(gone.Tables, table)
		h.coverage.Vacancies.Open(table)
	}
	for _, table := range tables {
		if h.coverage.Vacancies.Fill(table) && !slices.Contains(migration.Swapped, table) {
			gone.Tables = append(gone.Tables, table)
		}
	}

	maps.DeleteFunc(h.tables.published, func(table string, _ *source.Table) bool { return gone.Has(table) })
	maps.DeleteFunc(h.guesses, func(table string, _ catalogGuess) bool { return gone.Has(table) })

	first := h.coverage.OriginalTableNames(old)
	if err := h.coverage.MarkTablesAsDropped(ctx, gone); err != nil {
		return err
	}

	for i, table := range tables {
		if !h.selector.Captures(table) {
			continue
		}

		err := h.coverage.TakeTopicFromRenamedTable(ctx, table)
		switch {
		case err != nil:
		case s.Verb == ddl.Create:
			err = h.coverage.OnTableCreated(ctx, table, s.Proven)
		case old[i] == table:
		case slices.Contains(migration.Swapped, table) && h.coverage.IsStored(table):
			// The copy may have lost a key column. If the former key is unknown, assume that it is
			// unchanged, as after any other DROP COLUMN.
			err = h.requestBackfillIfKeyChanged(ctx, table, h.lastKnownPrimaryKey(table), nil)
		default:
			delete(h.tables.published, table) // the entry describes the replaced table
			err = h.coverage.CaptureTableUnderNewName(ctx, table, first[i])
		}
		if err != nil {
			return err
		}
	}

	return nil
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
			// TRUNCATE is acceptable, because a DROP TABLE is not published to Kafka either.
			h.log.WarnContext(ctx, "a table was truncated and later dropped: the truncate is not published", "table", name)
			return nil
		}

		d, err := h.tables.buildDefinitionFromCatalog(info, name)
		if h.tables.shouldSkipTable(name, err) {
			return h.stopPublishingTable(ctx, name, err)
		}
		if err != nil {
			return err
		}
		table = d.table
	}

	b.Changes = append(b.Changes, source.Change{Table: table, Op: kafkasync.Truncated, Committed: h.tx.committed, Place: h.tx.positionText()})
	return nil
}
