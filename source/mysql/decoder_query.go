package mysql

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"
	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/ddl"
	"github.com/kafkasync/kafkasync/source/mysql/events"
)

// handleQueryEvent handles a query event: transaction control, DDL, or DML that was logged as a
// statement.
func (dec *decoder) handleQueryEvent(ctx context.Context, b *source.Batch, e *events.Event) error {
	var q replication.QueryEvent
	if err := e.Decode(&q); err != nil {
		return err
	}
	if e.Header.EventType == replication.MARIADB_QUERY_COMPRESSED_EVENT {
		plain, err := mysql.DecompressMariadbData(q.Query)
		if err != nil {
			return fmt.Errorf("decoding the binlog: decompressing a statement: %w", err)
		}
		q.Query = plain
	}
	vars := parseStatusVars(q.StatusVars, dec.tables.mariaDB)
	sql := vars.statementToUTF8(q.Query)
	s := ddl.Parse(sql, string(q.Schema), vars.dialect)
	if vars.noEffect {
		s = ddl.Statement{}
	}
	if !dec.tx.open { // old servers log no GTID event before a transaction
		dec.tx = transaction{open: true, committed: eventTime(e), file: dec.file, offset: uint64(e.Header.LogPos)}
	}
	switch s.Verb {
	case ddl.Begin:
		dec.tx.untilCommit = true
		return nil
	case ddl.Commit:
		return dec.endTransaction(e)
	case ddl.Rollback:
		dec.handleRollback(ctx, b)
		return dec.endTransaction(e)
	case ddl.RollbackTo:
		if dec.tx.xid != "" { // buffered along with the transaction's rows
			return dec.bufferXAEvent(e)
		}
		dec.handleRollbackToSavepoint(ctx, b, s.Savepoint)
		return nil
	case ddl.Savepoint:
		if dec.tx.xid != "" {
			return dec.bufferXAEvent(e)
		}
		dec.setSavepoint(b, s.Savepoint)
		return nil
	case ddl.XA:
		return dec.handleXAStatement(ctx, b, e, sql)
	default:
	}
	if s.Edit != nil {
		if err := dec.handleStatementBasedDML(ctx, b, e, s.Edit, vars, sql); err != nil {
			return err
		}
	}
	// s.Proven means that a CREATE TABLE really created the table. Inside a transaction that is
	// always so, because the only DDL that the server logs there is a CREATE TABLE ... SELECT of a
	// new table.
	s.Proven = s.Proven || vars.changedCatalog || dec.tx.untilCommit
	dec.addAlteredTables(b, &s)
	if err := dec.applyDDL(ctx, b, s, mayUseTemporaryTable(e)); err != nil {
		return err
	}
	if dec.tx.untilCommit {
		return nil
	}
	return dec.endTransaction(e)
}

// addAlteredTables adds the captured tables that a statement affects to the batch.
func (dec *decoder) addAlteredTables(b *source.Batch, s *ddl.Statement) {
	for _, table := range dec.normalizeNames(s.AffectedTables()) {
		noted := slices.ContainsFunc(b.Altered, func(a source.Alteration) bool { return a.Table == table })
		if !noted && dec.selector.Captures(table) {
			b.Altered = append(b.Altered, source.Alteration{Table: table, Commit: source.Commit{Pos: dec.tx.positionText(), At: dec.tx.committed}})
		}
	}
}

// handleLoadData handles a LOAD DATA that was logged as a statement.
func (dec *decoder) handleLoadData(ctx context.Context, b *source.Batch, e *events.Event) error {
	const (
		schemaAt, variablesAt, fixed = 8, 11, 26 // offsets of the two lengths and of the data
	)
	body := e.Body()
	if len(body) < fixed {
		return fmt.Errorf("decoding the binlog: %s is truncated", e.Header.EventType)
	}
	rest := body[fixed:]
	variables, schema := int(binary.LittleEndian.Uint16(body[variablesAt:])), int(body[schemaAt])
	if len(rest) < variables+schema+1 {
		return fmt.Errorf("decoding the binlog: %s is truncated", e.Header.EventType)
	}
	vars := parseStatusVars(rest[:variables], dec.tables.mariaDB)
	sql := vars.statementToUTF8(rest[variables+schema+1:])
	if s := ddl.Parse(sql, string(rest[variables:variables+schema]), vars.dialect); s.Edit != nil {
		return dec.handleStatementBasedDML(ctx, b, e, s.Edit, vars, sql)
	}
	return nil
}

// normalizeName lowercases a name if the server does (lower_case_table_names).
func (dec *decoder) normalizeName(table string) string {
	if dec.lowerCaseNames {
		return strings.ToLower(table)
	}
	return table
}

