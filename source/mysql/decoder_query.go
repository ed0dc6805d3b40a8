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

// query handles a query event: transaction control, DDL, or DML that was logged as a statement.
func (dec *decoder) query(ctx context.Context, b *source.Batch, e *events.Event) error {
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
	sql := vars.text(q.Query)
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
		dec.rolledBack(ctx, b)
		return dec.endTransaction(e)
	case ddl.RollbackTo:
		if dec.tx.xid != "" { // buffered along with the transaction's rows
			return dec.bufferEvent(e)
		}
		dec.rolledBackTo(ctx, b, s.Savepoint)
		return nil
	case ddl.Savepoint:
		if dec.tx.xid != "" {
			return dec.bufferEvent(e)
		}
		dec.setSavepoint(b, s.Savepoint)
		return nil
	case ddl.XA:
		return dec.xa(ctx, b, e, sql)
	default:
	}
	if s.Edit != nil {
		if err := dec.loggedStatement(ctx, b, e, s.Edit, vars, sql); err != nil {
			return err
		}
	}
	// The only DDL logged inside a transaction is a CREATE TABLE ... SELECT that created its table.
	s.Proven = s.Proven || vars.changedCatalog || dec.tx.untilCommit
	dec.addAltered(b, &s)
	if err := dec.applyDDL(ctx, b, s, usesTemporary(e)); err != nil {
		return err
	}
	if dec.tx.untilCommit {
		return nil
	}
	return dec.endTransaction(e)
}

// addAltered adds the captured tables that a statement affects to the batch.
func (dec *decoder) addAltered(b *source.Batch, s *ddl.Statement) {
	for _, table := range dec.folded(s.Affected()) {
		noted := slices.ContainsFunc(b.Altered, func(a source.Alteration) bool { return a.Table == table })
		if !noted && dec.selector.Captures(table) {
			b.Altered = append(b.Altered, source.Alteration{Table: table, Commit: source.Commit{Pos: dec.tx.name(), At: dec.tx.committed}})
		}
	}
}

// loadData handles a LOAD DATA that was logged as a statement.
func (dec *decoder) loadData(ctx context.Context, b *source.Batch, e *events.Event) error {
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
	sql := vars.text(rest[variables+schema+1:])
	if s := ddl.Parse(sql, string(rest[variables:variables+schema]), vars.dialect); s.Edit != nil {
		return dec.loggedStatement(ctx, b, e, s.Edit, vars, sql)
	}
	return nil
}

// fold lowercases a name if the server does (lower_case_table_names).
func (dec *decoder) fold(table string) string {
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
		switch table := dec.fold(s.Tables[0]); {
		case !dec.selector.Captures(table):
			return nil
		case temporary:
			return dec.truncateAmbiguous(ctx, b, table)
		default:
			return dec.truncate(ctx, b, table)
		}
	default:
	}
	changed := dec.changedBy(s)
	dec.tables.invalidateIf(changed)
	clear(dec.sideEffects)
	dec.reviewGuesses(ctx, s)
	for _, table := range s.Discard {
		if table = dec.fold(table); dec.selector.Captures(table) {
			dec.coverage.queueGap(ctx, dec.at, causeDiscarded, table)
		}
	}
	if err := dec.trackKey(ctx, s); err != nil {
		return err
	}
	// While the stream is catching up, the catalog is ahead of it, so only the rows show whether a
	// table can be published.
	if err := dec.trackNames(ctx, s); err != nil || !dec.coverage.caughtUp {
		return err
	}
	return dec.coverage.reconsider(ctx, dec.at, changed)
}

// changedBy returns a predicate for the tables to re-examine after a statement: those that it
// names, those that may gain or lose a topic as a result, or all tables if its effect is unknown.
// Examining a table may cost a query.
func (dec *decoder) changedBy(s ddl.Statement) func(table string) bool {
	gone := dec.folded(slices.Concat(s.Old, s.Dropped))
	named := slices.Concat(gone, dec.folded(slices.Concat(s.Tables, s.Discard, []string{s.Altered, s.Reindexed})))
	named = slices.DeleteFunc(named, func(table string) bool { return table == "" })
	if s.Schema != "" || len(named) == 0 {
		return anyTable
	}
	frees := slices.ContainsFunc(gone, dec.selector.Captures)
	return func(table string) bool {
		return slices.Contains(named, table) || slices.Contains(named, dec.coverage.former[table]) || frees && dec.coverage.isOmitted(table)
	}
}

func anyTable(string) bool { return true }

// trackKey compares a table's primary key with the previous one after a statement replaced the key
// or dropped one of its columns. If no primary key is left, the next rows show whether a unique
// index substitutes for it.
func (dec *decoder) trackKey(ctx context.Context, s ddl.Statement) error {
	if table := dec.fold(s.Rekeyed); table != "" && dec.selector.Captures(table) {
		former := dec.formerKey(table)
		if former == nil {
			former = unmatchableKey()
		}
		return dec.compareIDs(ctx, table, former, s.Named)
	}
	table := dec.fold(s.Reduced)
	if table == "" || !dec.selector.Captures(table) {
		return nil
	}
	if former := dec.formerKey(table); containsAny(former, s.Lost) {
		// If the key still has a column of that name, the column was recreated.
		return dec.compareIDs(ctx, table, former, s.Lost)
	}
	return nil
}