// applyDDL handles a statement that may have changed table definitions or names.
func (dec *decoder) applyDDL(ctx context.Context, b *source.Batch, s ddl.Statement, temporary bool) error {
	switch s.Verb {
	case ddl.Rows:
		return nil
	case ddl.Other:
		clear(dec.sideEffects) // the statement may have created or exposed a trigger or a view
		return nil
	case ddl.Truncate:
		switch table := dec.normalizeName(s.Tables[0]); {
		case !dec.selector.Captures(table):
			return nil
		case temporary:
			return dec.handleAmbiguousTruncate(ctx, b, table)
		default:
			return dec.addTruncate(ctx, b, table)
		}
	default:
	}
	changed := dec.tablesAffectedBy(s)
	dec.tables.invalidateIf(changed)
	clear(dec.sideEffects)
	dec.checkForMisdecodedRows(ctx, s)
	for _, table := range s.Discard {
		if table = dec.normalizeName(table); dec.selector.Captures(table) {
			dec.coverage.queueGap(ctx, dec.at, causeDiscarded, table)
		}
	}
	if err := dec.trackPrimaryKeyChange(ctx, s); err != nil {
		return err
	}
	// The statement may have fixed a skipped table, for example by adding a key. Ask the catalog
	// about that only if the stream has caught up, because otherwise the catalog may describe a
	// later version of the table. Until then, a skipped table is resumed only when the binlog has
	// rows of it that can be published.
	if err := dec.trackCreateRenameOrDrop(ctx, s); err != nil || !dec.coverage.caughtUp {
		return err
	}
	return dec.coverage.resumeFixedTables(ctx, dec.at, changed)
}

// tablesAffectedBy returns a predicate that selects the tables to check again after a DDL
// statement. Each check may cost a query. The predicate matches the tables that the statement
// names, and the tables that may gain or lose a Kafka topic because of it. If the statement's
// effect is unknown, the predicate matches all tables.
func (dec *decoder) tablesAffectedBy(s ddl.Statement) func(table string) bool {
	gone := dec.normalizeNames(slices.Concat(s.Old, s.Dropped))
	named := slices.Concat(gone, dec.normalizeNames(slices.Concat(s.Tables, s.Discard, []string{s.Altered, s.Reindexed})))
	named = slices.DeleteFunc(named, func(table string) bool { return table == "" })
	if s.Schema != "" || len(named) == 0 {
		return matchEveryTable
	}
	frees := slices.ContainsFunc(gone, dec.selector.Captures)
	return func(table string) bool {
		return slices.Contains(named, table) || slices.Contains(named, dec.coverage.state.originalNames[table]) || frees && dec.coverage.stored.isTableSkipped(table)
	}
}

func matchEveryTable(string) bool { return true }

// trackPrimaryKeyChange requests a backfill if a statement changes which columns identify a table's
// rows, by replacing the primary key or dropping one of its columns. A switch from the primary key
// to a unique index is detected later, when the table's next rows are decoded.
func (dec *decoder) trackPrimaryKeyChange(ctx context.Context, s ddl.Statement) error {
	if table := dec.normalizeName(s.Rekeyed); table != "" && dec.selector.Captures(table) {
		former := dec.lastKnownPrimaryKey(table)
		if former == nil {
			former = sentinelForUnknownPrimaryKey()
		}
		return dec.requestBackfillIfKeyChanged(ctx, table, former, s.Named)
	}
	table := dec.normalizeName(s.Reduced)
	if table == "" || !dec.selector.Captures(table) {
		return nil
	}
	if former := dec.lastKnownPrimaryKey(table); containsAny(former, s.Lost) {
		// The statement dropped a primary key column. If the key still has a column of that name,
		// that column is a new one, and the rows may have different key values.
		return dec.requestBackfillIfKeyChanged(ctx, table, former, s.Lost)
	}
	return nil
}

func (dec *decoder) lastKnownPrimaryKey(table string) []string {
	if known := dec.tables.published[table]; known != nil {
		return known.PrimaryKey
	}
	return nil
}

// requestBackfillIfKeyChanged requests a backfill if a new primary key changes which columns
// identify a table's rows in Kafka messages. Consumers would otherwise keep the rows under their
// obsolete keys. It does nothing if the former key is unknown. reusedNames lists the column names
// that now refer to a different column.
func (dec *decoder) requestBackfillIfKeyChanged(ctx context.Context, table string, formerKey, reusedNames []string) error {
	if formerKey == nil {
		return nil
	}
	if changed, err := dec.tables.didNewPrimaryKeyAlterMessages(ctx, table, formerKey, reusedNames); err != nil || !changed {
		return err
	}
	return dec.coverage.requestBackfillForNewPrimaryKey(ctx, table, dec.at)
}

// markTablePublishable starts or resumes capturing a table at the decoder's position, and requests
// a backfill if the table's key changed. Together with stopPublishingTable, it implements
// tableObserver.
func (dec *decoder) markTablePublishable(ctx context.Context, table string, keyChanged bool) error {
	if err := dec.coverage.startOrResumeCapturingTable(ctx, table, dec.at); err != nil || !keyChanged {
		return err
	}
	return dec.coverage.requestBackfillForNewPrimaryKey(ctx, table, dec.at)
}