// formerKey returns the last known primary key of a table; nil if there is none.
func (dec *decoder) formerKey(table string) []string {
	if known := dec.tables.published[table]; known != nil {
		return known.PrimaryKey
	}
	return nil
}

// compareIDs records a gap if a table's message ids differ from those under its former primary key,
// because consumers then hold rows under obsolete ids. It does nothing if the former key is
// unknown. named lists the column names that now refer to a different column.
func (dec *decoder) compareIDs(ctx context.Context, table string, former, named []string) error {
	if former == nil {
		return nil
	}
	if changed, err := dec.tables.changesIDs(ctx, table, former, named); err != nil || !changed {
		return err
	}
	return dec.coverage.rekeyed(ctx, table, dec.at)
}

// onTableRows and omitTable implement tableObserver. They pass the decoder's position to the
// coverage.
func (dec *decoder) seen(ctx context.Context, table string, rekeyed bool) error {
	if err := dec.coverage.seen(ctx, table, dec.at); err != nil || !rekeyed {
		return err
	}
	return dec.coverage.rekeyed(ctx, table, dec.at)
}

func (dec *decoder) omit(ctx context.Context, table string, why error) error {
	// The gap that resumeTable ends also covers any wrongly decoded rows.
	delete(dec.guesses, table)
	return dec.coverage.omit(ctx, table, dec.at, why)
}

// trackNames updates the registry for created, renamed and dropped tables.
func (dec *decoder) trackNames(ctx context.Context, s ddl.Statement) error {
	tables, old := dec.folded(s.Tables), dec.folded(s.Old)
	gone := removedTables{tables: dec.folded(s.Dropped), schema: dec.fold(s.Schema)}
	for i, table := range old {
		if slices.Contains(tables, table) {
			continue
		}
		if gone.tables = append(gone.tables, table); dec.coverage.isRegistered(table) {
			dec.log.WarnContext(ctx, "a captured table was renamed; its messages go to the topic of its new name, unless its rule names a topic", "table", table, "now", tables[i])
		}
	}
	maps.DeleteFunc(dec.tables.published, func(table string, _ *source.Table) bool { return gone.has(table) })
	maps.DeleteFunc(dec.guesses, func(table string, _ guess) bool { return gone.has(table) })
	first := dec.coverage.firstNames(old)
	if err := dec.coverage.drop(ctx, gone, dec.at); err != nil {
		return err
	}
	for i, table := range tables {
		if !dec.selector.Captures(table) {
			continue
		}
		err := dec.coverage.reclaim(ctx, table, dec.at)
		switch {
		case err != nil:
		case s.Verb == ddl.Create:
			err = dec.coverage.created(ctx, table, dec.at, s.Proven)
		case old[i] == table:
		case !slices.Contains(old, table) || !isShadowCopy(old[i], table):
			delete(dec.tables.published, table) // the entry describes the replaced table
			err = dec.coverage.renamed(ctx, table, first[i], dec.at)
		default:
			// A shadow copy rarely has a different primary key. If the former key is unknown, no
			// gap is recorded, because a gap would resend a table that is probably huge.
			err = dec.compareIDs(ctx, table, dec.formerKey(table), nil)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// isShadowCopy reports whether name is the copy of table that an online schema change tool swaps
// in: gh-ost, pt-online-schema-change or LHM.
func isShadowCopy(name, table string) bool {
	schema, short := source.SplitName(table)
	in, name := source.SplitName(name)
	return in == schema && (name == "_"+short+"_gho" || strings.HasPrefix(name, "_") && strings.TrimLeft(name, "_") == short+"_new" || name == "lhmn_"+short)
}

// truncateAmbiguous handles a TRUNCATE that may refer to a temporary table with the name of a
// captured table. If the captured table is empty now, publishing a truncate is correct either way.
// Otherwise the table needs a backfill.
func (dec *decoder) truncateAmbiguous(ctx context.Context, b *source.Batch, table string) error {
	if !dec.coverage.isRegistered(table) && !dec.coverage.isPending(table) {
		return nil
	}
	empty, err := dec.coverage.catalog.emptyTables(ctx, []string{table})
	switch {
	case err != nil:
		return err
	case len(empty) > 0:
		return dec.truncate(ctx, b, table)
	}
	dec.coverage.queueGap(ctx, dec.at, causeTemporary, table)
	return nil
}

// truncate adds a truncate change to the batch.
func (dec *decoder) truncate(ctx context.Context, b *source.Batch, name string) error {
	table := dec.tables.published[name]
	if table == nil {
		schema, short := source.SplitName(name)
		info, err := dec.tables.catalog.describe(ctx, schema, short)
		if err != nil {
			return err
		}
		if info == nil {
			// The table was dropped since, and a DROP TABLE has no message either.
			dec.log.WarnContext(ctx, "a table was truncated and later dropped: the truncate is not published", "table", name)
			return nil
		}
		d, err := dec.tables.currentDefinition(info, name)
		if dec.tables.shouldOmit(name, err) {
			return dec.omit(ctx, name, err)
		}
		if err != nil {
			return err
		}
		table = d.table
	}
	b.Changes = append(b.Changes, source.Change{Table: table, Op: kafkasync.Truncated, Committed: dec.tx.committed, Place: dec.tx.name()})
	return nil
}