func (dec *decoder) stopPublishingTable(ctx context.Context, table string, why error) error {
	// Stop tracking whether earlier rows were decoded with the wrong table definition. If the table
	// is ever published again, it is backfilled, which corrects such rows anyway.
	delete(dec.guesses, table)
	return dec.coverage.stopPublishingTable(ctx, table, dec.at, why)
}

// trackCreateRenameOrDrop updates the stored list of captured tables after a statement has created,
// renamed or dropped tables.
func (dec *decoder) trackCreateRenameOrDrop(ctx context.Context, s ddl.Statement) error {
	tables, old := dec.normalizeNames(s.Tables), dec.normalizeNames(s.Old)
	gone := removedTables{tables: dec.normalizeNames(s.Dropped), schema: dec.normalizeName(s.Schema)}
	for i, table := range old {
		if slices.Contains(tables, table) {
			continue
		}
		if gone.tables = append(gone.tables, table); dec.coverage.stored.isStoredAsCaptured(table) {
			dec.log.WarnContext(ctx, "a captured table was renamed; its messages go to the topic of its new name, unless its rule names a topic", "table", table, "now", tables[i])
		}
	}
	maps.DeleteFunc(dec.tables.published, func(table string, _ *source.Table) bool { return gone.has(table) })
	maps.DeleteFunc(dec.guesses, func(table string, _ catalogGuess) bool { return gone.has(table) })
	first := dec.coverage.originalTableNames(old)
	if err := dec.coverage.markTablesAsDropped(ctx, gone, dec.at); err != nil {
		return err
	}
	for i, table := range tables {
		if !dec.selector.Captures(table) {
			continue
		}
		err := dec.coverage.takeTopicFromRenamedTable(ctx, table, dec.at)
		switch {
		case err != nil:
		case s.Verb == ddl.Create:
			err = dec.coverage.onTableCreated(ctx, table, dec.at, s.Proven)
		case old[i] == table:
		case !slices.Contains(old, table) || !isOnlineSchemaChangeCopyOf(old[i], table):
			delete(dec.tables.published, table) // the entry describes the replaced table
			err = dec.coverage.captureTableUnderNewName(ctx, table, first[i], dec.at)
		default:
			// An online schema change swapped in its copy of the table, which rarely has a
			// different primary key. If the former key is unknown, assume that it is unchanged, to
			// avoid a backfill of a table that is probably huge.
			err = dec.requestBackfillIfKeyChanged(ctx, table, dec.lastKnownPrimaryKey(table), nil)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// isOnlineSchemaChangeCopyOf reports whether `name` is the copy of `table` that an online schema
// change tool (gh-ost, pt-online-schema-change or LHM) creates to replace the table.
func isOnlineSchemaChangeCopyOf(name, table string) bool {
	schema, short := source.SplitName(table)
	in, name := source.SplitName(name)
	return in == schema && (name == "_"+short+"_gho" || strings.HasPrefix(name, "_") && strings.TrimLeft(name, "_") == short+"_new" || name == "lhmn_"+short)
}

// handleAmbiguousTruncate handles a TRUNCATE that may refer to a temporary table with the
// name of a captured table. If the captured table is empty now, publishing a truncate is correct
// either way. Otherwise the table needs a backfill.
func (dec *decoder) handleAmbiguousTruncate(ctx context.Context, b *source.Batch, table string) error {
	if !dec.coverage.exists(table) {
		return nil
	}
	empty, err := dec.tables.catalog.findEmptyTables(ctx, []string{table})
	switch {
	case err != nil:
		return err
	case len(empty) > 0:
		return dec.addTruncate(ctx, b, table)
	}
	dec.coverage.queueGap(ctx, dec.at, causeTemporary, table)
	return nil
}

func (dec *decoder) addTruncate(ctx context.Context, b *source.Batch, name string) error {
	table := dec.tables.published[name]
	if table == nil {
		info, err := dec.tables.catalog.describe(ctx, name)
		if err != nil {
			return err
		}
		if info == nil {
			// The table was dropped after this TRUNCATE, so its columns are unknown. Skipping the
			// TRUNCATE is acceptable, because a DROP TABLE is not published to Kafka either.
			dec.log.WarnContext(ctx, "a table was truncated and later dropped: the truncate is not published", "table", name)
			return nil
		}
		d, err := dec.tables.buildDefinitionFromCatalog(info, name)
		if dec.tables.shouldSkipTable(name, err) {
			return dec.stopPublishingTable(ctx, name, err)
		}
		if err != nil {
			return err
		}
		table = d.table
	}
	b.Changes = append(b.Changes, source.Change{Table: table, Op: kafkasync.Truncated, Committed: dec.tx.committed, Place: dec.tx.positionText()})
	return nil
}
